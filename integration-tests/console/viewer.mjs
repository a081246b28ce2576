// A viewer with Chromium, and the checks that every page has to pass.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { test } from 'node:test'
import { chromium } from 'playwright-core'
import { PATIENCE_MS, atEnd, eventually, variable } from './environment.mjs'
import { INJECTED } from './markup.mjs'

/** @import { BrowserContext, BrowserContextOptions, Page } from 'playwright-core' */

/** A name that the browser resolves to the loopback address, as a hostile name server could make it do. */
export const FOREIGN_HOST = 'foreign.test'

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8')
const WIDE = { width: 1280, height: 800 }
const NARROW = { width: 375, height: 800 }

const browser = await chromium.launch({
  executablePath: execFileSync('sh', ['-c', 'command -v "$0"', variable('CHROMIUM')], { encoding: 'utf8' }).trim(),
  // The browser resolves no other name, so it reaches nothing but the servers of the tests.
  args: [`--host-resolver-rules=MAP ${FOREIGN_HOST} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1`, '--no-proxy-server'],
  handleSIGTERM: false
})
atEnd(() => browser.close())

/**
 * Runs in every document before its own scripts, and reports through the browser's log.
 * @param {string} attribute
 */
function watchDocument (attribute) {
  document.addEventListener('securitypolicyviolation', ({ effectiveDirective, blockedURI }) => {
    console.error(`violation of the content policy: ${effectiveDirective} ${blockedURI}`)
  })
  // This also finds markup that the next refresh removes.
  new MutationObserver(() => {
    const element = document.querySelector(`[${attribute}]`)
    if (element) console.error(`markup has become part of the page: ${element.outerHTML.slice(0, 300)}`)
  }).observe(document, { childList: true, subtree: true })
}

/**
 * Runs in the page, and returns the findings of axe-core.
 * @param {string | undefined} rule The only rule to check.
 */
async function runAxe (rule) {
  const { axe } = /** @type {{ axe: typeof import('axe-core') }} */ (/** @type {unknown} */ (window))
  for (;;) {
    let hasChanged = false
    const observer = new MutationObserver(() => { hasChanged = true })
    observer.observe(document.body, { childList: true, subtree: true })
    const { violations } = await axe.run({ preload: false, resultTypes: ['violations'], ...(rule && { runOnly: [rule] }) })
    observer.disconnect()
    // A refresh during the run removes elements that axe-core is about to measure.
    if (violations.length > 0 && hasChanged) continue
    return violations.flatMap(({ id, nodes }) => nodes.slice(0, 3).map(node => `axe-core: ${id}: ${node.html}\n${node.failureSummary}`))
  }
}

/** A browser with cookies of its own, which notes whatever goes wrong in its pages. */
export class Viewer {
  /** @type {Set<string>} */
  #problems = new Set()

