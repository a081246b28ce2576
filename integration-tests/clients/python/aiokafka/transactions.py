"""Copies records in transactions that contain the offsets of what was read."""

import sys

from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.errors import KafkaError

import events
from clients import connection, consumer, polled, print_received

# One transaction of this many is aborted.
ABORTED = 4


async def transactions(play):
    """Starts again with a new producer after each error that ends one."""
    copier = Copier(play)
    while True:
        try:
            await copier.copy()
            return
        except KafkaError as error:
            print("starting again:", repr(error), file=sys.stderr, flush=True)


class Copier:
    """Copies partition 0 of the topic."""

    def __init__(self, play):
        self._play = play
        self._input = TopicPartition(play.topic, 0)
        self._begun = 0

    async def copy(self):
        """Copies records from the committed offset on with a new producer, until all are committed."""
        async with (
            AIOKafkaProducer(**connection(self._play), transactional_id=self._play.group) as producer,
            consumer(self._play, group_id=self._play.group, enable_auto_commit=False) as reader,
        ):
            # An empty transaction waits for the end of a previous producer's transaction, which decides whether its
            # offsets are committed.
            async with producer.transaction():
                pass
            reader.assign([self._input])
            position = await reader.committed(self._input) or 0
            reader.seek(self._input, position)
            while position < self._play.number("records"):
                batch = await polled(reader, max_records=10)
                if batch:
                    position = await self._copy_batch(producer, reader, batch)

    async def _copy_batch(self, producer, reader, batch):
        """Copies a batch in a transaction, and returns the offset to continue at."""
        first, after = batch[0].offset, batch[-1].offset + 1
        await producer.begin_transaction()
        for record in batch:
            print_received(record)
            await producer.send(self._play.text("output"), record.value, partition=0)
        await producer.flush()
        await producer.send_offsets_to_transaction({self._input: after}, self._play.group)
        events.fact("sent", first)
        self._begun += 1
        if self._begun % ABORTED == 0:
            await producer.abort_transaction()
            events.fact("aborted", first)
            reader.seek(self._input, first)
            return first
        await producer.commit_transaction()
        events.committed(0, after)
        return after
