"""Producers and consumers that print events."""

import os
import sys
import threading

from kafka import KafkaConsumer, KafkaProducer, TopicPartition

import events

# How long each poll waits, in milliseconds.
POLL_MS = 100

# Kafka's names of errors that have a different name in the library.
KAFKA_NAMES = {"MESSAGE_SIZE_TOO_LARGE": "MESSAGE_TOO_LARGE"}


def error_name(error):
    """Kafka's name of an error."""
    name = getattr(error, "message", None) or type(error).__name__
    return KAFKA_NAMES.get(name, name)


def connection(play):
    """Returns the settings that every client needs to reach the broker."""
    return {"bootstrap_servers": play.bootstrap, **_security(play)}


def _security(play):
    folder = play.parameters.get("tls")
    if folder is None:
        return {}
    trusted = {"ssl_cafile": f"{folder}/ca.pem"}
    if login := play.login():
        user, password = login
        sasl = {"sasl_mechanism": "SCRAM-SHA-512", "sasl_plain_username": user, "sasl_plain_password": password}
        return {"security_protocol": "SASL_SSL", **trusted, **sasl}
    own = {"ssl_certfile": f"{folder}/user.pem", "ssl_keyfile": f"{folder}/user.key"}
    return {"security_protocol": "SSL", **trusted, **own}


class Sender:
    """A producer that prints acknowledged records. A failed send ends the program."""

    def __init__(self, play, **settings):
        self._producer = KafkaProducer(**connection(play), **settings)
        self._topic = play.topic
        self._unanswered = 0
        self._answered = threading.Condition()

    def send(self, value, key=None, unanswered=sys.maxsize, **more):
        """Sends a record, and waits while too many are unacknowledged. `more` may contain a partition and headers."""
        with self._answered:
            self._answered.wait_for(lambda: self._unanswered < unanswered)
            self._unanswered += 1
        future = self._producer.send(self._topic, value, key, **more)
        future.add_callback(self._acked, key, value)
        future.add_errback(_failed)

    def _acked(self, key, value, metadata):
        events.acked(metadata.partition, metadata.offset, key, value)
        with self._answered:
            self._unanswered -= 1
            self._answered.notify()

    def finish(self):
        """Waits until all records are acknowledged."""
        self._producer.flush()
        with self._answered:
            self._answered.wait_for(lambda: self._unanswered == 0)
        self._producer.close()


def _failed(error):
    # Callbacks run in a thread of the library, which ignores exceptions.
    print(f"send: {error!r}", file=sys.stderr, flush=True)
    os._exit(1)


def consumer(play, **settings):
    """Creates a consumer."""
    return KafkaConsumer(**connection(play), **settings)


def print_received(record):
    """Prints a received record."""
    events.received(record.partition, record.offset, record.key, record.value)


def polled(consumer, **limits):
    """Returns the records of one poll, which may be none."""
    batches = consumer.poll(timeout_ms=POLL_MS, **limits)
    return [record for batch in batches.values() for record in batch]


def report(consumer, count):
    """Prints the next `count` records and returns them."""
    records = []
    while len(records) < count:
        for record in polled(consumer, max_records=count - len(records)):
            print_received(record)
            records.append(record)
    return records


def read_partition(play, count):
    """Reads the first `count` records of partition 0 without a group."""
    reader = consumer(play, auto_offset_reset="earliest")
    reader.assign([TopicPartition(play.topic, 0)])
    records = []
    while len(records) < count:
        records.extend(polled(reader))
    reader.close()
    return records
