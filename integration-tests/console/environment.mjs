// What tests/suite/console.rs hands to the tests, and what they leave behind. The working directory is a temporary folder.

import { after } from 'node:test'
import { setTimeout } from 'node:timers/promises'

/** The limit for what normally takes well under a second. It is generous, because the machine may be busy. */
export const PATIENCE_MS = 60_000

/**
 * - `DOHLE_BIN`: the binary under test.
 * - `CHROMIUM`: the name of the browser's program.
 * - `BOOTSTRAP_SERVER`: the address of broker 1.
 * - `CONSOLE_URL`: the console within that broker, unless it is an Apache Kafka.
 * - `OTHER_NODES`: the process ids of the other nodes that run, with commas between them.
 * - `SPARE_PORT`: a port that no other test takes.
 * - `CHECKOUT`: the root of the sources.
 * @param {'DOHLE_BIN' | 'CHROMIUM' | 'BOOTSTRAP_SERVER' | 'CONSOLE_URL' | 'OTHER_NODES' | 'SPARE_PORT' | 'CHECKOUT'} name
 */
export function variable (name) {
  const value = process.env[name]
  if (!value) throw new Error(`${name} is not set: run these tests with make test FILTER=console::`)
  return value
}

/**
 * Repeats a check until it passes, and fails with its last error.
 * @template T
 * @param {() => Promise<T> | T} check
 * @returns {Promise<T>}
 */
export async function eventually (check) {
  const end = performance.now() + PATIENCE_MS
  for (let pause = 20; ; pause = Math.min(2 * pause, 500)) {
    try {
      return await check()
    } catch (error) {
      if (performance.now() > end) throw error
    }
    await setTimeout(pause)
  }
}

/** @type {(() => unknown)[]} */
const cleanups = []

/**
 * Ends something after the last test.
 * @param {() => unknown} cleanup
 */
export function atEnd (cleanup) {
  cleanups.push(cleanup)
}

/** Call this once, after the setup: Node.js runs the hook as soon as it knows of no further test. */
export function cleanUpAfterTests () {
  after(() => Promise.allSettled(cleanups.map(cleanup => cleanup())))
}

// The handlers of "exit" end the programs that the tests have started.
process.on('SIGTERM', () => process.exit(1))
