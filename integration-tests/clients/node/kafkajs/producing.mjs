import * as events from '../events.mjs'
import { toldRecords, toldToEnd } from '../play.mjs'
import { connection, quickRetries, Sender } from './clients.mjs'
import { codecs, registerCodecs } from './codecs.mjs'

/** Sends `records` records with one of five keys, and as many without keys, with each codec. */
export async function produceCallbacks (play) {
  await registerCodecs()
  const records = play.number('records')
  for (const codec of play.text('codecs').split(',')) {
    events.part(codec)
    const sender = await new Sender(play).connect()
    const sends = []
    // Batches must have several records for compression to matter.
    for (let number = 0; number < 2 * records; number += 10) {
      const numbers = Array.from({ length: Math.min(10, 2 * records - number) }, (_, place) => number + place)
      const messages = numbers.map(number => ({
        key: number < records ? `key-${number % 5}` : null,
        value: `${codec}-${number}`
      }))
      sends.push(sender.send(messages, { compression: codecs[codec] }))
    }
    await Promise.all(sends)
    await sender.disconnect()
  }
}

/** Sends small batches. Each is awaited, because concurrent sends of this client may overtake each other. */
export async function produceIdempotent (play) {
  const sender = await new Sender(play, { idempotent: true }).connect()
  const records = play.number('records')
  for (let number = 0; number < records;) {
    const messages = []
    for (; messages.length < 5 && number < records; number++) messages.push({ partition: 0, value: `value-${number}` })
    await sender.send(messages)
  }
  await sender.disconnect()
}

/**
 * Sends to two partitions in turn until standard input ends. Each send is awaited, because otherwise the next send
 * would reuse the sequence numbers of a failed one.
 */
export async function produceUntilTold (play) {
  let isTold = false
  toldToEnd().then(() => { isTold = true })
  const idempotent = play.text('idempotent') === 'true'
  const kafka = connection(play, { retry: quickRetries })
  const sender = await new Sender(play, { idempotent, retry: quickRetries }, kafka).connect()
  for (let number = 0; !isTold;) {
    const messages = []
    for (; messages.length < 20; number++) messages.push({ partition: number % 2, value: String(number) })
    await sender.send(messages)
  }
  await sender.disconnect()
}

/** Sends the value of each line of standard input to the partitions that follow it. */
export async function produceAsTold (play) {
  const sender = await new Sender(play, { idempotent: true }).connect()
  const sends = []
  for await (const messages of toldRecords()) sends.push(sender.send(messages))
  await Promise.all(sends)
  await sender.disconnect()
}

/** Sends records with keys, and leaves the choice of partitions to the client. */
export async function partitioning (play) {
  const sender = await new Sender(play).connect()
  const keys = Array.from({ length: play.number('keys') }, (_, number) => `key-${number}`)
  await sender.send(keys.map(key => ({ key, value: key })))
  await sender.disconnect()
}
