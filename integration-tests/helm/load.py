"""A librdkafka producer with acks=all, and the check that its records are all there."""

import itertools
import threading
import time
from collections.abc import Mapping
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition  # type: ignore[import-not-found, unused-ignore]
from programs import Failure, check, wait_for

TOPIC = "orders"
PARTITIONS = 12
ROUNDS_PER_SECOND = 20
# As the manual recommends. By default, librdkafka waits a minute for the answer of a silent broker.
TIMEOUTS = {
    "socket.timeout.ms": 1500,
    "socket.connection.setup.timeout.ms": 2000,
    "topic.metadata.refresh.interval.ms": 500,
    "metadata.max.age.ms": 60000,
}


class Load:
    """Sends records to all partitions until it is stopped."""

    def __init__(self, settings: Mapping[str, str]) -> None:
        self._settings: dict[str, Any] = {**settings, "log_level": 0}
        self._producer = Producer(self._settings | TIMEOUTS | {"acks": "all", "enable.idempotence": True})
        # The value of each acknowledged record, by partition and offset.
        self._acknowledged: dict[tuple[int, int], bytes] = {}
        self._times: list[list[float]] = [[] for _ in range(PARTITIONS)]
        self._errors: list[str] = []
        self._is_stopped = False
        self._thread = threading.Thread(target=self._send, daemon=True)
        self._thread.start()

    def await_progress(self) -> None:
        """Waits until every partition has acknowledged another record."""
        now = time.monotonic()
        wait_for("records in all partitions", lambda: self._errors or all(it and it[-1] > now for it in self._times))
        check(not self._errors, f"the producer has failed: {self._errors[:3]}")

    def longest_pause(self, since: float) -> float:
        """The longest time in seconds for which a partition has acknowledged nothing."""
        self.await_progress()
        series = ([since, *(it for it in times if it > since)] for times in self._times)
        return max(later - earlier for times in series for earlier, later in itertools.pairwise(times))

    def brokers_from(self, address: str) -> dict[int, str]:
        """The addresses that a client learns at `address`. It must be able to ask the leader of each partition."""
        consumer = Consumer(self._settings | {"bootstrap.servers": address, "group.id": "billing"})
        brokers = consumer.list_topics(TOPIC, 60).brokers
        for number in range(PARTITIONS):
            check(consumer.get_watermark_offsets(TopicPartition(TOPIC, number), 60)[1] > 0, "a partition is empty")
        consumer.close()
        return {number: f"{it.host}:{it.port}" for number, it in brokers.items()}

    def verify(self) -> int:
        """Stops, and checks that each acknowledged record is at its offset, and only there. Returns their number."""
        self._is_stopped = True
        self._thread.join()
        check(self._producer.flush(60) == 0 and not self._errors, f"records were not acknowledged: {self._errors[:3]}")
        self._producer.close()
        consumer = Consumer(self._settings | {"group.id": "billing", "enable.auto.commit": False})
        partitions = [TopicPartition(TOPIC, number, OFFSET_BEGINNING) for number in range(PARTITIONS)]
        stored = sum(consumer.get_watermark_offsets(partition, 60)[1] for partition in partitions)
        check(
            stored == len(self._acknowledged),
            f"{len(self._acknowledged)} records were acknowledged, {stored} are stored",
        )
        consumer.assign(partitions)
        missing = dict(self._acknowledged)
        while missing:
            record: Any = consumer.poll(60)
            if record is None or record.error():
                raise Failure(f"{len(missing)} acknowledged records cannot be read: {record and record.error()}")
            place = (record.partition(), record.offset())
            check(missing.pop(place, None) == record.value(), f"another record than the acknowledged one is at {place}")
        consumer.close()
        return stored

    def _send(self) -> None:
        for number in itertools.count():
            if self._is_stopped:
                return
            for partition in range(PARTITIONS):
                self._producer.produce(TOPIC, f"{number:0200}".encode(), partition=partition, on_delivery=self._note)
            time.sleep(1 / ROUNDS_PER_SECOND)
            self._producer.poll(0)

    def _note(self, error: object, record: Any) -> None:
        place = (record.partition(), record.offset())
        if error or place in self._acknowledged:
            self._errors.append(f"{place}: {error or 'acknowledged twice'}")
        else:
            self._acknowledged[place] = record.value()
            self._times[record.partition()].append(time.monotonic())
