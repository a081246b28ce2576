# The scenarios that every client family plays. README.md describes the arguments and output of driver programs.
# `not_for` names the families that cannot play a scenario. `leaves_out` names those that cannot play all of it, with the
# missing parts. A reason in `not_for` begins with "skipped" if the client has the feature.
# A test fails if a driver leaves out more or less than is listed here.

- id: hello
  about: Sending a record creates the topic, and a consumer group reads the record.
  not_for:
    kafka-python: skipped, because its consumers occasionally hang on a busy machine, also with Apache Kafka (3.0.12)

- id: produce-callbacks
  about: Callbacks report partition and offset for records with and without keys, uncompressed and with every codec.
  leaves_out:
    platformatic-kafka:
      zstd: it requires Node.js 22.15

- id: produce-idempotent
  about: Records of an idempotent producer are acknowledged in order and without gaps.
  not_for:
    kafka-go: it has no idempotent producer

- id: in-flight
  about: With many small requests in flight, each record is in the log exactly once, in the order of sending.
  not_for:
    kafka-go: a writer has only one request per partition in flight
    kafkajs: sends that are not awaited may overtake each other
  leaves_out:
    sarama:
      idempotent: its idempotent producer has only one request in flight
    kafka-python-2:
      idempotent: its idempotent producer has only one request in flight
    platformatic-kafka:
      idempotent: it gives sends that are not awaited the same sequence numbers

- id: produce-through-kills
  about: >-
    The broker is killed repeatedly under load. Acknowledged records are in the log in order, and exactly once if the
    producer is idempotent. A consumer group continues after every restart and reads all of them.
  not_for:
    kafka-python: skipped, because its consumers occasionally hang on a busy machine, also with Apache Kafka (3.0.12)
    kafka-go: it has no idempotent producer
  leaves_out:
    librdkafka:
      order: without idempotence it may reorder records when it retries, with any broker
    confluent-kafka:
      order: it uses librdkafka, which may reorder records when it retries, with any broker

- id: produce-after-expiry
  about: >-
    A partition forgets an idempotent producer, which then sends to it and to another partition together, with a further
    record right after them. Each record is in the log exactly once, in order.
  not_for:
    kafka-go: it has no idempotent producer

- id: partitioning
  about: Records with keys are in the partitions given by the client's default partitioner.

- id: payloads
  about: Keys, values and headers are received exactly as they were sent; null and empty are distinct.
  leaves_out:
    kafka-python:
      "6": it does not support null as the value of a header
    kafka-python-2:
      "6": it does not support null as the value of a header
    kafkajs:
      "1": its headers are an object, so names must be unique
      "6": it fails to encode a header whose value is null
    platformatic-kafka:
      "1": its headers are a map, so names must be unique

- id: large-records
  about: A record of exactly the topic's size limit is accepted and delivered; one more byte is refused.

- id: consume-automatic
  about: With automatic commits, the next consumer of a group continues where the last one stopped.
  not_for:
    kafka-python: skipped, because its consumers occasionally hang on a busy machine, also with Apache Kafka (3.0.12)
    platformatic-kafka: it automatically commits records that were fetched but not yet processed

- id: consume-manual
  about: Uncommitted records are read again; commits are confirmed synchronously and by callback.
  not_for:
    kafka-python: skipped, because its consumers occasionally hang on a busy machine, also with Apache Kafka (3.0.12)
  leaves_out:
    confluent-kafka:
      metadata-as-given: its binding includes the terminating NUL in the text

- id: consume-own-offsets
  about: A consumer without a group seeks to offsets that it has stored itself, and queries the offsets of partitions.

- id: seek
  about: A consumer seeks to the beginning, to an offset, to the end and to a timestamp, and reads from there.

- id: pause
  about: A paused partition delivers no records until it is resumed, and then all of them.
  not_for:
    kafka-go: it cannot pause partitions, because a reader has only one and returns records on request
    platformatic-kafka: it can only pause a stream with all partitions of the member

- id: group-takeover
  about: >-
    Two members share a topic. One is killed and later another one leaves; each time, the remaining member takes over.
  not_for:
    kafka-python: skipped, because its consumers occasionally hang on a busy machine, also with Apache Kafka (3.0.12)

- id: group-cooperative
  about: >-
    With the cooperative assignor, members keep their partitions in a rebalance where possible, and the partitions of a
    member that leaves are reassigned immediately.
  not_for:
    kafka-python: skipped, because its consumers occasionally hang on a busy machine, also with Apache Kafka (3.0.12)
    kafka-python-2: its assignors revoke all partitions in each rebalance
    aiokafka: its assignors revoke all partitions in each rebalance
    kafka-go: its members give up all partitions in each rebalance
    kafkajs: its members give up all partitions in each rebalance
    platformatic-kafka: its members give up all partitions in each rebalance

- id: group-static-member
  about: A static member that is killed and restarted gets its partitions back without a rebalance.
  not_for:
    kafka-python: skipped, because its consumers occasionally hang on a busy machine, also with Apache Kafka (3.0.12)
    kafka-go: it does not support static members
    kafkajs: it does not support static members

