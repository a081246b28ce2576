"""Writes and reads records with librdkafka, from outside the containers and through their published ports."""

import uuid

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from engine import PATIENCE_SECONDS, wait_for

TOPIC = "check"
# The nodes are often not up yet.
RETRY_SOON = {"reconnect.backoff.max.ms": 200, "log_level": 0}


class Records:
    """A topic, and the values that the cluster has acknowledged for it."""

    def __init__(self, servers: list[str]) -> None:
        """Waits for one broker for each address, and creates the topic with up to three replicas."""
        self.settings = {"bootstrap.servers": ",".join(servers), **RETRY_SOON}
        self.partitions = len(servers)
        self.acknowledged: list[bytes] = []

        admin = AdminClient(self.settings)
        wait_for("all brokers", lambda: len(admin.list_topics(timeout=PATIENCE_SECONDS).brokers) == len(servers))

        topic = NewTopic(TOPIC, self.partitions, min(len(servers), 3))
        admin.create_topics([topic])[TOPIC].result(PATIENCE_SECONDS)

    def write(self) -> None:
        """Adds ten records to each partition."""
        errors: list[object] = []
        producer = Producer({**self.settings, "enable.idempotence": True})
        for number in range(10 * self.partitions):
            value = uuid.uuid4().hex.encode()
            partition = number % self.partitions
            producer.produce(TOPIC, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
            self.acknowledged.append(value)

        assert producer.flush(PATIENCE_SECONDS) == 0, "records are not acknowledged"
        assert not any(errors), errors

    def check(self) -> None:
        """Checks that a new consumer group receives the acknowledged records."""
        group = {"group.id": uuid.uuid4().hex, "group.protocol": "consumer", "auto.offset.reset": "earliest"}
        consumer = Consumer({**self.settings, **group})
        consumer.subscribe([TOPIC])
        messages = consumer.consume(len(self.acknowledged), PATIENCE_SECONDS)
        consumer.close()

        for message in messages:
            if message.error():
                raise KafkaException(message.error())

        assert sorted(message.value() for message in messages) == sorted(self.acknowledged)
