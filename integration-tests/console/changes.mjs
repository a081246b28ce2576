// Each change is made twice from the same state: in the browser, and with the command that the console has shown.

import assert from 'node:assert/strict'
import { TOPIC } from './contents.mjs'
import { eventually } from './environment.mjs'
import { marked } from './markup.mjs'
import { pathOf, viewerTest } from './viewer.mjs'

/** @import { Cluster } from './cluster.mjs' */
/** @import { Viewer } from './viewer.mjs' */

/**
 * @typedef {object} Change
 * @property {string} button The label of the button that makes it.
 * @property {string} [name] What tells it apart from another change with this button.
 * @property {(isFirst: boolean) => Promise<unknown>} prepare Brings about the state before it: at first, and after it was made.
 * @property {(viewer: Viewer) => Promise<void>} review Leads to the page with that button.
 * @property {() => Promise<string>} state Describes what it changes.
 * @property {RegExp} before
 * @property {RegExp} after
 * @property {string} [input] What the command asks for.
 */

/**
 * @param {Cluster} cluster
 * @returns {Change[]}
 */
function topicChanges (cluster) {
  const describe = (/** @type {string} */ topic) => async () =>
    (await cluster.topics()).includes(topic) ? cluster.tool('kafka-topics', '--describe', '--topic', topic) : 'absent'
  const remove = (/** @type {string} */ topic) => cluster.tool('kafka-topics', '--delete', '--topic', topic)
  const configure = (/** @type {string[]} */ ...words) => cluster.tool('kafka-configs', '--alter', '--topic', 'configured', ...words)
  const setting = (/** @type {Viewer} */ viewer) => viewer.rows().filter({ has: viewer.page.getByText('cleanup.policy', { exact: true }) })
  return [{
    button: 'Create topic',
    prepare: async isFirst => isFirst || remove('created'),
    review: async viewer => {
      await viewer.open('topics')
      await viewer.follow('Create topic')
      await viewer.fill({ Name: 'created', Partitions: '2', Settings: 'retention.ms=9007199254740993' })
      await viewer.submit('Review')
    },
    state: describe('created'),
    before: /^absent$/,
    after: /PartitionCount: 2.*retention\.ms=9007199254740993/
  }, {
    button: 'Add partitions',
    prepare: async isFirst => {
      if (!isFirst) await remove('grown')
      await cluster.createTopic('grown')
    },
    review: async viewer => {
      await viewer.open('topics/grown')
      await viewer.follow('Add partitions')
      await viewer.fill({ Partitions: '3' })
      await viewer.submit('Review')
    },
    state: describe('grown'),
    before: /PartitionCount: 1\b/,
    after: /PartitionCount: 3\b/
  }, {
    button: 'Change setting',
    prepare: isFirst => isFirst ? cluster.createTopic('configured') : configure('--delete-config', 'cleanup.policy'),
    review: async viewer => {
      await viewer.open('topics/configured/settings')
      await viewer.follow('Change', setting(viewer))
      await viewer.fill({ 'cleanup.policy': 'compact,delete' })
      await viewer.submit('Review')
    },
    state: describe('configured'),
    before: /^(?!.*cleanup\.policy)Topic: configured/s,
    after: /cleanup\.policy=compact,delete/
  }, {
    button: 'Reset setting',
    prepare: isFirst => isFirst
      ? cluster.createTopic('reset', '--config', 'cleanup.policy=compact')
      : cluster.tool('kafka-configs', '--alter', '--topic', 'reset', '--add-config', 'cleanup.policy=compact'),
    review: async viewer => {
      await viewer.open('topics/reset/settings')
      await viewer.follow('Reset', setting(viewer))
    },
    state: describe('reset'),
    before: /cleanup\.policy=compact/,
    after: /^(?!.*cleanup\.policy)Topic: reset/s
  }, {
    button: 'Delete records',
    prepare: async isFirst => {
      if (!isFirst) await remove('trimmed')
      await cluster.createTopic('trimmed')
      await cluster.produce('trimmed', [{ value: 'a' }, { value: 'b' }, { value: 'c' }])
    },
    review: async viewer => {
      await viewer.open('topics/trimmed')
      await viewer.follow('Delete records')
      await viewer.fill({ Partition: '0', 'Before offset': '2' })
      await viewer.submit('Review')
      await viewer.sees('This deletes 2 records')
    },
    state: () => cluster.tool('kafka-get-offsets', '--topic', 'trimmed', '--time', 'earliest'),
    before: /^trimmed:0:0$/m,
    after: /^trimmed:0:2$/m
  }, {
    button: 'Delete topic',
    // The tool takes the name as a pattern, which must not match the other topic.
    prepare: async isFirst => Promise.all([cluster.createTopic('old.topic'), isFirst && cluster.createTopic('old-topic')]),
    review: async viewer => {
      await viewer.open('topics/old.topic')
      await viewer.follow('Delete')
    },
    state: async () => (await cluster.topics()).filter(topic => topic.startsWith('old')).sort().join(),
    before: /^old-topic,old\.topic$/,
    after: /^old-topic$/
  }]
}

