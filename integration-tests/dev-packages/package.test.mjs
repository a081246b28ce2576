// What the guide does not show of the npm package. These tests run in the guide's project.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { test } from 'node:test'
import { binary, start } from 'dohle'
import { Kafka, logLevel, Partitioners } from 'kafkajs'

/** Resolves to the offset of a new record. */
async function produce(cluster, topic = 'orders') {
  const kafka = new Kafka({ ...cluster.kafkaJsSettings, logLevel: logLevel.NOTHING })
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, retry: { retries: 0 } })
  await producer.connect()
  try {
    const [{ baseOffset }] = await producer.send({ topic, messages: [{ value: 'tea' }] })
    return Number(baseOffset)
  } finally {
    await producer.disconnect()
  }
}

function isListening(address) {
  const [host, port] = address.split(':')
  return new Promise(resolve => {
    const probe = connect(Number(port), host)
    probe.on('error', () => resolve(false))
    probe.on('connect', () => {
      probe.destroy()
      resolve(true)
    })
  })
}

async function startFor(t, options) {
  const cluster = await start(options)
  t.after(() => cluster.stop())
  return cluster
}

test('rules apply within their limits', async t => {
  const cluster = await startFor(t, { topics: ['orders', 'other'], failures: true })
  const failure = await cluster.fail('Produce', 'NOT_ENOUGH_REPLICAS', { topic: 'orders', times: 1 })
  assert.equal(await produce(cluster, 'other'), 0)
  await assert.rejects(produce(cluster), /in-sync replicas/)
  assert.equal(await produce(cluster), 0)
  assert.equal(await failure.fired(), 1)

  await cluster.loseResponse('Produce', { times: 1 })
  await assert.rejects(produce(cluster), /Closed connection|Connection error/)
  assert.equal(await produce(cluster), 2)

  const delay = await cluster.delay('Produce', 300)
  const before = performance.now()
  await produce(cluster)
  assert.ok(performance.now() - before >= 300)

  await delay.remove()
  await produce(cluster)
  assert.equal(await delay.fired(), 1)

  await assert.rejects(cluster.delay('Produce', 1, { count: 1 }), /count is no option/)
})

test('the settings reach a secured cluster before and after a reset', async t => {
  const cluster = await startFor(t, { topics: ['orders'], users: { alice: 'a:b c' }, tls: true })
  assert.match(cluster.clientSettings['security.protocol'], /^SASL_SSL$/i)
  assert.match(readFileSync(cluster.caFile, 'utf8'), /BEGIN CERTIFICATE/)
  assert.equal(await produce(cluster), 0)

  await cluster.reset()
  assert.equal(await produce(cluster), 0)

  const tool = ['kafka-topics', '--list', '--bootstrap-server', cluster.bootstrapServers]
  assert.match(String(execFileSync(binary, [...tool, '--command-config', cluster.clientConfigFile])), /orders/)
})

test('nodes have their addresses, and end', async t => {
  const unreachable = await startFor(t, { nodes: 2, listen: '127.0.0.2', port: 19092, advertise: ['localhost:1', 'localhost:2'] })
  assert.deepEqual(unreachable.nodes[1], { id: 2, address: '127.0.0.2:19093', advertisedAddress: 'localhost:2' })

  const cluster = await startFor(t, { nodes: 2, overrides: { 'registry.listener': '' } })
  const { address } = cluster.nodes[1]
  assert.equal(cluster.schemaRegistryUrl, null)
  assert.equal((await fetch(cluster.console)).status, 200)

  await cluster.shutdown(2)
  assert.equal(await isListening(address), false)
  await cluster.start(2)
  assert.equal(await isListening(address), true)

  await cluster.stop()
  assert.equal(await isListening(address), false)
  await assert.rejects(cluster.reset(), /has stopped/)
})

test('mistakes are named', async t => {
  const cluster = await startFor(t)
  await assert.rejects(cluster.loseResponse('Produce'), /--failures/)
  await assert.rejects(start({ nodes: 10 }), /--nodes/)
  await assert.rejects(start({ ssl: true }), /ssl is no option/)
  await assert.rejects(start({ users: ['alice:secret'] }), /users must map/)
})
