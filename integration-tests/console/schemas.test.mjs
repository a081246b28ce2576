// The console within a node that has a schema registry, and the choice of local time.

import assert from 'node:assert/strict'
import { Cluster } from './cluster.mjs'
import { cleanUpAfterTests, variable } from './environment.mjs'
import { marked } from './markup.mjs'
import { serve } from './servers.mjs'
import { viewerTest } from './viewer.mjs'

const cluster = new Cluster()
const url = variable('CONSOLE_URL')
const parcel = (/** @type {object[]} */ ...fields) =>
  JSON.stringify({ type: 'record', name: 'Parcel', doc: marked('doc'), fields: [{ name: 'weight', type: 'int' }, ...fields] })

/** @type {(string | undefined)[]} */
const methodsOfOtherRegistry = []
const otherRegistry = await serve((request, response) => {
  methodsOfOtherRegistry.push(request.method)
  response.end('[]')
})
await cluster.createTopic('parcels')
await cluster.createTopic('clocks')

cleanUpAfterTests()

viewerTest('a schema is checked, registered, used for a record, and deleted', url, async viewer => {
  await viewer.open('schemas')
  await viewer.follow('Register a schema')
  await viewer.fill({ Subject: 'parcels-value', Schema: parcel() })
  await viewer.submit('Check compatibility')
  await viewer.sees('The schema is compatible')
  await viewer.auditAllLooks()
  await viewer.submit('Register')
  await viewer.sees('The schema is version 1 of the subject "parcels-value"')

  // What is edited after the check is checked again.
  await viewer.follow('Register a version')
  await viewer.submit('Check compatibility')
  await viewer.fill({ Schema: parcel({ name: 'owner', type: 'string' }) })
  await viewer.submit('Register')
  await viewer.sees('The schema is not compatible', 'READER_FIELD_MISSING_DEFAULT_VALUE')
  await viewer.audit()

  await viewer.open('schemas/parcels-value')
  await viewer.follow('Change compatibility')
  await viewer.fill({ Level: 'NONE' })
  await viewer.submit('Review')
  await viewer.sees('BACKWARD', 'Nothing is checked')
  await viewer.submit('Change compatibility')
  await viewer.sees('has the level NONE')

  await viewer.open('topics/parcels/produce')
  await viewer.sees('The value is a sample of version 1 of parcels-value')
  await viewer.audit()
  await viewer.submit('Produce')
  await viewer.sees('Its value has version 1 of the subject "parcels-value"', /"weight":\s*0/)

  await viewer.open('topics')
  assert.equal(await viewer.rows('parcels').locator('td').nth(3).innerText(), '1')
  assert.doesNotMatch(await viewer.text(), /_schemas/)
  await viewer.finds('topics?view=internal', '_schemas-guard')

  await viewer.open('schemas/parcels-value')
  await viewer.follow('Delete subject')
  await viewer.sees('with its 1 version')
  await viewer.audit()
  await viewer.submit('Delete subject')
  await viewer.sees('The subject "parcels-value" was deleted.', 'No subjects')
})

viewerTest('a registry of another process is never changed', url, async viewer => {
  viewer.url = await cluster.startConsole('--schema-registry', otherRegistry)
  await viewer.open('schemas')
  assert.doesNotMatch(await viewer.text(), /Register a schema/)
  await viewer.open('register-schema', 403)
  await viewer.open('schemas/parcels-value/delete', 403)
  assert.deepEqual(methodsOfOtherRegistry, ['GET'])
})

viewerTest('local time holds for later pages, until the viewer returns to UTC', url, async viewer => {
  await cluster.produce('clocks', [{ value: 'noon', timestamp: String(Date.UTC(2026, 2, 1, 12, 0, 5)) }])
  const button = viewer.page.getByRole('button', { name: 'Local time' })
  await viewer.open('topics')
  await button.click()
  await viewer.finds('topics/clocks/records', 'Time (local)', '2026-03-01 17:30:05.000 +05:30')
  await viewer.audit()
  await button.click()
  await viewer.sees('Time (UTC)', '2026-03-01 12:00:05.000')
}, { timezoneId: 'Asia/Kolkata' })
