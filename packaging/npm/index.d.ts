/** The path of the binary, which also has Kafka's tools. */
export const binary: string

export interface Options {
  /** The number of nodes, from 1 to 9. The default is that of `data`, or 1. */
  nodes?: number
  /** Topics in the form of `dohle dev --topic`, such as `orders:3`. */
  topics?: readonly string[]
  /** Broker properties. */
  overrides?: Readonly<Record<string, string | number | boolean>>
  /** A folder that keeps the data. Without it, the data is deleted at the end. */
  data?: string
  /** Whether the logs of the nodes go to stderr. */
  verbose?: boolean
}

/** A running cluster. It ends with `stop` or with this process, and does not keep this process alive. */
export interface Cluster {
  /** The addresses of the brokers, as KafkaJS takes them. */
  readonly brokers: string[]
  /** The same, as the value of `bootstrap.servers`. */
  readonly bootstrapServers: string
  /** The URL of the schema registry, unless it is turned off. */
  readonly schemaRegistryUrl: string | null
  /** The URL of the web console, unless it is turned off. */
  readonly console: string | null
  /** Kills a node with SIGKILL. The ids start at 1. */
  kill(node: number): Promise<void>
  /** Freezes a node with SIGSTOP: its connections stay open, and get no answers. */
  freeze(node: number): Promise<void>
  /** Starts a killed node or continues a frozen one, and waits until its replicas are in sync. */
  start(node: number): Promise<void>
  /** Ends all nodes. It may be called again. */
  stop(): Promise<void>
}

/** Starts a cluster on free ports, and resolves once all topics have leaders. It rejects with the reason of a failure. */
export function start(options?: Options): Promise<Cluster>
