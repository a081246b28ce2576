/** The path of the binary, which also has Kafka's tools. */
export const binary: string

export interface Options {
  /** The number of nodes, from 1 to 9. The default is that of `data`, or 1. */
  nodes?: number
  /** Topics in the form of `dohle dev --topic`, such as `orders:3`. */
  topics?: readonly string[]
  /** Broker properties. */
  overrides?: Readonly<Record<string, string | number | boolean>>
  /** Passwords by the names of their users. With any, clients must log in by PLAIN or SCRAM. */
  users?: Readonly<Record<string, string>>
  /** Whether the brokers use TLS, with a CA of their own. */
  tls?: boolean
  /** Whether a proxy stands in front of the brokers, which each {@link Rule} needs. */
  failures?: boolean
  /** The addresses that the brokers give to clients: one `HOST` for all nodes, or `HOST:PORT` for each. */
  advertise?: string | readonly string[]
  /** The IP address on which the brokers listen. The default is loopback. */
  listen?: string
  /** The port of node 1. The others take the next ones. The default 0 means free ports. */
  port?: number
  /** A folder that keeps the data. Without it, the data is deleted at the end. */
  data?: string
  /** Whether the logs of the nodes go to stderr. */
  verbose?: boolean
}

/** Narrows a rule. Without limits, a rule applies to all requests of its API until it is removed. */
export interface Limits {
  /** The rule applies only to requests for this topic. */
  topic?: string
  /** The rule applies only to requests for this group. */
  group?: string
  /** The rule ends when it has fired this often, which is at least once. */
  times?: number
}

/** A failure that a test has asked for. Rules need the option `failures`, and are unknown after a reset. */
export interface Rule {
  /** Counts the requests to which the rule has applied, also after it has ended. */
  fired(): Promise<number>
  /** Ends the rule. */
  remove(): Promise<void>
}

/** One node of a cluster. */
export interface Node {
  /** Its id, from 1. */
  readonly id: number
  /** Where it listens, as `IP:PORT`. This is the upstream for a proxy such as Toxiproxy. */
  readonly address: string
  /** The address that it gives to clients. */
  readonly advertisedAddress: string
}

/** The settings with which KafkaJS connects. */
export interface KafkaJsSettings {
  /** The addresses of the brokers. */
  brokers: string[]
  /** The certificate of the CA, if the cluster has TLS. */
  ssl?: { ca: string[] }
  /** The login of the first user, if the cluster has users. */
  sasl?: { mechanism: 'plain'; username: string; password: string }
}

/**
 * A running cluster. It ends with `stop` or with this process, and does not keep this process alive. An action that it
 * refuses rejects with the reason.
 */
export interface Cluster {
  /** The addresses of the brokers, as KafkaJS takes them. */
  readonly brokers: string[]
  /** The same, as the value of `bootstrap.servers`. */
  readonly bootstrapServers: string
  /** The URL of the schema registry, unless it is turned off. */
  readonly schemaRegistryUrl: string | null
  /** The URL of the web console, unless it is turned off. */
  readonly console: string | null
  /** The settings with which librdkafka connects: the brokers and, as needed, the first user's login and the CA. */
  readonly clientSettings: Readonly<Record<string, string>>
  /** The same for KafkaJS. */
  readonly kafkaJsSettings: KafkaJsSettings
  /** The path of a file with the same for Java, as `--command-config` of Kafka's tools takes it. */
  readonly clientConfigFile: string
  /** The path of the PEM file with the certificate of the cluster's CA, if it has TLS. */
  readonly caFile: string | null
  /** All nodes in the order of their ids, whether they run or not. */
  readonly nodes: readonly Node[]
  /** Kills a node with SIGKILL. The ids start at 1. */
  kill(node: number): Promise<void>
  /** Freezes a node with SIGSTOP: its connections stay open, and get no answers. */
  freeze(node: number): Promise<void>
  /** Shuts a node down cleanly, and waits until it has ended. */
  shutdown(node: number): Promise<void>
  /** Starts a node that has ended or continues a frozen one, and waits until its replicas are in sync. */
  start(node: number): Promise<void>
  /**
   * Removes all records, groups, transactions, schemas and rules. All nodes then run, and `topics` are empty. Close all
   * clients first, because the topics get new ids.
   */
  reset(): Promise<void>
  /** Answers requests with an error. Both have Kafka's names, such as `Produce` and `NOT_ENOUGH_REPLICAS`. */
  fail(api: string, error: string, limits?: Limits): Promise<Rule>
  /** Delays the requests of an API, such as `Fetch`, by whole milliseconds. */
  delay(api: string, milliseconds: number, limits?: Limits): Promise<Rule>
  /** Carries out the requests of an API, such as `EndTxn`, and closes their connection in the place of the response. */
  loseResponse(api: string, limits?: Limits): Promise<Rule>
  /** Ends all nodes. It may be called again. */
  stop(): Promise<void>
}

/** Starts a cluster, and resolves once all topics have leaders. It rejects with the reason of a failure. */
export function start(options?: Options): Promise<Cluster>
