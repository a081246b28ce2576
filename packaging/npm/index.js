// A thin layer over `dohle dev`. It is CommonJS, so that test runners without ES modules can load it.
'use strict'

const { execFile, spawn } = require('node:child_process')
const { readFileSync } = require('node:fs')
const { join } = require('node:path')
const { createInterface } = require('node:readline')

/** @import { Socket } from 'node:net' */
/** @import { Cluster, KafkaJsSettings, Limits, Options, Rule } from './index.d.ts' */

const binary = join(__dirname, 'dohle')
/** Enough for the reason of a failed start, with the ends of the logs of all nodes. */
const CHARACTERS_KEPT = 100_000
const OPTIONS = 'nodes topics overrides users tls failures advertise listen port data verbose'.split(' ')
const LIMITS = ['topic', 'group', 'times']

/**
 * The line of `dohle dev --json`.
 * @typedef {object} Addresses
 * @property {string} bootstrap_servers
 * @property {string | null} schema_registry_url
 * @property {string | null} console
 * @property {string} control
 * @property {string | null} ca_file
 * @property {string} client_config_file
 * @property {{ librdkafka: Record<string, string> }} client_settings
 * @property {{ id: number, address: string, advertised_address: string }[]} nodes
 */

/**
 * @param {object} options
 * @param {string[]} known
 */
function refuseUnknown(options, known) {
  if (typeof options !== 'object') throw new TypeError(`the options must be an object with ${known.join(', ')}`)
  const name = Object.keys(options).find(name => !known.includes(name))
  if (name) throw new TypeError(`${name} is no option: there are ${known.join(', ')}`)
}

/**
 * @param {object} values
 * @returns {string[]}
 */
function optionsWith(values) {
  return Object.entries(values).flatMap(([name, value]) => (value === undefined ? [] : [`--${name}=${value}`]))
}

/**
 * @param {Options} options
 * @returns {string[]}
 */
function argumentsOf(options) {
  refuseUnknown(options, OPTIONS)
  const { nodes, topics = [], overrides = {}, users = {}, tls, failures, advertise, listen, port = 0, data, verbose } = options
  if (!Array.isArray(topics)) throw new TypeError("topics must be an array, such as ['orders:3']")
  if (typeof users !== 'object' || Array.isArray(users) || Object.keys(users).some(name => name.includes(':'))) {
    throw new TypeError("users must map names without a colon to passwords, such as { alice: 'secret' }")
  }

  return [
    // An array of addresses becomes a string with commas.
    ...optionsWith({ nodes, advertise, listen, port, data }),
    ...topics.map(topic => `--topic=${topic}`),
    ...Object.entries(overrides).map(([name, value]) => `--override=${name}=${value}`),
    ...Object.entries(users).map(([name, password]) => `--user=${name}:${password}`),
    ...Object.entries({ tls, failures, verbose }).flatMap(([name, isOn]) => (isOn ? [`--${name}`] : []))
  ]
}

/**
 * @param {Addresses} addresses
 * @returns {KafkaJsSettings}
 */
function kafkaJsSettingsOf(addresses) {
  /** @type {KafkaJsSettings} */
  const settings = { brokers: addresses.bootstrap_servers.split(',') }
  if (addresses.ca_file) settings.ssl = { ca: [readFileSync(addresses.ca_file, 'utf8')] }

  const { 'sasl.username': username, 'sasl.password': password } = addresses.client_settings.librdkafka
  if (username !== undefined && password !== undefined) settings.sasl = { mechanism: 'plain', username, password }

  return settings
}

/**
 * @param {Options} [options]
 * @returns {Promise<Cluster>}
 */
async function start(options = {}) {
  // Detached, it survives Ctrl-C, after which tests still clean up. It ends with this process anyway.
  const child = spawn(binary, ['dev', '--json', ...argumentsOf(options)], {
    stdio: ['ignore', 'pipe', 'pipe'],
    detached: true
  })
  const handles = [child, /** @type {Socket} */ (child.stdout), /** @type {Socket} */ (child.stderr)]
  let messages = ''
  child.stderr.setEncoding('utf8').on('data', text => {
    messages = (messages + text).slice(-CHARACTERS_KEPT)
    process.stderr.write(text)
  })
  /** @type {Promise<void>} */
  const ended = new Promise(resolve => child.on('close', () => resolve()))
  /** @type {string} */
  const line = await new Promise((resolve, reject) => {
    createInterface({ input: child.stdout }).once('line', resolve)
    child.on('error', reject)
    child.on('close', () => reject(new Error(messages.trim() || 'dohle dev has ended without a message')))
  })
  /** @type {Addresses} */
  const addresses = JSON.parse(line)
  // A forgotten cluster must not keep the test run from ending.
  handles.forEach(handle => handle.unref())

  /**
   * Resolves to what the action has printed.
   * @type {(action: string, values: unknown[], limits?: Limits) => Promise<string>}
   */
  const ask = (action, values, limits = {}) =>
    new Promise((resolve, reject) => {
      refuseUnknown(limits, LIMITS)
      // Its port may belong to another cluster by now.
      if (child.exitCode !== null || child.signalCode !== null) throw new Error('the cluster has stopped')

      const options = optionsWith({ control: addresses.control, ...limits })
      execFile(binary, ['dev', action, ...options, '--', ...values.map(String)], (error, output, reason) =>
        error ? reject(new Error(reason.trim() || error.message)) : resolve(output.trim())
      )
    })

  /** @type {(action: string, ...values: unknown[]) => Promise<void>} */
  const act = async (action, ...values) => {
    await ask(action, values)
  }

  /** @type {(action: string, values: unknown[], limits?: Limits) => Promise<Rule>} */
  const addRule = async (action, values, limits) => {
    const id = await ask(action, values, limits)
    return { fired: async () => Number(await ask('fired', [id])), remove: () => act('remove', id) }
  }

  return {
    brokers: addresses.bootstrap_servers.split(','),
    bootstrapServers: addresses.bootstrap_servers,
    schemaRegistryUrl: addresses.schema_registry_url,
    console: addresses.console,
    clientSettings: addresses.client_settings.librdkafka,
    kafkaJsSettings: kafkaJsSettingsOf(addresses),
    clientConfigFile: addresses.client_config_file,
    caFile: addresses.ca_file,
    nodes: addresses.nodes.map(node => ({ id: node.id, address: node.address, advertisedAddress: node.advertised_address })),
    kill: node => act('kill', node),
    freeze: node => act('freeze', node),
    shutdown: node => act('shutdown', node),
    start: node => act('start', node),
    reset: () => act('reset'),
    fail: (api, error, limits) => addRule('fail', [api, error], limits),
    delay: (api, milliseconds, limits) => addRule('delay', [api, milliseconds], limits),
    loseResponse: (api, limits) => addRule('lose-response', [api], limits),
    stop() {
      handles.forEach(handle => handle.ref())
      child.kill()
      return ended
    }
  }
}

module.exports = { binary, start }
