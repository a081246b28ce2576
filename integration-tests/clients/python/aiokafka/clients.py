"""Producers and consumers that print events."""

import asyncio
import ssl
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition

import events

# How long each poll waits, in milliseconds.
POLL_MS = 100

# Kafka's names of errors that have a different name in the library.
KAFKA_NAMES = {"MESSAGE_SIZE_TOO_LARGE": "MESSAGE_TOO_LARGE"}


def error_name(error):
    """Kafka's name of an error, given as an exception or its class."""
    name = getattr(error, "message", None) or repr(error)
    return KAFKA_NAMES.get(name, name)


def connection(play):
    """Returns the settings that every client needs to reach the broker."""
    return {"bootstrap_servers": play.bootstrap, **_security(play)}


def _security(play):
    folder = play.parameters.get("tls")
    if folder is None:
        return {}
    context = ssl.create_default_context(cafile=f"{folder}/ca.pem")
    if login := play.login():
        user, password = login
        sasl = {"sasl_mechanism": "SCRAM-SHA-512", "sasl_plain_username": user, "sasl_plain_password": password}
        return {"security_protocol": "SASL_SSL", "ssl_context": context, **sasl}
    context.load_cert_chain(f"{folder}/user.pem", f"{folder}/user.key")
    return {"security_protocol": "SSL", "ssl_context": context}


class Sender:
    """Prints acknowledged records. `async with` starts and stops the producer. A failed send ends the program."""

    def __init__(self, play, unanswered=sys.maxsize, **settings):
        """Limits the number of unacknowledged records to `unanswered`."""
        self._producer = AIOKafkaProducer(**connection(play), **settings)
        self._topic = play.topic
        self._may_send = asyncio.Semaphore(unanswered)

    async def __aenter__(self):
        await self._producer.start()
        return self

    async def __aexit__(self, *_):
        # Waits until all records are acknowledged.
        await self._producer.stop()

    async def send(self, value, key=None, **more):
        """Sends a record. `more` may contain a partition and headers."""
        await self._may_send.acquire()
        future = await self._producer.send(self._topic, value, key, **more)
        future.add_done_callback(lambda future: self._answered(key, value, future))

    def _answered(self, key, value, future):
        self._may_send.release()
        error = future.exception()
        if error is not None:
            sys.exit(f"send: {error!r}")
        metadata = future.result()
        events.acked(metadata.partition, metadata.offset, key, value)


def consumer(play, *topics, **settings):
    """Creates a consumer; `async with` starts and stops it."""
    return AIOKafkaConsumer(*topics, **connection(play), **settings)


def print_received(record):
    """Prints a received record."""
    events.received(record.partition, record.offset, record.key, record.value)


async def polled(consumer, **limits):
    """Returns the records of one poll, which may be none."""
    batches = await consumer.getmany(timeout_ms=POLL_MS, **limits)
    return [record for batch in batches.values() for record in batch]


async def report(consumer, count):
    """Prints the next `count` records and returns them."""
    records = []
    while len(records) < count:
        for record in await polled(consumer, max_records=count - len(records)):
            print_received(record)
            records.append(record)
    return records


async def read_partition(play, count):
    """Reads the first `count` records of partition 0 without a group."""
    async with consumer(play, auto_offset_reset="earliest") as reader:
        reader.assign([TopicPartition(play.topic, 0)])
        records = []
        while len(records) < count:
            records.extend(await polled(reader))
        return records
