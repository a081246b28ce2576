"""Copies records in transactions that contain the offsets of what was read."""

import contextlib
import os
import signal
import sys

from kafka import KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.errors import KafkaError, KafkaTimeoutError

import events
from clients import connection, consumer, polled, print_received

# One transaction of this many is aborted.
ABORTED = 4

# Time limit for a transaction in seconds. The library has none. When it loses the connection to the coordinator, it may
# forget a request, and then waits for its answer forever.
LIMIT = 2


def transactions(play):
    """Starts again with a new producer after each error that ends one."""
    signal.signal(signal.SIGALRM, _start_again)
    copier = Copier(play)
    while True:
        try:
            copier.copy()
            return
        except KafkaError as error:
            print("starting again:", repr(error), file=sys.stderr, flush=True)


def _start_again(*_):
    """Replaces this process by a new one, because a producer that waits cannot be closed."""
    print("starting again: the transaction takes too long", file=sys.stderr, flush=True)
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


class Copier:
    """Copies partition 0 of the topic."""

    def __init__(self, play):
        self._play = play
        self._input = TopicPartition(play.topic, 0)
        self._begun = 0

    def copy(self):
        """Copies records from the committed offset on with a new producer, until all are committed."""
        producer = KafkaProducer(
            **connection(self._play), transactional_id=self._play.group, max_block_ms=30_000
        )
        reader = consumer(self._play, group_id=self._play.group, enable_auto_commit=False)
        try:
            # Ends the transaction of a previous producer, which decides whether its offsets are committed.
            producer.init_transactions()
            position = reader.committed(self._input) or 0
            reader.assign([self._input])
            reader.seek(self._input, position)
            while position < self._play.number("records"):
                batch = polled(reader, max_records=10)
                if batch:
                    signal.alarm(LIMIT)
                    position = self._copy_batch(producer, reader, batch)
                    signal.alarm(0)
        finally:
            signal.alarm(0)
            reader.close()
            # Without a time limit, it would wait for the records of a failed transaction.
            with contextlib.suppress(KafkaTimeoutError):
                producer.close(timeout=0)

    def _copy_batch(self, producer, reader, batch):
        """Copies a batch in a transaction, and returns the offset to continue at."""
        first, after = batch[0].offset, batch[-1].offset + 1
        producer.begin_transaction()
        for record in batch:
            print_received(record)
            producer.send(self._play.text("output"), record.value, partition=0)
        producer.flush()
        offsets = {self._input: OffsetAndMetadata(after, "", -1)}
        producer.send_offsets_to_transaction(offsets, self._play.group)
        events.fact("sent", first)
        self._begun += 1
        if self._begun % ABORTED == 0:
            producer.abort_transaction()
            events.fact("aborted", first)
            reader.seek(self._input, first)
            return first
        producer.commit_transaction()
        events.committed(0, after)
        return after
