// The arguments of drivers, shared by all libraries. integration-tests/README.md describes them.

import { readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'

/** The arguments of a scenario. */
class Play {
  #parameters = new Map()

  constructor ([bootstrap, topic, group, ...parameters]) {
    /** The address of the broker: `host:port`. */
    this.bootstrap = bootstrap
    /** The topic to use. */
    this.topic = topic
    /** The group to join. */
    this.group = group
    for (const parameter of parameters) {
      const equals = parameter.indexOf('=')
      this.#parameters.set(parameter.slice(0, equals), parameter.slice(equals + 1))
    }
  }

  /** The same arguments with another group. */
  inGroup (group) {
    return new Play([this.bootstrap, this.topic, group, ...[...this.#parameters].map(pair => pair.join('='))])
  }

  /** The value of a parameter; undefined if it is missing. */
  parameter (name) {
    return this.#parameters.get(name)
  }

  /** What the client needs for TLS: the trusted CA, and its own certificate unless it has a login. */
  get tls () {
    const folder = this.parameter('tls')
    if (folder === undefined) return undefined
    const read = name => readFileSync(`${folder}/${name}`, 'utf8')
    return this.login ? { ca: [read('ca.pem')] } : { ca: [read('ca.pem')], cert: read('user.pem'), key: read('user.key') }
  }

  /** User and password; undefined without them. */
  get login () {
    const [username, password] = this.parameter('login')?.split(':') ?? []
    return username && { username, password }
  }

  /** The value of a required parameter. */
  text (name) {
    const value = this.#parameters.get(name)
    if (value === undefined) throw new Error(`parameter ${name} is missing`)
    return value
  }

  /** The value of a required numeric parameter. */
  number (name) {
    return Number.parseInt(this.text(name))
  }
}

/** Plays the scenario that the program was called with, and exits. */
export async function main (scenarios) {
  const [scenario, ...rest] = process.argv.slice(2)
  if (rest.length < 3) throw new Error('arguments: SCENARIO BOOTSTRAP TOPIC GROUP [NAME=VALUE...]')
  if (!Object.hasOwn(scenarios, scenario)) throw new Error(`unknown scenario ${scenario}`)
  await scenarios[scenario](new Play(rest))
  // Remaining timers and connections must not keep the program running.
  process.exit(0)
}

/** Returns a promise that resolves when standard input ends. The program should then finish its work and exit. */
export function toldToEnd () {
  return new Promise(resolve => {
    process.stdin.on('end', resolve).on('error', resolve).resume()
  })
}

/** Reads lines of the form `VALUE PARTITION...` until standard input ends, and yields the records of each. */
export async function * toldRecords () {
  for await (const line of createInterface({ input: process.stdin })) {
    const [value, ...partitions] = line.split(' ')
    yield partitions.map(partition => ({ partition: Number(partition), value }))
  }
}

/**
 * Repeats a query until it returns the expected answer, because the broker may not have seen the last change yet.
 * Returns the last answer after ten seconds, and fails immediately on errors.
 */
export async function askUntil (expected, ask) {
  const end = performance.now() + 10_000
  for (;;) {
    const answer = await ask()
    if (answer === expected || performance.now() > end) return answer
    await new Promise(resolve => setTimeout(resolve, 20))
  }
}
