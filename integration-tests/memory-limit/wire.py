"""Requests and connections, without a client library, so that thousands of clients fit into one process."""

import gzip
import socket
import ssl
import struct
import time

MIB = 1 << 20
PLAIN_PORT, TLS_PORT, CONTROLLER_PORT, BROKERS_PORT = 29090, 29190, 29290, 29390
PRODUCE, FETCH, METADATA, OFFSET_COMMIT, FIND_COORDINATOR, JOIN_GROUP, SYNC_GROUP = 0, 1, 3, 8, 10, 11, 14
CREATE_TOPICS, INIT_PRODUCER_ID, INCREMENTAL_ALTER_CONFIGS, SHARE_GROUP_HEARTBEAT, SHARE_FETCH = 19, 22, 44, 76, 78
DESCRIBE_CONFIGS, CONSUMER_GROUP_HEARTBEAT = 32, 68
# The nodes have a self-signed certificate.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE
CRC_TABLE = list(range(256))
for _ in range(8):
    CRC_TABLE = [(entry >> 1) ^ (0x82F63B78 if entry & 1 else 0) for entry in CRC_TABLE]


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 255] ^ (crc >> 8)
    return crc ^ 0xFFFFFFFF


def varint(number: int) -> bytes:
    return unsigned_varint(number << 1)


def unsigned_varint(number: int) -> bytes:
    rest, encoded = number, b""
    while rest > 127:
        rest, encoded = rest >> 7, encoded + bytes([rest & 127 | 128])
    return encoded + bytes([rest])


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


def compact(value: str) -> bytes:
    return unsigned_varint(len(value) + 1) + value.encode()


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def request(api_key: int, version: int, body: bytes) -> bytes:
    return sized(struct.pack(">hhih", api_key, version, 1, -1) + body)


def batch(value_bytes: int, records: int = 1, compressed: bool = False, producer_id: int = -1) -> bytes:
    """A batch. If it has a producer id, it is the first of that producer."""
    payload, now, first = b"", int(time.time() * 1000), min(producer_id, 0)
    for offset in range(records):
        record = b"\0\0" + varint(offset) + varint(4) + b"%04d" % offset + varint(value_bytes) + bytes(value_bytes + 1)
        payload += varint(len(record)) + record
    checked = struct.pack(">hiqqqhii", compressed, records - 1, now, now, producer_id, first, first, records)
    checked += gzip.compress(payload) if compressed else payload
    return struct.pack(">qiibI", 0, len(checked) + 9, 0, 2, crc32c(checked)) + checked


def produce(topic: str, records: bytes, partitions: int = 1) -> bytes:
    """A request with acks=all and the same batch for each of the first partitions."""
    head = struct.pack(">hhii", -1, -1, 60_000, 1) + text(topic) + struct.pack(">i", partitions)
    return request(PRODUCE, 7, head + b"".join(struct.pack(">i", it) + sized(records) for it in range(partitions)))


def fetch(topic: str, partitions: int) -> bytes:
    """A request for up to 50 MiB from the start of the partitions."""
    body = struct.pack(">iiiibi", -1, 500, 1, 50 * MIB, 0, 1) + text(topic) + struct.pack(">i", partitions)
    return request(FETCH, 4, body + b"".join(struct.pack(">iqi", index, 0, 50 * MIB) for index in range(partitions)))


class Client:
    """A connection to a node. Its calls time out as `socket.setdefaulttimeout` says."""

    def __init__(self, node: int = 1, tls: bool = False) -> None:
        plain = socket.create_connection(("127.0.0.1", (TLS_PORT if tls else PLAIN_PORT) + node))
        self.socket = TLS.wrap_socket(plain) if tls else plain
        self.reader = self.socket.makefile("rb")

    def receive(self, pause_s: float = 0) -> bytes:
        """Reads a response, with a pause after each 64 KiB. Returns the start of its body."""
        left, start = int.from_bytes(self.read(4), "big"), b""
        while left:
            part = self.read(min(left, 65536))
            left, start = left - len(part), start or part
            time.sleep(pause_s)
        return start[4:]

    def read(self, count: int) -> bytes:
        data = self.reader.read(count)
        if len(data) < count:
            raise ConnectionError("disconnected")
        return data

    def call(self, frame: bytes) -> bytes:
        self.socket.sendall(frame)
        return self.receive()

    def produce(self, frame: bytes, in_flight: int = 1) -> None:
        for _ in range(in_flight):
            self.socket.sendall(frame)
        for _ in range(in_flight):
            check(self.receive()[-30:])

    def close(self) -> None:
        self.reader.close()
        self.socket.close()


def check(from_error_code: bytes) -> None:
    if error_code := int.from_bytes(from_error_code[:2], "big"):
        raise OSError(f"error code {error_code}")
