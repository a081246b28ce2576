// Times pages in Chromium for scripts/console-figures: node timing.mjs BROWSER URL ROUNDS PATH...
// Prints a line of JSON for each path, with the milliseconds until the first paint and until the last part in each round.

import { chromium } from 'playwright-core'

/** Runs in the page, and notes the first frame after its fragments have arrived. */
function watchFragments () {
  const check = () => {
    if (document.querySelector('[data-fragment][aria-busy=true]')) requestAnimationFrame(check)
    else setTimeout(() => performance.mark('complete'))
  }
  addEventListener('load', () => requestAnimationFrame(check))
}

/** Runs in the page, and returns both times once they are known. */
function times () {
  const [painted, complete] = ['first-contentful-paint', 'complete'].map(name => performance.getEntriesByName(name)[0]?.startTime)
  return painted !== undefined && complete !== undefined && [painted, Math.max(painted, complete)]
}

const [executablePath, url, rounds, ...paths] = process.argv.slice(2)
const browser = await chromium.launch({ executablePath, args: ['--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1', '--no-proxy-server'] })
try {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } })
  await page.addInitScript(watchFragments)
  for (const path of paths) {
    const results = []
    for (let round = 0; round < Number(rounds); round++) {
      const response = await page.goto(new URL(path, url).href)
      if (!response?.ok()) throw new Error(`${path} has the status ${response?.status()}`)
      const found = await page.waitForFunction(times, undefined, { polling: 100 })
      results.push(await found.jsonValue())
    }
    console.log(JSON.stringify(results))
  }
} finally {
  await browser.close()
}
