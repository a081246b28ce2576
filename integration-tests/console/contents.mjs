// What each cluster contains before its tests begin. Every name that may have markup has it; that of a topic may not.

import { atEnd } from './environment.mjs'
import { MARKUP, marked } from './markup.mjs'

/** @import { Cluster } from './cluster.mjs' */

export const TOPIC = 'orders'
export const CLASSIC = { group: marked('classic-group'), client: marked('classic-member') }
export const CONSUMER = { group: marked('consumer-group'), client: marked('consumer-member') }
export const SHARE = { group: marked('share-group'), client: marked('share-member') }
/** It holds back the second record of its topic, for which the group waits. */
export const TRANSACTION = { id: marked('payment'), client: marked('payer'), topic: 'payments', group: marked('waiting-group') }
export const USER = marked('user')
export const LIMITED_CLIENT = marked('limited-client')
/** A group with a lag of two records, whose name a browser would resolve as part of a path. */
export const DOTS = '..'

/** @param {Cluster} cluster */
export async function fill (cluster) {
  await Promise.all([cluster.createTopic(TOPIC), cluster.createTopic(TRANSACTION.topic)])
  await cluster.produce(TOPIC, [
    { key: marked('key'), value: marked('value'), headers: { [marked('header')]: marked('header-value') } },
    { key: 'json', value: JSON.stringify({ [MARKUP]: MARKUP }) },
    { key: null, value: Buffer.from([0xff, 0xfe, 0x3c, 0x62, 0x3e]) }
  ])
  await cluster.produce(TRANSACTION.topic, [{ value: 'decided' }])
  await Promise.all([
    joinClassicGroup(cluster, CLASSIC, TOPIC),
    joinClassicGroup(cluster, { group: TRANSACTION.group, client: 'waiting-member' }, TRANSACTION.topic),
    cluster.start(/value</, 'kafka-console-consumer', '--topic', TOPIC, '--from-beginning', '--group', CONSUMER.group,
      '--command-property', 'group.protocol=consumer', '--command-property', `client.id=${CONSUMER.client}`),
    joinShareGroup(cluster),
    cluster.beginTransaction(TRANSACTION.id, TRANSACTION.client, TRANSACTION.topic),
    cluster.commit(DOTS, TOPIC, 1),
    cluster.addUser(USER, 'user-secret'),
    cluster.allow(USER, 'Read', '--group', marked('allowed-group')),
    cluster.tool('kafka-configs', '--alter', '--client', LIMITED_CLIENT, '--add-config', 'producer_byte_rate=1024')
  ])
}

/**
 * Starts a member that reads committed records.
 * @param {Cluster} cluster
 * @param {{ group: string, client: string }} member
 * @param {string} topic
 */
async function joinClassicGroup (cluster, { group, client }, topic) {
  const consumer = cluster.client(client).consumer({ groupId: group, sessionTimeout: 300_000, maxWaitTimeInMs: 1000 })
  atEnd(() => consumer.disconnect())
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({ eachMessage: async () => {} })
}

/** @param {Cluster} cluster */
async function joinShareGroup (cluster) {
  await cluster.tool('kafka-configs', '--alter', '--group', SHARE.group, '--add-config', 'share.auto.offset.reset=earliest')
  await cluster.start(/value</, 'kafka-console-share-consumer', '--topic', TOPIC, '--group', SHARE.group,
    '--command-property', `client.id=${SHARE.client}`)
}
