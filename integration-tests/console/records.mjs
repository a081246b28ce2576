// Reading, searching, producing and exporting records, and their formats.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { buffer } from 'node:stream/consumers'
import { setTimeout } from 'node:timers/promises'
import { CLASSIC, DOTS, TOPIC, TRANSACTION } from './contents.mjs'
import { eventually, variable } from './environment.mjs'
import { MARKUP, marked } from './markup.mjs'
import { send, serve } from './servers.mjs'
import { viewerTest } from './viewer.mjs'

/** @import { Cluster } from './cluster.mjs' */
/** @import { Viewer } from './viewer.mjs' */

/** The first integer that a double cannot hold. */
const LARGE = '9007199254740993'

/** @param {Viewer} viewer */
async function offsets (viewer) {
  return (await viewer.rows().locator('td:nth-child(3)').allTextContents()).map(Number)
}

/**
 * The integers from `first` to `last`, upwards or downwards.
 * @param {number} first
 * @param {number} last
 */
function range (first, last) {
  return Array.from({ length: Math.abs(last - first) + 1 }, (_, index) => first + Math.sign(last - first) * index)
}

/**
 * Waits until the page shows these offsets. On a busy machine, a script adds the results of a search later.
 * @param {Viewer} viewer
 * @param {number[]} expected
 */
function showsOffsets (viewer, expected) {
  return eventually(async () => assert.deepEqual(await offsets(viewer), expected))
}

/**
 * Follows a link to a file, which the browser must save and not show.
 * @param {Viewer} viewer
 * @param {string} name
 */
async function download (viewer, name) {
  const [file] = await Promise.all([viewer.page.waitForEvent('download'), viewer.main.getByRole('link', { name, exact: true }).click()])
  const { headers } = await send(file.url(), {})
  assert.deepEqual([headers['content-disposition']?.split(';')[0], headers['x-content-type-options']], ['attachment', 'nosniff'])
  return buffer(await file.createReadStream())
}

/**
 * @param {Cluster} cluster
 * @param {string} url
 */
