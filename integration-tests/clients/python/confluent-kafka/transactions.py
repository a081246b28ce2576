"""Copies records in transactions that contain the offsets of what was read."""

import sys

from confluent_kafka import KafkaException, Producer, TopicPartition

import events
from clients import connection, loner, polled, print_received
from waiting import PATIENCE

# The largest number of records in a transaction.
BATCH = 10

# One transaction of this many is aborted.
ABORTED = 4

# By default, librdkafka forgets all brokers when the last one is lost. A transactional producer then waits forever for
# a connection to one of those.
RECOVERY = {"metadata.recovery.strategy": "none", "reconnect.backoff.max.ms": 200}


def transactions(play):
    """Starts again with a new producer after each error that ends one."""
    copier = Copier(play)
    while True:
        try:
            copier.copy()
            return
        except KafkaException as error:
            print("starting again:", error, file=sys.stderr, flush=True)


class Copier:
    """Copies partition 0 of the topic."""

    def __init__(self, play):
        self._play = play
        self._begun = 0

    def copy(self):
        """Copies records from the committed offset on with a new producer, until all are committed."""
        settings = {"transactional.id": self._play.group, "log_level": 0, **RECOVERY}
        producer = Producer({**connection(self._play), **settings})
        # Ends the transaction of a previous producer, which decides whether its offsets are committed.
        producer.init_transactions(PATIENCE)
        reader = loner(self._play, RECOVERY)
        try:
            [committed] = reader.committed([TopicPartition(self._play.topic, 0)], PATIENCE)
            if committed.error is not None:
                raise KafkaException(committed.error)
            # A negative offset stands for none.
            position = max(committed.offset, 0)
            reader.assign([TopicPartition(self._play.topic, 0, position)])
            while position < self._play.number("records"):
                batch = _read(reader)
                if batch:
                    position = self._copy_batch(producer, reader, batch)
        finally:
            reader.close()

    def _copy_batch(self, producer, reader, batch):
        """Copies a batch in a transaction, and returns the offset to continue at."""
        first, after = batch[0].offset(), batch[-1].offset() + 1
        producer.begin_transaction()
        for message in batch:
            producer.produce(self._play.text("output"), message.value(), partition=0)
        producer.flush(PATIENCE)
        offsets = [TopicPartition(self._play.topic, 0, after)]
        producer.send_offsets_to_transaction(offsets, reader.consumer_group_metadata(), PATIENCE)
        events.fact("sent", first)
        self._begun += 1
        if self._begun % ABORTED == 0:
            producer.abort_transaction(PATIENCE)
            events.fact("aborted", first)
            reader.assign([TopicPartition(self._play.topic, 0, first)])
            return first
        producer.commit_transaction(PATIENCE)
        events.committed(0, after)
        return after


def _read(reader):
    """Reads the records that are there, up to a full batch."""
    batch = []
    while len(batch) < BATCH:
        message = polled(reader)
        if message is None:
            break
        print_received(message)
        batch.append(message)
    return batch