/**
 * @param {Cluster} cluster
 * @returns {Change[]}
 */
function groupChanges (cluster) {
  const [reset, trimmed, deleted] = [marked('reset-group'), marked('trimmed-group'), marked('deleted-group')]
  const offsets = (/** @type {string} */ group) => () => cluster.tool('kafka-consumer-groups', '--describe', '--group', group)
  return [{
    button: 'Reset offsets',
    prepare: () => cluster.commit(reset, TOPIC, 3),
    review: async viewer => {
      await viewer.open(pathOf('groups', reset))
      await viewer.follow('Reset offsets')
      await viewer.fill({ Continue: 'shift', Value: '-2' })
      await viewer.submit('Preview')
      await viewer.sees('reads 2 again')
    },
    state: offsets(reset),
    before: /orders +0 +3 +3 +0 /,
    after: /orders +0 +1 +3 +2 /
  }, {
    button: 'Delete offsets',
    prepare: () => Promise.all([cluster.commit(trimmed, TOPIC, 1), cluster.commit(trimmed, 'payments', 0)]),
    review: async viewer => {
      await viewer.open(pathOf('groups', trimmed))
      await viewer.follow('Delete offsets', viewer.rows(TOPIC))
    },
    state: offsets(trimmed),
    before: /^(?=.* orders ).* payments /s,
    after: /^(?!.* orders ).* payments /s
  }, {
    button: 'Delete group',
    prepare: () => cluster.commit(deleted, TOPIC, 1),
    review: async viewer => {
      await viewer.open(pathOf('groups', deleted))
      await viewer.follow('Delete')
    },
    state: () => cluster.tool('kafka-consumer-groups', '--list'),
    before: /deleted-group/,
    after: /^(?!.*deleted-group).*classic-group/s
  }, {
    button: 'Abort transaction',
    prepare: async isFirst => {
      if (isFirst) await cluster.createTopic('aborted')
      await cluster.beginTransaction(marked('aborted'), 'fenced', 'aborted')
    },
    review: async viewer => {
      await viewer.open(pathOf('transactions', marked('aborted')))
      await viewer.follow('Abort')
    },
    state: () => cluster.tool('kafka-transactions', 'describe', '--transactional-id', marked('aborted')),
    before: /Ongoing/,
    after: /CompleteAbort|Empty/
  }]
}

/**
 * @param {Cluster} cluster
 * @returns {Change[]}
 */
