// The cluster under test, as its administrator reaches it without the console: with KafkaJS, and with the tools in the binary.

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { promisify } from 'node:util'
import kafkajs from 'kafkajs'
import { PATIENCE_MS, atEnd, eventually, variable } from './environment.mjs'

/** @import { ChildProcess } from 'node:child_process' */
/** @typedef {{ username: string, password: string }} Account */

const BINARY = variable('DOHLE_BIN')
const BOOTSTRAP = variable('BOOTSTRAP_SERVER')
/** The super user of a secured cluster. */
export const ADMINISTRATOR = { username: 'admin', password: 'admin-secret' }
/** The file with that account. The commands on the pages of a secured console name it, too. */
export const CLIENT_FILE = 'client.properties'

/** @type {Set<ChildProcess>} */
const children = new Set()
const killChildren = () => children.forEach(child => child.kill('SIGKILL'))
atEnd(killChildren)
process.on('exit', killChildren)

/**
 * Runs a program to its end, and returns its output. Fails unless it succeeds.
 * @param {string} program
 * @param {string[]} words
 * @param {string} input
 */
async function run (program, words, input = '') {
  const running = promisify(execFile)(program, words, { timeout: PATIENCE_MS })
  // A program may exit without reading.
  running.child.stdin?.on('error', () => {}).end(input)
  return (await running).stdout
}

export class Cluster {
  #account

  /** @param {Account} [account] The administrator, if the cluster is secured. */
  constructor (account) {
    this.#account = account
    if (!account) return
    const login = `org.apache.kafka.common.security.scram.ScramLoginModule required username="${account.username}" password="${account.password}";`
    writeFileSync(CLIENT_FILE, `security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=${login}\n`)
  }

  /**
   * @param {string} command
   * @param {string[]} words
   */
  #words (command, words) {
    return [command, '--bootstrap-server', BOOTSTRAP, ...this.#account ? ['--command-config', CLIENT_FILE] : [], ...words]
  }

  /**
   * Runs a command of the binary, such as `kafka-topics` or `status`, and returns its output.
   * @param {string} command
   * @param {string[]} words
   */
  tool (command, ...words) {
    return run(BINARY, this.#words(command, words))
  }

  /**
   * Runs a line as a viewer would paste it into a shell.
   * @param {string} line
   * @param {string} [input]
   */
  paste (line, input) {
    return run('bash', ['-c', `dohle() { "$DOHLE_BIN" "$@"; }; set -o pipefail; ${line}`], input)
  }

  /**
   * Starts a command of the binary, and waits until its output matches.
   * @param {RegExp} pattern
   * @param {string} command
   * @param {string[]} words
   */
  async start (pattern, command, ...words) {
    const child = spawn(BINARY, this.#words(command, words))
    children.add(child)
    let output = ''
    for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', text => { output += text })
    const match = await eventually(() => pattern.exec(output) ?? assert.fail(`${command} has printed only: ${output}`))
    return { child, match }
  }

  /**
   * Starts `dohle console`, and returns the address that it prints.
   * @param {string[]} options
   */
  async startConsole (...options) {
    const listen = options.includes('--listen') ? [] : ['--listen', '127.0.0.1:0']
    const { match } = await this.start(/The console is at (\S+)\n/, 'console', ...listen, ...options)
    return String(match[1])
  }

  /**
   * @param {string} clientId
   * @param {Account} [account]
   */
  client (clientId, account = this.#account) {
    return new kafkajs.Kafka({
      clientId,
      brokers: [BOOTSTRAP],
      sasl: account && { mechanism: 'scram-sha-512', ...account },
      logLevel: kafkajs.logLevel.NOTHING,
      connectionTimeout: PATIENCE_MS,
      authenticationTimeout: PATIENCE_MS,
      requestTimeout: PATIENCE_MS,
      retry: { initialRetryTime: 50, maxRetryTime: 500, retries: 120 }
    })
  }

  /**
   * A producer that stays connected until the tests end.
   * @param {string} clientId
   * @param {import('kafkajs').ProducerConfig} options
   * @param {Account} [account]
   */
  async producer (clientId, options = {}, account) {
    const defaults = { allowAutoTopicCreation: false, createPartitioner: kafkajs.Partitioners.DefaultPartitioner }
    const producer = this.client(clientId, account).producer({ ...defaults, ...options })
    atEnd(() => producer.disconnect())
    await producer.connect()
    return producer
  }

  /**
   * Creates a topic, and returns once its partitions have a leader that answers.
   * @param {string} topic
   * @param {string[]} options
   */
  async createTopic (topic, ...options) {
    await this.tool('kafka-topics', '--create', '--topic', topic, ...options)
    await eventually(async () => assert.match(await this.tool('kafka-get-offsets', '--topic', topic), /:0:\d/))
  }

  /**
   * Writes records, to partition 0 unless they name another.
   * @param {string} topic
   * @param {import('kafkajs').Message[]} messages
   */
  async produce (topic, messages) {
    const producer = await this.producer('writer')
    // The topic may be so new that the broker denies it, which KafkaJS does not retry.
    await eventually(() => producer.send({ topic, messages: messages.map(message => ({ partition: 0, ...message })) }))
    await producer.disconnect()
  }

  /**
   * Commits an offset in all partitions of a topic, for a group without members.
   * @param {string} group
   * @param {string} topic
   * @param {number} offset
   */
  async commit (group, topic, offset) {
    await this.tool('kafka-consumer-groups', '--reset-offsets', '--group', group, '--topic', topic, '--to-offset', `${offset}`, '--execute')
  }

  /**
   * Begins a transaction that stays open, with one record.
   * @param {string} transactionalId
   * @param {string} clientId
   * @param {string} topic
   */
  async beginTransaction (transactionalId, clientId, topic) {
    await eventually(async () => {
      const producer = await this.producer(clientId, { transactionalId, transactionTimeout: 900_000 })
      const transaction = await producer.transaction()
      await transaction.send({ topic, messages: [{ partition: 0, value: 'undecided' }] })
    })
  }

  /**
   * @param {string} user
   * @param {string} password
   */
  async addUser (user, password) {
    await this.tool('kafka-configs', '--alter', '--user', user, '--add-config', `SCRAM-SHA-512=[password=${password}]`)
  }

  /**
   * @param {string} user
   * @param {string} operation
   * @param {string[]} resource Options of `kafka-acls`.
   */
  async allow (user, operation, ...resource) {
    await this.tool('kafka-acls', '--add', '--allow-principal', `User:${user}`, '--operation', operation, ...resource)
  }

  async topics () {
    return (await this.tool('kafka-topics', '--list')).split('\n')
  }
}