- id: topics
  about: The admin client creates, describes and deletes topics.

- id: admin
  about: Changes by the admin client to topics, configurations, records and groups take effect.
  not_for:
    kafka-python: skipped, because its consumers occasionally hang on a busy machine, also with Apache Kafka (3.0.12)
  leaves_out:
    librdkafka:
      describe-log-dirs: the library does not support it
      delete-group-offset: the Rust binding does not support it
      deleted-group-offset: no offset was deleted
    confluent-kafka:
      describe-log-dirs: the library does not support it
      delete-group-offset: the Python binding does not support it
      deleted-group-offset: no offset was deleted
    kafka-python-2:
      describe-log-dirs: the library only supports version 0, which Kafka 4 has dropped
      alter-group-offset: the library does not support it
      altered-group-offset: no offset was altered
      delete-group-offset: the library does not support it
      deleted-group-offset: no offset was deleted
    aiokafka:
      describe-log-dirs: the library does not support it
      alter-group-offset: the library does not support it
      altered-group-offset: no offset was altered
      delete-group-offset: the library does not support it
      deleted-group-offset: no offset was deleted
      delete-group: the library does not support it
    kafka-go:
      delete-records: the library does not support it
      earliest: no records were deleted
      describe-log-dirs: the library does not support it
    kafkajs:
      describe-log-dirs: the library does not support it
      delete-group-offset: the library does not support it
      deleted-group-offset: no offset was deleted

- id: transactions
  about: >-
    A consumer copies records in transactions that contain its offsets, and aborts some of them, while client and brokers
    are killed. Readers of committed records find each copy exactly once.
  not_for:
    kafka-go: it has no transactional producer

- id: group-takeover-consumer-protocol
  about: The takeover with `group.protocol=consumer` (KIP-848), and with the session timeout as a setting of the group.
  not_for:
    java-2.8.2: it only supports classic groups
    kafka-python: it only supports classic groups
    kafka-python-2: it only supports classic groups
    aiokafka: it only supports classic groups
    sarama: it only supports classic groups
    kafka-go: it only supports classic groups
    kafkajs: it only supports classic groups

- id: group-cooperative-consumer-protocol
  about: With the consumer protocol, members keep their partitions in a rebalance where possible.
  not_for:
    java-2.8.2: it only supports classic groups
    kafka-python: it only supports classic groups
    kafka-python-2: it only supports classic groups
    aiokafka: it only supports classic groups
    sarama: it only supports classic groups
    kafka-go: it only supports classic groups
    kafkajs: it only supports classic groups

- id: group-static-member-consumer-protocol
  about: With the consumer protocol, a static member that is shut down and restarted gets its partitions back.
  not_for:
    java-2.8.2: it only supports classic groups
    kafka-python: it only supports classic groups
    kafka-python-2: it only supports classic groups
    aiokafka: it only supports classic groups
    sarama: it only supports classic groups
    kafka-go: it only supports classic groups
    kafkajs: it only supports classic groups
    franz-go: its static members leave without their instance id, which Apache Kafka refuses as well
    platformatic-kafka: its static members leave the group for good when they are closed

- id: group-migration-consumer-protocol
  about: A classic group becomes a consumer group and a classic one again while its first member keeps reading.
  not_for:
    java-2.8.2: it only supports classic groups
    kafka-python: it only supports classic groups
    kafka-python-2: it only supports classic groups
    aiokafka: it only supports classic groups
    sarama: it only supports classic groups
    kafka-go: it only supports classic groups
    kafkajs: it only supports classic groups
    platformatic-kafka: its classic subscription claims version 1 without the fields of it, so the conversion is refused

- id: produce-through-kills-consumer-protocol
  about: A member with the consumer protocol reads and commits all records while the broker is killed again and again.
  not_for:
    java-2.8.2: it only supports classic groups
    kafka-python: it only supports classic groups
    kafka-python-2: it only supports classic groups
    aiokafka: it only supports classic groups
    sarama: it only supports classic groups
    kafka-go: it only supports classic groups
    kafkajs: it only supports classic groups
  leaves_out:
    librdkafka:
      order: without idempotence it may reorder records when it retries, with any broker
    confluent-kafka:
      order: it uses librdkafka, which may reorder records when it retries, with any broker

- id: queue-through-kills
  about: >-
    Workers of a share group (KIP-932) receive every record while they and the brokers are killed. No record comes again
    once its acknowledgement is confirmed, and records that are rejected or released too often become dead letters.
  not_for:
    librdkafka: the Rust binding has no share consumer
    java-2.8.2: it has no share consumer
    java-3.9.1: it has no share consumer
    kafka-python: it has no share consumer
    kafka-python-2: it has no share consumer
    aiokafka: it has no share consumer
    sarama: it has no share consumer
    kafka-go: it has no share consumer
    kafkajs: it has no share consumer
    platformatic-kafka: it has no share consumer
