// The answers to "why", which only Dohle's brokers know. The console and `dohle status` must give the same.

import assert from 'node:assert/strict'
import { CLASSIC, CONSUMER, LIMITED_CLIENT, SHARE, TOPIC, TRANSACTION } from './contents.mjs'
import { eventually } from './environment.mjs'
import { marked } from './markup.mjs'
import { pathOf, viewerTest } from './viewer.mjs'

/** @import { Cluster } from './cluster.mjs' */

/**
 * Fails unless `dohle status` prints all these texts.
 * @param {Cluster} cluster
 * @param {string[]} words
 * @param {string[]} expected
 */
export async function statusSays (cluster, words, ...expected) {
  const output = await cluster.tool('status', ...words)
  assert.deepEqual(expected.filter(text => !output.includes(text)), [], output)
}

/**
 * Broker 2 is down.
 * @param {Cluster} cluster
 * @param {string} url
 */
export function testExplanations (cluster, url) {
  viewerTest('a rebalance names the member that has caused it, in each type of group', url, async viewer => {
    for (const { group, client } of [CLASSIC, CONSUMER, SHARE]) {
      const cause = `Member ${client} on 127.0.0.1 joined.`
      await viewer.finds(pathOf('groups', group, 'rebalances'), cause)
      await statusSays(cluster, ['rebalances', group], cause)
    }
  })

  viewerTest('a member that has crashed is named, with what to do', url, async viewer => {
    const [group, client] = [marked('crashing-group'), marked('crashing-member')]
    const properties = [`client.id=${client}`, 'session.timeout.ms=1500', 'heartbeat.interval.ms=300']
    const { child } = await cluster.start(/value</, 'kafka-console-consumer', '--topic', TOPIC, '--from-beginning', '--group', group,
      ...properties.flatMap(property => ['--command-property', property]))
    child.kill('SIGKILL')
    const answer = [`Member ${client} on 127.0.0.1 sent no heartbeat within the session timeout of 1.5 s.`, 'The client has crashed']
    await viewer.finds(pathOf('groups', group, 'rebalances'), ...answer)
    await viewer.audit()
    await statusSays(cluster, ['rebalances'], group, ...answer)
  })

  viewerTest('an open transaction names its client, and the group that waits for it', url, async viewer => {
    const answer = [TRANSACTION.client, '127.0.0.1', 'User:ANONYMOUS', TRANSACTION.group]
    await viewer.finds('transactions', ...answer)
    await viewer.finds(pathOf('transactions', TRANSACTION.id), ...answer)
    await viewer.follow(TRANSACTION.group)
    await viewer.sees('has reached an open transaction')
    await statusSays(cluster, ['transactions', TRANSACTION.id], ...answer, 'holds back 1 record from offset 1 on')
  })

  viewerTest('a replica that is out of sync has its cause, and the overview leads there', url, async viewer => {
    await cluster.createTopic('replicated', '--replica-assignment', '1:2')
    const answer = ['replicated', 'broker 2 is down', 'Start the broker']
    await viewer.finds('', 'Show the replicas')
    assert.doesNotMatch(await viewer.text(), /is healthy/)
    await viewer.audit()
    await viewer.follow('Show the replicas')
    await viewer.sees(...answer)
    await viewer.audit()
    await viewer.finds('topics/replicated', 'broker 2 is down')
    await statusSays(cluster, ['replicas', 'replicated'], ...answer)
  })

  viewerTest('a throttled client has the quota that delays it', url, async viewer => {
    await cluster.createTopic('flooded')
    const answer = [LIMITED_CLIENT, 'producer_byte_rate=1024 is used up', 'requests are delayed by']
    // The broker forgets a delay after a minute. Each attempt has a new connection, which need not wait for the last delay.
    await eventually(async () => {
      const producer = await cluster.producer(LIMITED_CLIENT)
      await producer.send({ topic: 'flooded', messages: [{ value: Buffer.alloc(50_000) }] })
      await viewer.open('clients')
      await viewer.sees(CLASSIC.client, CONSUMER.client)
      await viewer.follow('Throttled', viewer.rows(LIMITED_CLIENT))
      await viewer.sees(...answer)
      await statusSays(cluster, ['clients'], ...answer, CLASSIC.client)
    })
    await viewer.audit()
  })
}

/**
 * @param {Cluster} cluster An Apache Kafka.
 * @param {string} url
 */
export function testMissingExplanations (cluster, url) {
  viewerTest('what only Dohle knows is left out, and the console says so', url, async viewer => {
    await viewer.finds('', 'The cluster is healthy')
    await viewer.open(pathOf('groups', CLASSIC.group))
    assert.deepEqual(await viewer.main.getByRole('navigation', { name: 'Views' }).getByRole('link').allTextContents(), ['Lag', 'Members'])
    await viewer.finds(pathOf('transactions', TRANSACTION.id), TRANSACTION.group)
    assert(!(await viewer.text()).includes(TRANSACTION.client))
    await viewer.finds('clients', 'do not list their clients')
    await assert.rejects(cluster.tool('status', 'clients'), /cannot explain this/)
  })
}