export function testRecords (cluster, url) {
  viewerTest('markup in keys, values and headers stays text, and downloads have the bytes', url, async viewer => {
    const parts = ['key', 'value', 'header', 'header-value'].map(marked)
    await viewer.open(`topics/${TOPIC}/records`)
    await viewer.sees(...parts, JSON.stringify({ [MARKUP]: MARKUP }), 'ff fe 3c 62 3e')
    for (const summary of await viewer.main.locator('summary').all()) await summary.click()
    await viewer.auditAllLooks()
    await viewer.follow('0')
    await viewer.sees(...parts)
    assert.equal((await download(viewer, 'Download the value')).toString(), marked('value'))
  })

  viewerTest('records come newest first, from an offset or from a time, and can be searched and exported', url, async viewer => {
    const start = Math.floor(Date.now() / 1000) * 1000 - 600_000
    const value = (/** @type {number} */ index) => `{"id":${BigInt(LARGE) + BigInt(index)},"note":${JSON.stringify(marked(`note-${index}`))}}`
    await cluster.createTopic('numbered')
    await cluster.produce('numbered', range(0, 59).map(index => ({ value: value(index), timestamp: `${start + 1000 * index}` })))
    await viewer.open('topics/numbered/records')
    await showsOffsets(viewer, range(59, 10))
    await viewer.follow('Older records')
    await showsOffsets(viewer, range(9, 0))
    await viewer.sees(value(0))

    for (const [fields, expected] of /** @type {[Record<string, string>, number[]][]} */ ([
      [{ 'From offset': '57', Order: 'oldest' }, [57, 58, 59]],
      [{ 'From offset': '', 'From time (UTC)': new Date(start + 57_500).toISOString() }, [58, 59]],
      [{ 'From time (UTC)': '', Search: 'NOTE-7</title>' }, [7]],
      [{ Search: 'note-[12]5<', As: 'regex' }, [15, 25]],
      // As doubles, these ids would be equal to their neighbours.
      [{ Search: `id <= ${LARGE}`, As: 'field' }, [0]],
      [{ Search: `id > ${BigInt(LARGE) + 57n}` }, [58, 59]]
    ])) {
      await viewer.fill(fields)
      await viewer.submit('Show')
      await showsOffsets(viewer, expected)
    }
    const lines = (await download(viewer, 'Export')).toString().trimEnd().split('\n').map(line => JSON.parse(line))
    assert.deepEqual(lines.map(line => [line.offset, line.key, line.value]), [[58, null, value(58)], [59, null, value(59)]])
  })

  viewerTest('the live view shows each record once, also across a pause', url, async viewer => {
    await cluster.createTopic('live')
    await viewer.open('topics/live/records')
    await viewer.follow('Live')
    await cluster.produce('live', [{ key: marked('first-key'), value: marked('first') }])
    await showsOffsets(viewer, [0])
    await viewer.sees(marked('first-key'), marked('first'))
    await viewer.audit()
    await viewer.main.getByRole('button', { name: 'Pause' }).click()
    await cluster.produce('live', [{ value: 'second' }])
    await viewer.main.getByRole('link', { name: 'Resume' }).click()
    await showsOffsets(viewer, [1, 0])

    await viewer.main.getByRole('button', { name: 'Pause' }).click()
    await cluster.tool('kafka-topics', '--alter', '--topic', 'live', '--partitions', '2')
    await eventually(async () => assert.match(await cluster.tool('kafka-get-offsets', '--topic', 'live'), /:1:0/))
    await cluster.produce('live', [{ value: 'in the new partition', partition: 1 }])
    await viewer.main.getByRole('link', { name: 'Resume' }).click()
    await eventually(() => viewer.sees('in the new partition'))
  })

  viewerTest('more live views than a browser has connections all get their records, and other pages load', url, async viewer => {
    await cluster.createTopic('watched')
    await viewer.open('topics/watched/records')
    await viewer.follow('Live')
    const tabs = await Promise.all(range(1, 6).map(() => viewer.context.newPage()))
    for (const tab of tabs) await tab.goto(viewer.page.url())
    await viewer.open('topics')
    await cluster.produce('watched', [{ value: 'for all tabs' }])
    for (const tab of tabs) await tab.getByText('for all tabs').first().waitFor()
  }, {})

  viewerTest('emptying a topic spares the records that arrive after the review', url, async viewer => {
    await cluster.createTopic('emptied')
    await cluster.produce('emptied', [{ value: 'old' }, { value: 'older' }])
    await viewer.open('topics/emptied/delete-records')
    await viewer.submit('Review')
    // The offsets of thousands of partitions would not fit into an address.
    assert.doesNotMatch(await viewer.main.locator('form[method=post]').getAttribute('action') ?? '', /subject/)
    await cluster.produce('emptied', [{ value: 'new' }])
    await viewer.submit('Delete records')
    await viewer.open('topics/emptied/records')
    await showsOffsets(viewer, [2])
  })

  viewerTest('the deletion of records from a compacted topic gets no review', url, async viewer => {
    await cluster.createTopic('only-compacted', '--config', 'cleanup.policy=compact')
    await viewer.open('topics/only-compacted/delete-records?review=', 400)
    await viewer.sees('cleanup.policy includes delete')
  })

  viewerTest('a produced record, its copy and that of the command are the same', url, async viewer => {
    await cluster.createTopic('produced')
    await viewer.open('topics/produced/records')
    await viewer.follow('Produce a record')
    await viewer.fill({ Key: marked('key'), Value: marked('value'), Headers: `note: ${MARKUP}` })
    await viewer.submit('Produce')
    await viewer.sees('written to partition 0 at offset 0')
    await cluster.paste(await viewer.main.locator('.command code').textContent() ?? '')
    await viewer.follow('0')
    await viewer.follow('Send again')
    await viewer.submit('Produce')
    const printed = await cluster.tool('kafka-console-consumer', '--topic', 'produced', '--partition', '0', '--offset', 'earliest',
      '--max-messages', '3', '--formatter-property', 'print.key=true', '--formatter-property', 'print.headers=true')
    assert.equal(printed, `note:${MARKUP}\t${marked('key')}\t${marked('value')}\n`.repeat(3))
  })

  viewerTest('internal topics are decoded, and reading creates neither a topic nor a group', url, async viewer => {
    const groups = () => cluster.tool('kafka-groups', '--list').then(list => list.split('\n').length)
    const before = await groups()
    await viewer.finds('topics/__consumer_offsets/records?q=classic-group', JSON.stringify(CLASSIC.group))
    await viewer.finds('topics/__transaction_state/records?order=oldest', JSON.stringify(TRANSACTION.id))
    await viewer.open(`topics/__consumer_offsets/records?${new URLSearchParams({ q: `"${DOTS}"` })}`)
    await eventually(() => viewer.sees(/"offset": ?1\b/))
    await viewer.open('topics/missing/records', 404)
    assert(!(await cluster.topics()).includes('missing'))
    assert.equal(await groups(), before)
  })
}

