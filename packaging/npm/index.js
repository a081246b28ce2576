// A thin layer over `dohle dev`. It is CommonJS, so that test runners without ES modules can load it.
'use strict'

const { execFile, spawn } = require('node:child_process')
const { join } = require('node:path')
const { createInterface } = require('node:readline')

/** @import { Socket } from 'node:net' */
/** @import { Cluster, Options } from './index.d.ts' */

const binary = join(__dirname, 'dohle')
/** Enough for the reason of a failed start, with the ends of the logs of all nodes. */
const CHARACTERS_KEPT = 100_000

/**
 * @param {Options} options
 * @returns {string[]}
 */
function argumentsOf({ nodes, topics = [], overrides = {}, data, verbose, ...unknown }) {
  const [name] = Object.keys(unknown)
  if (name) throw new TypeError(`${name} is no option: there are nodes, topics, overrides, data and verbose`)
  if (!Array.isArray(topics)) throw new TypeError("topics must be an array, such as ['orders:3']")
  return [
    ...(nodes === undefined ? [] : [`--nodes=${nodes}`]),
    ...topics.map(topic => `--topic=${topic}`),
    ...Object.entries(overrides).map(([name, value]) => `--override=${name}=${value}`),
    ...(data === undefined ? [] : [`--data=${data}`]),
    ...(verbose ? ['--verbose'] : [])
  ]
}

/**
 * @param {Options} [options]
 * @returns {Promise<Cluster>}
 */
async function start(options = {}) {
  // Detached, it survives Ctrl-C, after which tests still clean up. It ends with this process anyway.
  const child = spawn(binary, ['dev', '--port=0', '--json', ...argumentsOf(options)], {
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
  /** @type {{ bootstrap_servers: string, schema_registry_url: string | null, console: string | null, control: string }} */
  const addresses = JSON.parse(line)
  // A forgotten cluster must not keep the test run from ending.
  handles.forEach(handle => handle.unref())

  /** @type {(action: string) => (node: number) => Promise<void>} */
  const act = action => node =>
    new Promise((resolve, reject) => {
      // Its port may belong to another cluster by now.
      if (child.exitCode !== null || child.signalCode !== null) throw new Error('the cluster has stopped')
      execFile(binary, ['dev', action, `--control=${addresses.control}`, '--', String(node)], (error, _, reason) =>
        error ? reject(new Error(reason.trim() || error.message)) : resolve()
      )
    })
  return {
    brokers: addresses.bootstrap_servers.split(','),
    bootstrapServers: addresses.bootstrap_servers,
    schemaRegistryUrl: addresses.schema_registry_url,
    console: addresses.console,
    kill: act('kill'),
    freeze: act('freeze'),
    start: act('start'),
    stop() {
      handles.forEach(handle => handle.ref())
      child.kill()
      return ended
    }
  }
}

module.exports = { binary, start }
