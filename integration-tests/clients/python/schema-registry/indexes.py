"""Writes or reads Protobuf records with Confluent's serializers, and prints a line for each.

Usage: indexes.py REGISTRY DESCRIPTORS JOB...

The job TOPIC,MESSAGE prints a record in hexadecimal, and TOPIC,MESSAGE,RECORD the name of the message that is read.
"""

import sys
from pathlib import Path
from typing import Any

from confluent_kafka.schema_registry import SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorSet


def carry_out(url: str, messages: dict[str, Any], job: str) -> str:
    topic, name, *record = job.split(",")
    outer, _, nested = name.rpartition(".")
    message_type = message_factory.GetMessageClass(messages[outer].DESCRIPTOR.nested_types_by_name[nested])
    registry = SchemaRegistryClient({"url": url, "timeout": 60})
    context = SerializationContext(topic, MessageField.VALUE)
    if not record:
        written: Any = ProtobufSerializer(message_type, registry)(message_type(order="7"), context)
        return str(written.hex())

    read: Any = ProtobufDeserializer(message_type, schema_registry_client=registry)(bytes.fromhex(record[0]), context)
    return str(read.DESCRIPTOR.full_name)


def main() -> None:
    url, descriptors, *jobs = sys.argv[1:]
    messages = message_factory.GetMessages(FileDescriptorSet.FromString(Path(descriptors).read_bytes()).file)
    for job in jobs:
        try:
            print(carry_out(url, messages, job))
        except SchemaRegistryError as error:
            print(f"error: {error}")


if __name__ == "__main__":
    main()
