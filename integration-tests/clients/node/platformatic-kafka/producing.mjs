import * as events from '../events.mjs'
import { toldRecords, toldToEnd } from '../play.mjs'
import { newProducer, quickRetries, send } from './clients.mjs'

/** Sends `records` records with one of five keys, and as many without keys, with each codec. */
export async function produceCallbacks (play) {
  const { topic } = play
  const records = play.number('records')
  for (const compression of play.text('codecs').split(',')) {
    events.part(compression)
    const producer = newProducer(play, { compression, acks: -1 })
    const ofKeys = Array.from({ length: 5 }, () => [])
    for (let number = 0; number < records; number++) {
      ofKeys[number % 5].push({ topic, key: `key-${number % 5}`, value: `${compression}-${number}` })
    }
    // Records with the same key are sent together, so that there is something to compress.
    const sends = ofKeys.filter(messages => messages.length > 0).map(messages => send(producer, messages))
    for (let number = records; number < 2 * records; number++) {
      sends.push(send(producer, [{ topic, value: `${compression}-${number}` }]))
    }
    await Promise.all(sends)
    await producer.close()
  }
}

/** Sends small batches. Each is awaited, because concurrent sends would get the same sequence numbers. */
export async function produceIdempotent (play) {
  const producer = newProducer(play, { idempotent: true })
  const records = play.number('records')
  for (let number = 0; number < records;) {
    const messages = []
    for (; messages.length < 5 && number < records; number++) {
      messages.push({ topic: play.topic, partition: 0, value: `value-${number}` })
    }
    await send(producer, messages)
  }
  await producer.close()
}

/** Sends each record in its own batch, with up to five in flight. This client can only do so without idempotence. */
export async function inFlight (play) {
  events.fact('idempotent', false)
  const producer = newProducer(play, { acks: -1 })
  const values = Array.from({ length: play.number('records') }, (_, number) => `value-${number}`)
  await Promise.all(values.map(value => send(producer, [{ topic: play.topic, partition: 0, value }])))
  await producer.close()
}

/** Sends to two partitions in turn until standard input ends, and awaits each send. */
export async function produceUntilTold (play) {
  let isTold = false
  toldToEnd().then(() => { isTold = true })
  const producer = newProducer(play, { idempotent: play.text('idempotent') === 'true', acks: -1, ...quickRetries })
  for (let number = 0; !isTold; number += 20) {
    for (const partition of [0, 1]) {
      const numbers = Array.from({ length: 10 }, (_, place) => number + 2 * place + partition)
      await send(producer, numbers.map(number => ({ topic: play.topic, partition, value: String(number) })))
    }
  }
  await producer.close()
}

/**
 * Sends the value of each line of standard input to the partitions that follow it. Each send is awaited, because
 * concurrent sends would get the same sequence numbers.
 */
export async function produceAsTold (play) {
  const producer = newProducer(play, { idempotent: true })
  for await (const records of toldRecords()) {
    const { offsets } = await producer.send({ messages: records.map(record => ({ topic: play.topic, ...record })) })
    for (const { partition, offset } of offsets) events.acked(partition, offset, null, records[0].value)
  }
  await producer.close()
}

/** Sends records with keys, and leaves the choice of partitions to the client. */
export async function partitioning (play) {
  const producer = newProducer(play)
  const keys = Array.from({ length: play.number('keys') }, (_, number) => `key-${number}`)
  await Promise.all(keys.map(key => send(producer, [{ topic: play.topic, key, value: key }])))
  await producer.close()
}