  /**
   * @param {BrowserContext} context
   * @param {Page} page
   * @param {string} url The address of the overview.
   */
  constructor (context, page, url) {
    this.context = context
    this.page = page
    this.url = url
    this.main = page.locator('main')
    page.on('pageerror', error => this.#note(`script error: ${error.stack ?? error.message}`))
    page.on('dialog', dialog => {
      this.#note(`a script has opened a dialog: ${dialog.message()}`)
      void dialog.dismiss()
    })
    page.on('console', message => {
      // Tests provoke responses with errors. Those that no test wants are noted below.
      if (message.type() === 'error' && !message.text().startsWith('Failed to load resource')) this.#note(message.text())
    })
    page.on('response', response => {
      const isAsset = ['script', 'stylesheet', 'image'].includes(response.request().resourceType())
      const isOwn = response.url().startsWith(this.url) && !response.url().endsWith('/favicon.ico')
      // 503 stands for a transient error of the cluster, such as a coordinator that is still loading.
      const isFault = response.status() >= (isAsset ? 400 : 500) && response.status() !== 503
      if (isOwn && isFault) this.#note(`status ${response.status()} of ${response.url()}`)
    })
  }

  /**
   * @param {string} url
   * @param {BrowserContextOptions} options
   */
  static async start (url, options = {}) {
    const context = await browser.newContext({ viewport: WIDE, ...options })
    context.setDefaultTimeout(PATIENCE_MS)
    await context.addInitScript(watchDocument, INJECTED)
    return new Viewer(context, await context.newPage(), url)
  }

  /**
   * Opens a page, waits for its fragments, and returns its status.
   * @param {string} path Relative to the overview.
   */
  async visit (path) {
    const response = await this.page.goto(new URL(path, this.url).href)
    await this.#loaded()
    // A page that is late has sent its head before it knew its status.
    const late = await this.page.evaluate(() => document.querySelector('main')?.dataset.status)
    return late ? Number(late) : response?.status() ?? 0
  }

  /**
   * Opens a page that must have this status.
   * @param {string} path
   */
  async open (path, expected = 200) {
    const status = await this.visit(path)
    if (status !== expected) assert.fail(`${path} has the status ${status}: ${await this.page.innerText('body')}`)
  }

  /**
   * Follows a link in the content.
   * @param {string} name
   * @param {import('playwright-core').Locator} within
   */
  async follow (name, within = this.main) {
    await this.#navigate(() => within.getByRole('link', { name, exact: true }).first().click())
  }

  /**
   * Presses a button that submits a form.
   * @param {string} name
   * @param {import('playwright-core').Locator} within
   */
  async submit (name, within = this.main) {
    await this.#navigate(() => within.getByRole('button', { name, exact: true }).click())
  }

  /**
   * Fills in fields by their labels. The value of a list is that of an option.
   * @param {Record<string, string | boolean>} fields
   */
  async fill (fields) {
    for (const [label, value] of Object.entries(fields)) {
      const field = this.field(label)
      if (typeof value === 'boolean') await field.setChecked(value)
      else if (await field.evaluate(element => element instanceof HTMLSelectElement)) await field.selectOption(value)
      else await field.fill(value)
    }
  }

  /** @param {string} label */
  field (label) {
    return this.main.locator(`label:has(> span:text-is(${JSON.stringify(label)}))`).locator('input, select, textarea')
  }

  /**
   * The rows of tables that contain a text.
   * @param {string | RegExp} text
   */
  rows (text = '') {
    return this.main.locator('tbody tr', { hasText: text })
  }

  /** The text of the content, also that of closed disclosures. */
  text () {
    return this.page.evaluate(() => document.querySelector('main')?.textContent ?? '')
  }

  /**
   * Fails unless the content has all these texts, character for character.
   * @param {(string | RegExp)[]} expected
   */
  async sees (...expected) {
    const text = await this.text()
    const missing = expected.filter(it => typeof it === 'string' ? !text.includes(it) : !it.test(text))
    assert(missing.length === 0, `${this.page.url()} lacks ${missing.join(' and ')}:\n${text.slice(0, 3000)}`)
  }

  /**
   * Opens a page again and again until it has all these texts. A broker answers for a change before all its parts know of it.
   * @param {string} path
   * @param {(string | RegExp)[]} expected
   */
  async finds (path, ...expected) {
    await eventually(async () => {
      await this.open(path)
      await this.sees(...expected)
    })
  }

  /** Notes the findings of axe-core. */
  async audit () {
    await this.page.evaluate(AXE)
    for (const finding of await this.page.evaluate(runAxe, undefined)) this.#note(finding)
  }

  /** Does the same, and also checks the contrast of dark colours, and whether the page fits a narrow screen. */
  async auditAllLooks () {
    const { page } = this
    await this.audit()
    await page.emulateMedia({ colorScheme: 'dark' })
    for (const finding of await page.evaluate(runAxe, 'color-contrast')) this.#note(`in dark colours, ${finding}`)
    await page.emulateMedia({ colorScheme: 'light' })
    await page.setViewportSize(NARROW)
    const excess = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth)
    if (excess > 0) this.#note(`the page is ${excess} pixels wider than a narrow screen`)
    await page.setViewportSize(WIDE)
  }

  /** Returns what has gone wrong since the last call. */
  async takeProblems () {
    // The browser answers only after it has sent its earlier reports.
    await this.page.title()
    const problems = [...this.#problems]
    this.#problems.clear()
    return problems
  }

  /** @param {string} problem */
  #note (problem) {
    this.#problems.add(`${this.page.url()}: ${problem}`)
  }

  /** @param {() => Promise<void>} action */
  async #navigate (action) {
    await Promise.all([this.page.waitForEvent('load'), action()])
    await this.#loaded()
  }

  async #loaded () {
    const isLoaded = () => this.page.evaluate(() => !document.querySelector('[data-fragment][aria-busy=true]'))
    await eventually(async () => assert(await isLoaded(), `a fragment of ${this.page.url()} does not arrive`))
  }
}

/**
 * The viewer of the last test, if that has passed. A new one takes longer to warm up than most tests take.
 * @type {Viewer | undefined}
 */
let spare

/**
 * Declares a test whose viewer has no cookies. It also fails if anything has gone wrong in a page.
 * @param {string} name
 * @param {string} url The address of the overview.
 * @param {(viewer: Viewer) => Promise<void>} body
 * @param {BrowserContextOptions} [options] With these, even if they are empty, no other test gets the viewer.
 */
export function viewerTest (name, url, body, options) {
  void test(name, async () => {
    const viewer = (options ? undefined : spare) ?? await Viewer.start(url, options)
    if (viewer === spare) spare = undefined
    try {
      viewer.url = url
      await viewer.context.clearCookies()
      await body(viewer)
      const problems = await viewer.takeProblems()
      assert(problems.length === 0, problems.join('\n'))
      if (!options) spare = viewer
    } finally {
      if (viewer !== spare) await viewer.context.close()
    }
  })
}

/**
 * The path of a page whose segments may be any names. `crates/console/src/http/url.rs` explains the tilde.
 * @param {string[]} segments
 */
export function pathOf (...segments) {
  const escape = (/** @type {string} */ character) => `~${character.charCodeAt(0).toString(16).toUpperCase()}`
  return segments.map(segment => encodeURIComponent(segment.replace(segment === '..' ? /\./g : /[~/\\%;]/g, escape))).join('/')
}