/**
 * Records that a real serializer has written, and the responses of their schema registry.
 * @type {{ registry: Record<string, unknown>, records: { value: string, headers: Record<string, string>, text: string }[] }}
 */
const SAMPLES = JSON.parse(readFileSync(`${variable('CHECKOUT')}/crates/record-formats/tests/confluent-kafka.json`, 'utf8'))
/** The registry takes its time to say that it lacks this schema. */
const SLOW_SCHEMA_ID = 99

const registry = await serve(async (request, response) => {
  const path = decodeURIComponent(request.url?.split('?')[0] ?? '')
  if (path === `/schemas/ids/${SLOW_SCHEMA_ID}`) await setTimeout(300)
  const body = Object.entries(SAMPLES.registry).find(([known]) => decodeURIComponent(known) === path)?.[1]
  response.writeHead(body ? 200 : 404, { 'content-type': 'application/json' })
  response.end(JSON.stringify(body ?? { error_code: 40403, message: marked('registry') }))
})

/**
 * @param {Cluster} cluster
 * @param {string} url
 */
export function testFormats (cluster, url) {
  viewerTest('a 64-bit number is produced and shown exactly, and null differs from empty', url, async viewer => {
    await cluster.createTopic('typed')
    await cluster.produce('typed', [{ key: 'removed', value: null }, { key: 'blank', value: '' }])
    await viewer.open('topics/typed/produce')
    await viewer.fill({ Value: MARKUP, 'Value format': 'int64' })
    await viewer.submit('Produce')
    await viewer.sees('expected')
    assert.equal(await viewer.field('Value').inputValue(), MARKUP)
    await viewer.fill({ Value: LARGE })
    await viewer.submit('Produce')
    assert.match(await viewer.rows('removed').innerText(), /null/)
    assert.match(await viewer.rows('blank').innerText(), /empty/)
    await viewer.finds('topics/typed/records/0/2?value-format=int64', LARGE)
    assert.equal((await download(viewer, 'Download the value')).readBigInt64BE(), BigInt(LARGE))
  })

  viewerTest('Avro, Protobuf and JSON Schema are decoded through a registry', url, async viewer => {
    viewer.url = await cluster.startConsole('--schema-registry', registry)
    await cluster.createTopic('schemas')
    await cluster.produce('schemas', SAMPLES.records.map(({ value, headers }) => ({
      value: Buffer.from(value, 'hex'),
      headers: Object.fromEntries(Object.entries(headers).map(([name, bytes]) => [name, Buffer.from(bytes, 'hex')]))
    })))
    await viewer.finds('topics/schemas/records?order=oldest', 'Avro, schema 2', 'Protobuf, schema 5', 'JSON Schema, schema 6')
    const compact = (/** @type {string} */ text) => text.replace(/\s/g, '')
    const shown = await viewer.rows().locator('pre').allTextContents()
    assert.deepEqual(shown.map(compact), SAMPLES.records.map(({ text }) => compact(text)))
    await viewer.finds('topics/schemas/records/0/0', 'The schema of the value', '"fields"')
  })

  viewerTest('a long search shows its progress, can be cancelled, and goes on where it has stopped', url, async viewer => {
    viewer.url = await cluster.startConsole('--schema-registry', registry)
    await cluster.createTopic('searched')
    // Waiting for this record's schema uses up the time for the first results, however fast the machine is.
    const slow = Buffer.from([0, 0, 0, 0, SLOW_SCHEMA_ID, 0])
    const hay = range(1, 500).map(() => 'hay'.repeat(100))
    await cluster.produce('searched', [marked('needle'), ...hay, slow, marked('needle')].map(value => ({ value })))
    // The browser's first request for more results gets no answer, so the search is under way for as long as the test looks.
    await viewer.page.route('**/records/search?*', () => {}, { times: 1 })
    await Promise.all([viewer.page.waitForRequest('**/records/search?*'), viewer.open('topics/searched/records?q=needle')])
    assert.match(await viewer.main.locator('#reading').innerText(), /Searched \d+ of 503 offsets/)
    await viewer.audit()
    await viewer.main.getByRole('button', { name: 'Cancel' }).click()
    assert.match(await viewer.main.getByRole('status').innerText(), /not complete/)
    await viewer.main.getByRole('link', { name: 'Search on' }).click()
    await eventually(() => viewer.sees('The search has reached the end'))
    assert.deepEqual(await offsets(viewer), [502, 0])
  })
}