function securityChanges (cluster) {
  const [added, removed, limited, freed] = [marked('added'), marked('removed'), marked('limited'), marked('freed')]
  const acls = (/** @type {string} */ name) => () => cluster.tool('kafka-acls', '--list', '--group', name)
  // Unlike a description of one entity, this also succeeds if the entity has nothing.
  const configs = (/** @type {string} */ type, /** @type {string} */ name) => async () =>
    (await cluster.tool('kafka-configs', '--describe', '--entity-type', type)).split('\n').filter(line => line.includes(name)).join('\n')
  const alter = (/** @type {string[]} */ ...words) => cluster.tool('kafka-configs', '--alter', ...words)
  return [{
    button: 'Add ACLs',
    prepare: async isFirst => isFirst || cluster.tool('kafka-acls', '--remove', '--force', '--group', added),
    review: async viewer => {
      await viewer.open('acls')
      await viewer.follow('Add ACLs')
      await viewer.fill({ Permission: 'deny', Principal: `User:${added}`, Resource: 'group', Name: added, Read: true })
      await viewer.submit('Review')
    },
    state: acls(added),
    before: /^(?!.*principal=)/s,
    after: /principal=User:added<.*\?#, host=\*, operation=READ, permissionType=DENY/
  }, {
    button: 'Remove ACL',
    prepare: () => Promise.all(['Read', 'Delete'].map(operation => cluster.allow(removed, operation, '--group', removed))),
    review: async viewer => {
      await viewer.open('acls')
      await viewer.follow('Remove', viewer.rows(removed).filter({ hasText: 'Read' }))
    },
    state: acls(removed),
    before: /^(?=.*READ).*DELETE/s,
    after: /^(?!.*READ).*DELETE/s
  }, {
    button: 'Set password',
    prepare: async isFirst => isFirst || alter('--user', added, '--delete-config', 'SCRAM-SHA-256'),
    review: async viewer => {
      await viewer.open('users')
      await viewer.follow('Add user')
      await viewer.fill({ User: added, Mechanism: 'SCRAM-SHA-256', Iterations: '5000' })
      await viewer.submit('Review')
      await viewer.fill({ Password: 'new-secret' })
    },
    input: 'new-secret\n',
    state: configs('users', added),
    before: /^$/,
    after: /SCRAM-SHA-256=iterations=5000/
  }, {
    button: 'Delete credential',
    prepare: () => cluster.addUser(removed, 'old-secret'),
    review: async viewer => {
      await viewer.open('users')
      await viewer.follow('Delete', viewer.rows(removed))
    },
    state: configs('users', removed),
    before: /SCRAM-SHA-512/,
    after: /^$/
  }, {
    button: 'Set quotas',
    prepare: async isFirst => isFirst || alter('--client', limited, '--delete-config', 'consumer_byte_rate'),
    review: async viewer => {
      await viewer.open('quotas')
      await viewer.follow('Set quotas')
      await viewer.fill({ 'Client id': limited, Consume: '2048' })
      await viewer.submit('Review')
    },
    state: configs('clients', limited),
    before: /^$/,
    after: /consumer_byte_rate=2048/
  }, {
    button: 'Set quotas',
    name: 'Remove a quota',
    prepare: () => alter('--client', freed, '--add-config', 'consumer_byte_rate=2048,producer_byte_rate=4096'),
    review: async viewer => {
      await viewer.open('quotas')
      await viewer.follow('Change', viewer.rows(freed))
      await viewer.fill({ Consume: '' })
      await viewer.submit('Review')
    },
    state: configs('clients', freed),
    before: /^(?=.*consumer_byte_rate).*producer_byte_rate/,
    after: /^(?!.*consumer_byte_rate).*producer_byte_rate/
  }]
}

/**
 * @param {Cluster} cluster
 * @param {string} url
 * @param {{ isAudited: boolean }} options The review of a change looks the same for every cluster.
 */
export function testChanges (cluster, url, { isAudited }) {
  for (const change of [...topicChanges(cluster), ...groupChanges(cluster), ...securityChanges(cluster)]) {
    viewerTest(`"${change.name ?? change.button}" and its command make the same change`, url, async viewer => {
      const reach = (/** @type {RegExp} */ state) => eventually(async () => assert.match(await change.state(), state))
      const command = () => viewer.main.locator('.command code').first().textContent()

      await change.prepare(true)
      await reach(change.before)
      await change.review(viewer)
      // Links lead to the other reviews, so the test of all pages audits them.
      if (isAudited && /[?&](review|to)=/.test(viewer.page.url())) await viewer.audit()
      const line = await command() ?? ''
      assert.match(await change.state(), change.before, 'the review has made the change')
      await viewer.submit(change.button)
      assert.match(viewer.page.url(), /[?&]notice=/, await viewer.text())
      assert.equal(await command(), line)
      await reach(change.after)

      await change.prepare(false)
      await reach(change.before)
      await cluster.paste(line, change.input)
      await reach(change.after)
    })
  }
}
