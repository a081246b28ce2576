// Producers, consumers and admin clients. Keys, values and headers are strings.

import { Admin, Consumer, Producer, stringDeserializers, stringSerializers } from '@platformatic/kafka'
import * as events from '../events.mjs'

/** The options for TLS and the login, if the driver was given them. */
export const security = play => ({
  ...play.tls && { tls: play.tls },
  ...play.login && { sasl: { mechanism: 'SCRAM-SHA-512', ...play.login } }
})

const base = play => ({ clientId: 'driver', bootstrapBrokers: [play.bootstrap], ...security(play) })

/** Retries quickly and without limit. */
export const quickRetries = { retries: true, retryDelay: 100 }

export function newProducer (play, options = {}) {
  return new Producer({ ...base(play), serializers: stringSerializers, ...options })
}

/** Creates a group's consumer. Fetches wait for five seconds by default, which would delay closing it. */
export function newConsumer (play, options = {}) {
  return new Consumer({
    ...base(play), groupId: play.group, deserializers: stringDeserializers, maxWaitTime: 100, ...options
  })
}

/** Runs `use` with an admin client. */
export async function withAdmin (play, use) {
  // How long the client may reuse metadata.
  const admin = new Admin({ ...base(play), metadataMaxAge: 100 })
  try {
    return await use(admin)
  } finally {
    await admin.close()
  }
}

/** Sends records to a single partition and prints them, because answers only contain the first offset. */
export async function send (producer, messages, options = {}) {
  const { offsets: [{ partition, offset }] } = await producer.send({ messages, ...options })
  messages.forEach(({ key, value }, place) => events.acked(partition, offset + BigInt(place), key, value))
}

/** Reads from a stream until `take`, which is called with each record, returns true. This ends the stream. */
export async function readUntil (stream, take) {
  for await (const message of stream) {
    if (take(message)) return
  }
  throw new Error('the stream has ended')
}

/** Prints the next `count` records, and returns them. */
export async function report (stream, count) {
  const messages = []
  await readUntil(stream, message => {
    printReceived(message)
    return messages.push(message) === count
  })
  return messages
}

export const printReceived = ({ partition, offset, key, value }) => events.received(partition, offset, key, value)
