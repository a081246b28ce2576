import * as events from '../events.mjs'
import { toldToEnd } from '../play.mjs'
import { newConsumer, printReceived } from './clients.mjs'
import { fromCommitted } from './consuming.mjs'

function classicTimes (play) {
  const sessionTimeout = play.number('session_ms')
  const heartbeatInterval = play.number('heartbeat_ms')
  return { sessionTimeout, rebalanceTimeout: Math.max(sessionTimeout, 10_000), heartbeatInterval }
}

/** A group member that runs until standard input ends. */
export async function groupMember (play) {
  const assignor = play.parameter('assignor')
  // The client's only assignor, and its default.
  if (assignor !== undefined && assignor !== 'roundrobin') throw new Error(`assignor ${assignor} is unknown`)
  const groupProtocol = play.parameter('protocol')
  const consumer = newConsumer(play, {
    groupInstanceId: play.parameter('instance'),
    ...(groupProtocol ? { groupProtocol } : classicTimes(play)),
    // Automatic commits would include fetched records that were not read yet.
    autocommit: false,
    // The number of retries must be limited. Some errors persist until the stream is replaced, such as that of an
    // outdated leader epoch, which this client cannot read.
    retries: 3,
    retryDelay: 100
  })
  /** The last record of each partition that was read but not committed. */
  let read = new Map()
  const commit = async () => {
    const messages = [...read.values()]
    read = new Map()
    // If a commit fails, the records are read again.
    await Promise.allSettled(messages.map(message => message.commit()))
  }
  let assignments = null
  // With the consumer protocol, there is no event for a new assignment, but a heartbeat acknowledges it.
  consumer.on(groupProtocol ? 'consumer:heartbeat:start' : 'consumer:group:join', () => {
    if (!consumer.assignments || consumer.assignments === assignments) return
    assignments = consumer.assignments
    // Other members may have received this member's partitions.
    read = new Map()
    events.assigned(assignments.find(({ topic }) => topic === play.topic)?.partitions ?? [])
  })
  let stream
  let isTold = false
  toldToEnd().then(() => {
    isTold = true
    stream?.close()
  })
  const committing = setInterval(commit, 100)
  while (!isTold) {
    try {
      stream = await consumer.consume({ topics: [play.topic], ...fromCommitted })
      if (isTold) break
      for await (const message of stream) {
        printReceived(message)
        read.set(message.partition, message)
      }
    } catch (error) {
      // The broker may be unavailable for a while. The next stream starts at the committed offsets.
      console.error(events.words(error))
    }
  }
  clearInterval(committing)
  await commit()
  await consumer.close(true)
}
