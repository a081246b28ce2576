// A secured cluster, whose ACLs decide what each viewer sees and changes.

import assert from 'node:assert/strict'
import { ADMINISTRATOR } from './cluster.mjs'
import { CLASSIC, CONSUMER, LIMITED_CLIENT, SHARE, TOPIC, TRANSACTION, USER } from './contents.mjs'
import { eventually } from './environment.mjs'
import { statusSays } from './explanations.mjs'
import { marked } from './markup.mjs'
import { checkForeignSites } from './origins.mjs'
import { SECTIONS, visitAll } from './pages.mjs'
import { send } from './servers.mjs'
import { Viewer, pathOf, viewerTest } from './viewer.mjs'

/** @import { Account, Cluster } from './cluster.mjs' */

/** May read one topic and one group, and nothing else. */
const READER = { username: marked('reader'), password: 'reader-secret' }
/** What that user may not know. */
const SECRETS = [TRANSACTION.topic, TRANSACTION.id, TRANSACTION.client, TRANSACTION.group, CONSUMER.group, SHARE.group, USER, LIMITED_CLIENT]

/**
 * Creates the user with few rights, and waits until the broker knows all of them.
 * @param {Cluster} cluster
 */
export async function addReader (cluster) {
  await cluster.addUser(READER.username, READER.password)
  await cluster.allow(READER.username, 'Read', '--topic', TOPIC, '--group', CLASSIC.group)
  await eventually(async () => {
    assert.equal((await cluster.tool('kafka-acls', '--list')).split(`User:${READER.username}`).length, 3)
  })
}

/**
 * @param {Viewer} viewer
 * @param {Account} account
 */
async function logIn (viewer, { username, password }, path = '') {
  await viewer.open(path)
  await viewer.fill({ User: username, Password: password })
  await viewer.submit('Log in')
}

/**
 * @param {Cluster} cluster
 * @param {string} url
 */
export function testLogins (cluster, url) {
  viewerTest('a visitor sees only the login, which then leads to the wanted page', url, async viewer => {
    for (const path of [...SECTIONS, `topics/${TOPIC}/records`]) {
      const { status, headers } = await send(url + path, {})
      assert.deepEqual([status, headers.location?.split('?')[0]], [303, '/login'], path)
    }
    await logIn(viewer, { ...READER, password: 'wrong-secret' }, `topics/${TOPIC}`)
    await viewer.main.getByRole('alert').waitFor()
    assert.equal(await viewer.field('User').inputValue(), READER.username)
    assert(!(await viewer.page.content()).includes('wrong-secret'))
    assert.deepEqual(await viewer.context.cookies(), [])
    await viewer.auditAllLooks()

    await viewer.fill({ Password: READER.password })
    await viewer.submit('Log in')
    assert.equal(viewer.page.url(), `${url}topics/${TOPIC}`)
    assert((await viewer.page.locator('header').textContent())?.includes(READER.username))
  })

  viewerTest('scripts cannot read the cookie, and it is worthless after the logout', url, async viewer => {
    await logIn(viewer, READER)
    const [cookie] = await viewer.context.cookies()
    assert(cookie?.httpOnly && cookie.sameSite === 'Strict' && cookie.expires > 0, JSON.stringify(cookie))
    const replay = async () => (await send(`${url}topics`, { cookie: `${cookie.name}=${cookie.value}` })).status
    assert.equal(await replay(), 200)
    await viewer.submit('Log out', viewer.page.locator('header'))
    assert.equal(await replay(), 303)
  })

  viewerTest('a user with few rights sees nothing else, even after the administrator has', url, async viewer => {
    const hidden = [`topics/${TRANSACTION.topic}`, `topics/${TRANSACTION.topic}/records`, pathOf('groups', CONSUMER.group),
      pathOf('groups', CONSUMER.group, 'rebalances'), 'clients', 'acls', 'users', 'quotas']
    const administrator = await Viewer.start(url)
    await logIn(administrator, ADMINISTRATOR)
    let seen = ''
    for (const path of ['', 'topics', 'groups', 'transactions', ...hidden]) {
      await administrator.open(path)
      seen += await administrator.text()
    }
    assert.deepEqual(SECRETS.filter(secret => !seen.includes(secret)), [])
    assert.deepEqual(await administrator.takeProblems(), [])
    await administrator.context.close()

    await logIn(viewer, READER)
    await visitAll(viewer, async (status, kind) => {
      const text = await viewer.text()
      assert([200, 403].includes(status), `${viewer.page.url()} has the status ${status}: ${text}`)
      assert.deepEqual(SECRETS.filter(secret => text.includes(secret)), [], viewer.page.url())
      // These pages leave out what the user may not see.
      if (['', 'brokers', 'brokers/*', 'topics/*', 'acls'].includes(kind)) await viewer.audit()
    })
    for (const path of hidden) await viewer.open(path, 403)
    await viewer.finds(`topics/${TOPIC}/records`, marked('value'))
    await viewer.finds(pathOf('groups', CLASSIC.group, 'rebalances'), CLASSIC.client)
  })

  viewerTest('a change without the right is refused, and the administrator sees why', url, async viewer => {
    await logIn(viewer, READER, `topics/${TOPIC}/delete`)
    await viewer.submit('Delete topic')
    await viewer.sees('Not allowed')
    assert((await cluster.topics()).includes(TOPIC))

    await viewer.submit('Log out', viewer.page.locator('header'))
    await logIn(viewer, ADMINISTRATOR)
    const answer = [`User:${READER.username}`, `DELETE on Topic ${TOPIC}`, 'no ACL allows it']
    await viewer.finds('clients?view=denied&q=DeleteTopics', ...answer)
    await viewer.audit()
    await statusSays(cluster, ['clients'], ...answer)
  })

  viewerTest('a client that an ACL denies, and one that cannot log in, have their reasons', url, async viewer => {
    await cluster.tool('kafka-acls', '--add', '--deny-principal', `User:${READER.username}`, '--operation', 'Write', '--topic', TOPIC)
    const producer = await cluster.producer(marked('denied-client'), {}, READER)
    await logIn(viewer, ADMINISTRATOR)
    const denial = [`WRITE on Topic ${TOPIC}`, 'an ACL denies']
    await eventually(async () => {
      await assert.rejects(producer.send({ topic: TOPIC, messages: [{ value: 'denied' }] }), /authoriz/i)
      await viewer.open('clients?view=denied&q=Produce')
      await viewer.sees(...denial)
    })

    await assert.rejects(cluster.producer(marked('forgetful-client'), {}, { ...READER, password: 'wrong-secret' }), /authentication failed/i)
    await viewer.finds('clients?view=logins', marked('forgetful-client'), 'invalid credentials')
    await viewer.audit()
    await statusSays(cluster, ['clients'], ...denial, marked('forgetful-client'), 'invalid credentials')
  })

  viewerTest('another site cannot use the session of an administrator', url, async viewer => {
    await logIn(viewer, ADMINISTRATOR)
    await checkForeignSites(cluster, viewer)
  })

  viewerTest('a console with an account needs its token, and its commands name the file', url, async viewer => {
    const start = await cluster.startConsole()
    viewer.url = new URL('/', start).href
    await viewer.finds('topics', 'Start token')
    await viewer.open(`${start}0`, 401)
    await viewer.open(start)
    await viewer.open('create-topic?name=by-command&review=')
    await cluster.paste(await viewer.main.locator('.command code').innerText())
    await viewer.finds('topics', 'by-command')
  })
}
