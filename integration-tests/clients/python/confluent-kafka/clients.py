"""Producers and consumers that print events."""

import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition

import events

# How long each poll waits, in seconds.
POLL = 0.1

# librdkafka recovers from these errors by itself.
PASSING = (
    KafkaError._ALL_BROKERS_DOWN,
    KafkaError._TRANSPORT,
    KafkaError._RESOLVE,
    KafkaError.UNKNOWN_TOPIC_OR_PART,
    # Only reported if requested.
    KafkaError._PARTITION_EOF,
)

# Kafka's names of errors that have a different name in librdkafka.
KAFKA_NAMES = {"MSG_SIZE_TOO_LARGE": "MESSAGE_TOO_LARGE"}


def error_name(error):
    """Kafka's name of a `KafkaError`, or of the one in a `KafkaException`."""
    if isinstance(error, KafkaException):
        error = error.args[0]
    return KAFKA_NAMES.get(error.name(), error.name())


def connection(play):
    """Returns the settings that every client needs to reach the broker."""
    return {"bootstrap.servers": play.bootstrap, **_security(play)}


def _security(play):
    folder = play.parameters.get("tls")
    if folder is None:
        return {}
    trusted = {"ssl.ca.location": f"{folder}/ca.pem"}
    if login := play.login():
        user, password = login
        sasl = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": password}
        return {"security.protocol": "SASL_SSL", **trusted, **sasl}
    own = {"ssl.certificate.location": f"{folder}/user.pem", "ssl.key.location": f"{folder}/user.key"}
    return {"security.protocol": "SSL", **trusted, **own}


class Sender:
    """A producer that prints acknowledged records. A failed send ends the program."""

    def __init__(self, play, settings):
        self._producer = Producer({**connection(play), **settings})
        self._topic = play.topic

    def send(self, value, key=None, unanswered=sys.maxsize, **more):
        """Sends a record, and waits while too many are unacknowledged. `more` may contain a partition and headers."""
        self._producer.produce(self._topic, value, key, on_delivery=_delivered, **more)
        self._producer.poll(0)
        while len(self._producer) > unanswered:
            self._producer.poll(POLL)

    def finish(self):
        """Waits until all records are acknowledged."""
        if self._producer.flush(120) > 0:
            sys.exit("flush: not all sends are answered")


def _delivered(error, message):
    # poll and flush pass this exception on to their caller.
    if error is not None:
        raise KafkaException(error)
    events.acked(message.partition(), message.offset(), message.key(), message.value())


def consumer(play, settings):
    """Creates a consumer in the scenario's group."""
    # In some scenarios the broker is unavailable on purpose.
    quiet = {"log_level": 0}
    return Consumer({**connection(play), "group.id": play.group, **quiet, **settings})


def loner(play, settings=None):
    """Creates a consumer for manual assignment. The library requires a group, but it neither joins nor commits."""
    # A new assignment has to wait for the fetches of the previous one.
    return consumer(play, {"enable.auto.commit": False, "fetch.wait.max.ms": 50, **(settings or {})})


def print_received(message):
    """Prints a received record."""
    events.received(message.partition(), message.offset(), message.key(), message.value())


def polled(consumer):
    """Returns the record of one poll, or `None`."""
    message = consumer.poll(POLL)
    if message is None:
        return None
    if message.error() is None:
        return message
    if message.error().code() not in PASSING:
        raise KafkaException(message.error())
    return None


def report(consumer, count):
    """Prints the next `count` records and returns them."""
    messages = []
    while len(messages) < count:
        message = polled(consumer)
        if message is not None:
            print_received(message)
            messages.append(message)
    return messages


def read_partition(play, count):
    """Reads the first `count` records of partition 0 without a group."""
    reader = loner(play)
    reader.assign([TopicPartition(play.topic, 0, OFFSET_BEGINNING)])
    messages = []
    while len(messages) < count:
        message = polled(reader)
        if message is not None:
            messages.append(message)
    reader.close()
    return messages
