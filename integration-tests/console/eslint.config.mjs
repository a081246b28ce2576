// The rules for the console's scripts and tests, and the npm package. scripts/lint runs ESLint in the root of the checkout.

import js from '@eslint/js'
import { defineConfig } from 'eslint/config'
import typescript from 'typescript-eslint'

export default defineConfig({ ignores: ['**/eslint.config.mjs', '**/*.d.ts'] }, js.configs.recommended, typescript.configs.base, {
  languageOptions: {
    parserOptions: {
      project: ['./tsconfig.json', './tsconfig.assets.json', '../../packaging/npm/tsconfig.json'],
      tsconfigRootDir: import.meta.dirname
    }
  },
  rules: {
    // The type checker knows which names a browser and Node.js define.
    'no-undef': 'off',
    'no-eval': 'error',
    'no-new-func': 'error',
    'no-var': 'error',
    'prefer-const': 'error',
    eqeqeq: 'error',
    '@typescript-eslint/await-thenable': 'error',
    // A check that nobody awaits cannot fail its test.
    '@typescript-eslint/no-floating-promises': 'error'
  }
})
