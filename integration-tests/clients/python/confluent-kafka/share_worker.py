"""A member of a share group that runs until standard input ends."""

import time

from confluent_kafka import AcknowledgeType, KafkaException, Message, ShareConsumer

import events
from arguments import Play, told_to_end
from clients import PASSING, POLL, connection, print_received

# All other records are accepted.
TYPES: dict[bytes, AcknowledgeType] = {b"reject": AcknowledgeType.REJECT, b"release": AcknowledgeType.RELEASE}


def work(play: Play) -> None:
    """Prints received records, and those whose acknowledgement was confirmed."""
    told = told_to_end()
    settings = {
        "group.id": play.group,
        "share.acknowledgement.mode": "explicit",
        "topic.metadata.refresh.interval.ms": 1000,
        "reconnect.backoff.max.ms": 200,
        "log_level": 0,
    }
    with ShareConsumer({**connection(play), **settings}) as consumer:
        consumer.subscribe([play.topic])
        while not told.is_set():
            messages = _polled(consumer)
            for message in messages:
                print_received(message)
            if messages and play.text("holds") == "true":
                told.wait()
            if messages:
                accepted = sum(_type(message) == AcknowledgeType.ACCEPT for message in messages)
                time.sleep(accepted * int(play.text("work_ms")) / 1000)
                _acknowledge(consumer, messages)


def _polled(consumer: ShareConsumer) -> list[Message]:
    try:
        messages = list(consumer.poll(POLL))
    except KafkaException as error:
        if error.args[0].code() not in PASSING:
            raise
        return []
    for message in messages:
        if message.error() is not None:
            raise KafkaException(message.error())
    return messages


def _type(message: Message) -> AcknowledgeType:
    if message.value() == b"twice" and message.delivery_count() <= 2:
        return AcknowledgeType.RELEASE
    return TYPES.get(message.value(), AcknowledgeType.ACCEPT)


def _acknowledge(consumer: ShareConsumer, messages: list[Message]) -> None:
    for message in messages:
        consumer.acknowledge(message, _type(message))
    confirmed = {entry.partition for entry, error in consumer.commit_sync().items() if error is None}
    for message in messages:
        if message.partition() in confirmed and _type(message) != AcknowledgeType.RELEASE:
            events.committed(message.partition(), message.offset())
