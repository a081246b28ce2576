// Two of three nodes hang, so no controller can change the metadata that the third one still serves.

import assert from 'node:assert/strict'
import { Cluster } from './cluster.mjs'
import { atEnd, cleanUpAfterTests, eventually, variable } from './environment.mjs'
import { viewerTest } from './viewer.mjs'

const cluster = new Cluster()
const url = variable('CONSOLE_URL')
const signalOthers = (/** @type {string} */ signal) => variable('OTHER_NODES').split(',').forEach(id => process.kill(Number(id), signal))
await cluster.createTopic('orders', '--partitions', '3', '--replication-factor', '3')
await cluster.produce('orders', [{ value: 'first' }])
await cluster.commit('billing', 'orders', 0)
atEnd(() => signalOthers('SIGCONT'))
cleanUpAfterTests()

viewerTest('without a majority, each page says so once and claims no health, and an open page follows the recovery', url, async viewer => {
  await viewer.finds('topics/orders', /in sync/i)
  signalOthers('SIGSTOP')
  await viewer.finds('', /no active controller/i)
  await viewer.auditAllLooks()
  for (const path of ['brokers', 'topics', 'groups', 'groups/billing', 'transactions', 'users', 'quotas', 'topics/orders']) {
    await viewer.visit(path)
    const text = await viewer.text()
    assert.equal(text.match(/no active controller/gi)?.length, 1, `${path}:\n${text}`)
    assert.doesNotMatch(text, /all in sync|healthy|no groups|no transactions|no users|no quotas/i, path)
  }
  await viewer.sees('unknown')
  await viewer.auditAllLooks()
  await assert.rejects(cluster.tool('status', 'replicas'))

  signalOthers('SIGCONT')
  await eventually(async () => assert.doesNotMatch(await viewer.text(), /no active controller|unknown/i))
})
