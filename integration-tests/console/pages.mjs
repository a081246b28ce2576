// The pages that every cluster has.

import assert from 'node:assert/strict'
import { CLASSIC, CONSUMER, DOTS, LIMITED_CLIENT, SHARE, TOPIC, TRANSACTION, USER } from './contents.mjs'
import { eventually } from './environment.mjs'
import { MARKUP, marked } from './markup.mjs'
import { pathOf, viewerTest } from './viewer.mjs'

/** @import { Cluster } from './cluster.mjs' */
/** @import { Viewer } from './viewer.mjs' */

/** The first pages of the navigation. */
export const SECTIONS = ['', 'brokers', 'topics', 'groups', 'transactions', 'clients', 'acls', 'users', 'quotas']

/**
 * What pages have in common if they differ only in names, in their order or in their search, such as `topics/*`.
 * @param {URL} url
 * @param {string} root
 */
function kindOf (url, root) {
  const [section, name, view, ...rest] = url.pathname.slice(new URL(root).pathname.length).split('/')
  const isName = name !== undefined && !['acls', 'quotas'].includes(section ?? '')
  const last = rest.map((segment, index) => (view === 'settings' && index === 0) || /^\d+$/.test(segment) ? '*' : segment)
  return [section, isName ? '*' : name, view, ...last, url.searchParams.get('view')].filter(Boolean).join('/')
}

/**
 * Opens one page of each kind that links lead to, so that a new page is tested without being listed anywhere. Returns the kinds.
 * @param {Viewer} viewer
 * @param {(status: number, kind: string) => Promise<void>} check Is called for each page.
 */
export async function visitAll (viewer, check) {
  const pages = new Map([['', viewer.url]])
  for (const [current, url] of pages) {
    await check(await viewer.visit(url), current)
    const links = await viewer.page.evaluate(() => [...document.links].map(link => link.href))
    for (const link of links) {
      assert(link.startsWith(viewer.url), `${url} has a link that leaves the console: ${link}`)
      const kind = kindOf(new URL(link), viewer.url)
      const isFile = /^topics\/\*\/records\/.*(export|key|value)$/.test(kind)
      // A topic of the tests has more to show than an internal one.
      if (!pages.has(kind) && !isFile && !link.includes('/topics/__')) pages.set(kind, link)
    }
  }
  return [...pages.keys()]
}

/**
 * @param {string} url
 * @param {(viewer: Viewer, kind: string) => Promise<void>} audit An audit takes longer than all else, and most pages look the same for every cluster.
 */
export function testPages (url, audit) {
  viewerTest('names with markup stay text, and their links lead to their pages', url, async viewer => {
    for (const { group, client } of [CLASSIC, CONSUMER, SHARE]) {
      await viewer.finds('groups', group)
      await viewer.follow(group)
      assert.equal(await viewer.page.locator('h1').textContent(), group)
      assert((await viewer.page.title()).startsWith(group))
      if (group === SHARE.group) await viewer.audit()
      await viewer.finds(pathOf('groups', group, 'members'), client, TOPIC)
    }
    await viewer.finds(pathOf('topics', TOPIC), CLASSIC.group)
    await viewer.finds('transactions', TRANSACTION.id)
    await viewer.follow(TRANSACTION.id)
    await viewer.sees(TRANSACTION.id, TRANSACTION.topic)
    await viewer.finds('acls', `User:${USER}`, marked('allowed-group'))
    await viewer.finds('users', USER)
    await viewer.finds('quotas', LIMITED_CLIENT)
  })

  viewerTest('a group named ".." has a page with its lag', url, async viewer => {
    await viewer.open('groups')
    await viewer.follow(DOTS)
    const cells = await viewer.rows(TOPIC).last().getByRole('cell').allTextContents()
    // The committed offset, the end offset, the lag, and the age of the next record.
    assert.deepEqual(cells.slice(3, 6), ['1', '3', '2'])
    assert.match(cells[6] ?? '', /\d.*(s|min)/)
  })

  viewerTest('markup in addresses, searches and errors stays text', url, async viewer => {
    for (const section of ['topics', 'groups', 'transactions']) {
      await viewer.open(pathOf(section, MARKUP), 404)
      await viewer.sees(MARKUP)
    }
    await viewer.audit()
    const query = new URLSearchParams({ q: marked('nothing'), sort: marked('order'), page: marked('page') })
    for (const section of ['topics', 'groups', 'acls']) {
      await viewer.open(`${section}?${query}`)
      await viewer.sees(...query.values())
      assert.equal(await viewer.main.getByRole('searchbox').inputValue(), marked('nothing'))
    }
    await viewer.open('create-topic')
    await viewer.fill({ Name: 'refused', Settings: '</textarea><img data-injected>=1' })
    await viewer.submit('Review')
    // This error is the broker's.
    assert.match(await viewer.main.getByRole('alert').innerText(), /<\/textarea><img data-injected>/)
    assert.equal(await viewer.field('Settings').inputValue(), '</textarea><img data-injected>=1')
    await viewer.audit()
  })

  viewerTest('links lead to all pages, and they are accessible', url, async viewer => {
    const kinds = await visitAll(viewer, async (status, kind) => {
      assert.equal(status, 200, `${viewer.page.url()}: ${await viewer.text()}`)
      await audit(viewer, kind)
    })
    const expected = [...SECTIONS, 'brokers/*', 'topics/*/records', 'topics/*/settings/*', 'groups/*/reset', 'transactions/*/abort']
    assert.deepEqual(expected.filter(kind => !kinds.includes(kind)), [])
  })
}

/**
 * What the scripts add to the pages, and the pages without them.
 * @param {Cluster} cluster
 * @param {string} url
 */
export function testScripts (cluster, url) {
  viewerTest('the keyboard reaches the content and the search, whose result has an address', url, async viewer => {
    const { keyboard } = viewer.page
    await viewer.open('topics')
    await keyboard.press('Tab')
    await keyboard.press('Enter')
    await viewer.page.locator('main:focus').waitFor()
    await keyboard.press('/')
    await keyboard.type(TRANSACTION.topic)
    await viewer.page.waitForURL(address => address.searchParams.get('q') === TRANSACTION.topic)
    const topics = () => viewer.rows().locator('td:first-child a').allTextContents()
    assert.deepEqual(await topics(), [TRANSACTION.topic])
    await viewer.page.reload()
    assert.deepEqual(await topics(), [TRANSACTION.topic])
  })

  viewerTest('an open page shows a new group by itself', url, async viewer => {
    await viewer.page.clock.install()
    await viewer.open('groups')
    await cluster.commit(marked('late-group'), TOPIC, 0)
    await eventually(async () => {
      await viewer.page.clock.fastForward(5000)
      await viewer.sees(marked('late-group'))
    })
  }, {})

  viewerTest('a change works without scripts', url, async viewer => {
    await viewer.open('create-topic')
    await viewer.field('Name').fill('scriptless')
    await viewer.submit('Review')
    await viewer.submit('Create topic')
    await eventually(async () => assert((await cluster.topics()).includes('scriptless')))
  }, { javaScriptEnabled: false })
}
