# A single Dohle node, broker and controller, in YAML: the same settings as `server.properties`.
#
#   dohle storage format --standalone --cluster-id "$(dohle storage random-uuid)" --config config/server.yaml
#   dohle server --config config/server.yaml
#
# Names are flat (`node.id: 1`) or nested; lists are sequences or separated by commas.

process.roles: [broker, controller]
node.id: 1

# The address of the controller, which is this node. Tools (--bootstrap-controller) and other brokers connect to it.
controller:
  quorum.bootstrap.servers: localhost:9093
  listener.names: CONTROLLER

# NAME://host:port. Only this machine reaches `localhost`. An empty host, as in PLAINTEXT://:9092, means all interfaces.
listeners:
  - PLAINTEXT://localhost:9092
  - CONTROLLER://localhost:9093

# The addresses that clients connect to. Replace `localhost` with a name that they can resolve, especially if the node
# runs in a container or behind NAT. Without this setting, clients receive the local address of their connection.
advertised.listeners:
  - PLAINTEXT://localhost:9092
  - CONTROLLER://localhost:9093

inter.broker.listener.name: PLAINTEXT
listener.security.protocol.map: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT

# A node has one worker for each core. This setting limits their number.
#num.io.threads: 8

# Size in bytes of the largest request.
socket:
  request.max.bytes: 104857600

# For topics that are created without a number of partitions.
num.partitions: 1

# Kafka's defaults for its internal topics are three replicas, two of them in sync. On a single node, consumer groups,
# share groups and transactions would never start with them.
offsets.topic.replication.factor: 1
transaction.state.log:
  replication.factor: 1
  min.isr: 1
share.coordinator.state.topic:
  replication.factor: 1
  min.isr: 1

log:
  # Directories. Relative paths start from the working directory of the process.
  dirs: ./data

  # Maximum age of records. To limit their size as well, set log.retention.bytes.
  retention.hours: 168

  # Size at which a new segment starts. Only whole segments are deleted.
  segment.bytes: 1073741824

  # How often to check for segments that can be deleted.
  retention.check.interval.ms: 300000

# The web console, for browsers on this machine. docs/console.md explains how to open it to others.
#console.listener: 127.0.0.1:9480

# The schema registry, for applications on this machine. docs/schema-registry.md explains its logins.
#registry.listener: 127.0.0.1:8081
