// A share group whose dead-letter topic is wrong at first, and whose letters are then sent again.

import assert from 'node:assert/strict'
import { Cluster } from './cluster.mjs'
import { cleanUpAfterTests, eventually, variable } from './environment.mjs'
import { marked } from './markup.mjs'
import { pathOf, viewerTest } from './viewer.mjs'

const cluster = new Cluster()
const url = variable('CONSOLE_URL')
const GROUP = marked('workers')
const work = (/** @type {string[]} */ ...words) => cluster.tool('kafka-console-share-consumer', '--topic', 'jobs', '--group', GROUP, ...words)
await cluster.createTopic('jobs')
await cluster.tool('kafka-configs', '--alter', '--group', GROUP, '--add-config',
  'share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.jobs')

cleanUpAfterTests()

viewerTest('a wrong dead-letter topic is named, and letters are listed and sent again', url, async viewer => {
  await viewer.finds('', 'the topic dlq.jobs does not exist')
  await cluster.produce('jobs', [{ value: 'lost' }])
  await work('--reject', '--max-messages', '1')
  await viewer.finds(pathOf('groups', GROUP), 'The dead-letter topic is wrong', 'stays unfinished', 'dlq.jobs does not exist')
  await cluster.tool('kafka-configs', '--alter', '--group', GROUP, '--delete-config', 'errors.deadletterqueue.topic.name')
  await viewer.finds(pathOf('groups', GROUP), '1 dead letter could not be written')
  await cluster.tool('kafka-configs', '--alter', '--group', GROUP, '--add-config', 'errors.deadletterqueue.topic.name=dlq.jobs')
  await cluster.createTopic('dlq.jobs')
  await viewer.finds(pathOf('groups', GROUP), 'does not have errors.deadletterqueue.group.enable=true')
  await cluster.tool('kafka-configs', '--alter', '--topic', 'dlq.jobs', '--add-config', 'errors.deadletterqueue.group.enable=true')
  for (const path of ['', pathOf('groups', GROUP)]) {
    await eventually(async () => {
      await viewer.open(path)
      assert.doesNotMatch(await viewer.text(), /is wrong/)
    })
  }
  await viewer.follow('Dead letters')
  await viewer.sees('No letter waits')

  await cluster.produce('jobs', ['first', 'second', 'third'].map(value => ({ key: marked('key'), value: marked(value), headers: { trace: value } })))
  await work('--reject', '--max-messages', '3')
  await cluster.commit('billing', 'jobs', 0)
  const list = pathOf('groups', GROUP, 'dead-letters')
  await viewer.finds(list, 'Waiting (3)', 'Offset rejected by client.', marked('key'), marked('third'))
  await viewer.auditAllLooks()
  await viewer.follow('jobs:0:2')
  await viewer.sees('trace', marked('second'))

  await viewer.open(`${list}/resend`, 400)
  await viewer.open(list)
  await viewer.page.getByLabel('Select jobs:0:2').check()
  await viewer.submit('Send the selected again')
  await viewer.sees('1 waiting letter', '1 other group of the topic jobs: billing', /dohle dead-letters .* --resend --yes jobs:0:2/s)
  await viewer.audit()
  await viewer.submit('Send again')
  await viewer.sees('Sent 1 record again.', 'Waiting (2)', 'All (3)')

  await cluster.paste(`echo '{"version":1,"partitions":[{"topic":"jobs","partition":0,"offset":2}]}' >offsets.json`)
  await cluster.tool('kafka-delete-records', '--offset-json-file', 'offsets.json')
  await viewer.finds(list, 'The record is gone')
  await viewer.follow('Send all again')
  await viewer.submit('Send again')
  await viewer.sees('Sent 1 record again.', 'Skipped 1 letter.', 'jobs:0:1')
  await viewer.audit()
  const again = await work('--max-messages', '2', '--formatter-property', 'print.headers=true')
  assert.equal(again, `trace:second\t${marked('second')}\ntrace:third\t${marked('third')}\n`)
})
