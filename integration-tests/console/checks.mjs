// Shows that the checks of viewer.mjs can fail, with pages that have one fault each.

import assert from 'node:assert/strict'
import { eventually } from './environment.mjs'
import { MARKUP } from './markup.mjs'
import { serve } from './servers.mjs'
import { viewerTest } from './viewer.mjs'

/** @type {Record<string, { body: string, problem: RegExp, policy?: string, isAudited?: boolean }>} */
const FAULTS = {
  error: { body: '<script>missing()</script>', problem: /script error.*missing/ },
  rejection: { body: '<script>Promise.reject(new Error("late"))</script>', problem: /script error.*late/ },
  policy: { body: '<p style="margin: 0">Text</p>', policy: "style-src 'self'", problem: /violation of the content policy/ },
  asset: { body: '<script src="absent.js"></script>', problem: /status 404/ },
  dialog: { body: MARKUP, problem: /opened a dialog/ },
  text: { body: `<p>${MARKUP}</p>`, policy: "default-src 'none'", problem: /markup has become part/ },
  area: { body: `<textarea>${MARKUP}</textarea>`, policy: "default-src 'none'", problem: /markup has become part/ },
  attribute: { body: `<p title="${MARKUP.replaceAll('<', '&lt;')}">Text</p>`, problem: /markup has become part/ },
  label: { body: '<input>', isAudited: true, problem: /axe-core: label/ },
  dark: { body: '<style>@media (prefers-color-scheme: dark) { h1 { color: #eee } }</style>', isAudited: true, problem: /color-contrast/ },
  narrow: { body: '<p style="width: 600px">Text</p>', isAudited: true, problem: /wider than a narrow screen/ }
}

const origin = await serve((request, response) => {
  const fault = FAULTS[request.url?.slice(1) ?? '']
  response.writeHead(fault || request.url === '/none' ? 200 : 404, { 'content-type': 'text/html', 'content-security-policy': fault?.policy ?? '' })
  response.end(`<!doctype html><html lang="en"><title>Fault</title><main><h1>Fault</h1>${fault?.body ?? ''}</main>`)
})

export function testChecks () {
  viewerTest('each check finds the fault that it looks for', origin, async viewer => {
    for (const [path, { problem, isAudited }] of Object.entries(FAULTS)) {
      await viewer.open(path)
      if (isAudited) await viewer.auditAllLooks()
      let found = ''
      await eventually(async () => {
        found += (await viewer.takeProblems()).join('\n')
        assert.match(found, problem)
      })
      // The next fault starts without late reports of this one.
      await viewer.open('none')
      await viewer.takeProblems()
    }
  })
}
