// Other sites and other names for the console's address, a proxy, and a read-only console.

import assert from 'node:assert/strict'
import { request } from 'node:http'
import { DOTS, TOPIC } from './contents.mjs'
import { eventually, variable } from './environment.mjs'
import { send, serve, servePage } from './servers.mjs'
import { FOREIGN_HOST, pathOf, viewerTest } from './viewer.mjs'

/** @import { Cluster } from './cluster.mjs' */
/** @import { Viewer } from './viewer.mjs' */

/**
 * The same server under a name of another site.
 * @param {string} url
 */
function foreign (url) {
  return url.replace('127.0.0.1', FOREIGN_HOST)
}

/**
 * Lets other sites try to delete a topic and to read pages in the browser of a viewer who may do both.
 * @param {Cluster} cluster
 * @param {Viewer} viewer
 */
export async function checkForeignSites (cluster, viewer) {
  await cluster.createTopic('coveted')
  const deletion = `${viewer.url}topics/coveted/delete`
  const site = await servePage(`<form method="post" action="${deletion}"><input name="a"><button>Win</button></form>`)
  // This page is not watched: the browser reports as an error whatever it refuses.
  const page = await viewer.context.newPage()
  // Another port is the same site, so the browser sends its cookies from there.
  for (const origin of [site, foreign(site)]) {
    await page.goto(origin)
    const read = (/** @type {string} */ url) => page.evaluate(url => fetch(url, { credentials: 'include' }).then(() => 'read', () => 'refused'), url)
    assert.deepEqual([await read(origin), await read(`${viewer.url}topics`)], ['read', 'refused'])

    await page.evaluate(url => new Promise(resolve => {
      document.body.append(Object.assign(document.createElement('iframe'), { src: url, onload: resolve }))
    }), deletion)
    await eventually(() => assert.match(page.frames()[1]?.url() ?? '', /^chrome-error:/))

    const [response] = await Promise.all([page.waitForResponse(deletion), page.waitForEvent('load'), page.getByRole('button').click()])
    assert.deepEqual([response.request().method(), response.status()], ['POST', 403])
  }
  await page.close()
  assert((await cluster.topics()).includes('coveted'))

  // The same form works from the console's own origin.
  await viewer.open(deletion)
  await viewer.submit('Delete topic')
  await eventually(async () => assert(!(await cluster.topics()).includes('coveted')))
}

/**
 * @param {Cluster} cluster
 * @param {string} url
 */
export function testOrigins (cluster, url) {
  viewerTest('another site can neither change, read nor frame anything', url, viewer => checkForeignSites(cluster, viewer))

  viewerTest('a foreign name for the address gets no page, unless the operator has listed it', url, async viewer => {
    await viewer.open(foreign(`${url}topics`), 421)
    assert(!(await viewer.page.content()).includes(TOPIC))
    const { host, origin } = new URL(foreign(url))
    assert.equal((await send(`${url}topics/${TOPIC}/delete`, { host, origin }, {})).status, 421)
    await viewer.finds(`${await cluster.startConsole('--hosts', FOREIGN_HOST)}topics`, TOPIC)
  })

  viewerTest('the content policy stops a script that has got into a page', url, async viewer => {
    await viewer.open('topics')
    await viewer.page.evaluate(() => document.body.append(Object.assign(document.createElement('script'), { text: 'document.title = "ran"' })))
    await eventually(async () => assert.match((await viewer.takeProblems()).join(), /violation of the content policy: script-src/))
    assert.notEqual(await viewer.page.title(), 'ran')
  })

  viewerTest('a read-only console offers no change, and refuses one that is sent all the same', url, async viewer => {
    viewer.url = await cluster.startConsole('--read-only')
    for (const path of [`topics/${TOPIC}/delete`, 'create-topic?name=unwanted&review=', `${pathOf('groups', DOTS)}/reset?to=latest`]) {
      await viewer.finds(path, 'The same in a terminal')
      assert.equal(await viewer.page.locator('form[method=post]').count(), 0, path)
    }
    const create = (/** @type {string} */ root) => send(`${root}create-topic`, { origin: new URL(root).origin }, { name: 'unwanted' })
    const refusal = await create(viewer.url)
    assert.deepEqual([refusal.status, refusal.body.includes('Nothing was changed')], [403, true])
    assert(!(await cluster.topics()).includes('unwanted'))
    assert.equal((await create(url)).status, 303)
  })

  viewerTest('behind a proxy, a viewer needs the token, and all addresses keep the prefix', url, async viewer => {
    const port = variable('SPARE_PORT')
    const proxy = await serve((incoming, outgoing) => {
      const { method, url: path, headers } = incoming
      if (!path?.startsWith('/ops/kafka/')) return void outgoing.writeHead(404).end()
      const forwarded = request({ host: '127.0.0.1', port, method, path, headers, agent: false }, response => {
        response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers))
      })
      incoming.pipe(forwarded.on('error', () => outgoing.destroy()))
    })
    const start = await cluster.startConsole('--listen', `127.0.0.1:${port}`, '--proxy-url', `${proxy}/ops/kafka`)
    viewer.url = `${proxy}/ops/kafka/`
    await viewer.finds('topics', 'Start token')
    await viewer.audit()
    await viewer.open(start)
    for (const path of ['', 'groups', `topics/${TOPIC}`, `topics/${TOPIC}/records?live=true`]) {
      await viewer.open(path)
      const addresses = [...(await viewer.page.content()).matchAll(/ (?:href|src|action|data-fragment|data-stream)="([^"#]+)"/g)]
      assert(addresses.length > 10)
      assert.deepEqual(addresses.map(match => match[1]).filter(address => !address?.startsWith('/ops/kafka/')), [])
    }
    await viewer.open('create-topic?name=proxied&review=')
    await viewer.submit('Create topic')
    await viewer.sees('Created the topic proxied')
  })
}
