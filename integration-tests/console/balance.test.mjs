// The plan and the progress of moves, in a cluster of two brokers of which the second is empty.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Cluster } from './cluster.mjs'
import { cleanUpAfterTests, variable } from './environment.mjs'
import { viewerTest } from './viewer.mjs'

const cluster = new Cluster()
const url = variable('CONSOLE_URL')
await cluster.createTopic('orders', '--replica-assignment', '1,1')
// A throttle lets the first fetch pass, which brings one of these batches.
for (const partition of [0, 1, 0, 1]) await cluster.produce('orders', [{ partition, value: Buffer.alloc(900_000) }])

cleanUpAfterTests()

viewerTest('the plan names its bytes and its command, and the moves show their progress', url, async viewer => {
  await viewer.open('brokers')
  await viewer.follow('Balance')
  await viewer.sees('2 → 1', '0 → 1', '1.8 MB', 'in 1 replica', /dohle rebalance --bootstrap-server \S+ --yes/)
  await viewer.audit()
  await viewer.follow('Plan to drain 1')
  await viewer.sees('2 → 0', '3.6 MB', /dohle drain --bootstrap-server \S+ 1 --yes/)

  const { child } = await cluster.start(/The plan changes/, 'rebalance', '--yes', '--throttle', '1KB')
  await viewer.finds('brokers?view=moves', 'dohle rebalance', 'of 1 move', '1.0 KB/s', 'orders', 'The command', '50')
  await viewer.audit()
  await viewer.finds('', 'Show their progress')
  child.kill('SIGINT')
  assert.deepEqual(await once(child, 'exit'), [130, null])
  await viewer.finds('brokers?view=moves', 'No replica is moving')
  assert.doesNotMatch(await viewer.text(), /dohle rebalance/)
})
