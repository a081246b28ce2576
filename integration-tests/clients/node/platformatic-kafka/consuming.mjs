import { Connection, FindCoordinatorKeyTypes, offsetCommitV9 } from '@platformatic/kafka'
import * as events from '../events.mjs'
import { newConsumer, newProducer, report, security, send, withAdmin } from './clients.mjs'

/** Sends one record to a topic that does not exist yet, and reads it in a group. */
export async function hello (play) {
  // Topics are only created for clients that request it.
  const producer = newProducer(play, { autocreateTopics: true })
  await send(producer, [{ topic: play.topic, value: 'Hello, Kafka!' }])
  await producer.close()
  const consumer = newConsumer(play)
  await report(await consumer.consume({ topics: [play.topic], ...fromCommitted }), 1)
  await consumer.close(true)
}

/** Starts at the group's committed offsets, or at the beginning. */
export const fromCommitted = { mode: 'committed', fallbackMode: 'earliest' }

/** The first consumer commits in the middle and continues reading; the second starts at the committed offsets. */
export async function consumeManual (play) {
  const topics = [play.topic]
  const records = play.number('records')
  const third = Math.floor(records / 3)
  const first = newConsumer(play)
  const stream = await first.consume({ topics, ...fromCommitted, autocommit: false })
  events.part('committed')
  // By default, the stream ends when its iterator is left.
  const messages = await report(stream.iterator({ destroyOnReturn: false }), third)
  for (const message of lastOfPartitions(messages)) await message.commit()
  await printCommitted(play)
  events.part('uncommitted')
  await report(stream, third)
  await first.close(true)

  events.part('again')
  const second = newConsumer(play)
  const rest = await report(await second.consume({ topics, ...fromCommitted, autocommit: false }), records - third)
  await second.close(true)
  events.part('callback')
  await commitWithMetadata(play, lastOfPartitions(rest), 'read by hand')
  await printCommitted(play)
}

const lastOfPartitions = messages => new Map(messages.map(message => [message.partition, message])).values()

/**
 * Commits with metadata. This client's consumers do not support that, so the request is sent directly. This is allowed
 * for clients outside the group once it is empty.
 */
async function commitWithMetadata (play, messages, committedMetadata) {
  const partitions = Array.from(messages, ({ partition, offset }) => ({
    partitionIndex: partition, committedOffset: offset + 1n, committedLeaderEpoch: -1, committedMetadata
  }))
  const [{ host, port }] = await withAdmin(play, admin =>
    admin.findCoordinator({ keyType: FindCoordinatorKeyTypes.GROUP, keys: [play.group] }))
  const connection = new Connection('driver', security(play))
  await connection.connect(host, port)
  await offsetCommitV9.api.async(connection, play.group, -1, '', null, [{ name: play.topic, partitions }])
  await connection.close()
}

/** Prints the group's committed offsets according to the broker. */
async function printCommitted (play) {
  const [{ topics }] = await withAdmin(play, admin => admin.listConsumerGroupOffsets({ groups: [play.group] }))
  for (const { partitionIndex, committedOffset, metadata } of topics[0].partitions) {
    events.committed(partitionIndex, committedOffset)
    events.fact('metadata', metadata)
  }
}
