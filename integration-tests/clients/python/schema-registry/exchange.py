"""Writes or reads a record for each case of `clients/schemas/cases.json`, with Confluent's serializers.

Usage: exchange.py (produce | consume) BOOTSTRAP REGISTRY WRITER CASES DESCRIPTORS

The topic of a case is WRITER-NAME. `consume` prints an object with the value of each case, by its name.
"""

import json
import sys
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorSet

PATIENCE_SECONDS = 60

Case = dict[str, Any]


class Formats:
    """Turns the values of cases into bytes, and back."""

    def __init__(self, url: str, descriptors: Path) -> None:
        self.registry = SchemaRegistryClient({"url": url, "timeout": PATIENCE_SECONDS})
        self.messages = message_factory.GetMessages(FileDescriptorSet.FromString(descriptors.read_bytes()).file)

    def serialize(self, case: Case, context: SerializationContext) -> Any:
        settings = {"schema.id.serializer": header_schema_id_serializer} if case["has_id_in_header"] else {}
        if case["type"] == "PROTOBUF":
            message_type = self.messages[case["message"]]
            message = json_format.ParseDict(case["value"], message_type())
            return ProtobufSerializer(message_type, self.registry, settings)(message, context)
        schema = Schema(json.dumps(case["schema"]), case["type"], self.register_references(case))
        if case["type"] == "AVRO":
            return AvroSerializer(self.registry, schema, conf=settings)(case["value"], context)
        return JSONSerializer(schema, self.registry, conf=settings)(case["value"], context)

    def register_references(self, case: Case) -> list[SchemaReference]:
        references = []
        for name, content in case.get("references", {}).items():
            registered = self.registry.register_schema_full_response(name, Schema(json.dumps(content), case["type"]))
            references.append(SchemaReference(name, name, registered.version))
        return references

    def deserialize(self, case: Case, data: bytes, context: SerializationContext) -> Any:
        if case["type"] == "PROTOBUF":
            deserializer = ProtobufDeserializer(self.messages[case["message"]], schema_registry_client=self.registry)
            return json_format.MessageToDict(deserializer(data, context))
        if case["type"] == "AVRO":
            return AvroDeserializer(self.registry)(data, context)
        return JSONDeserializer(None, schema_registry_client=self.registry)(data, context)


def produce(bootstrap: str, formats: Formats, topics: dict[str, Case]) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    errors = []
    for topic, case in topics.items():
        context = SerializationContext(topic, MessageField.VALUE, [])
        value = formats.serialize(case, context)
        producer.produce(topic, value, headers=context.headers, on_delivery=lambda error, _: errors.append(error))
    producer.flush(PATIENCE_SECONDS)
    if errors != [None] * len(topics):
        sys.exit(f"not all records are acknowledged: {errors}")


def consume(bootstrap: str, formats: Formats, topics: dict[str, Case]) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "python", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in topics])
    values: dict[str, Any] = {}
    while len(values) < len(topics):
        record = consumer.poll(PATIENCE_SECONDS)
        if record is None:
            sys.exit(f"only these records have arrived: {values}")
        if record.error():
            raise KafkaException(record.error())
        case = topics[record.topic()]
        context = SerializationContext(record.topic(), MessageField.VALUE, record.headers())
        values[case["name"]] = formats.deserialize(case, record.value(), context)
    consumer.close()
    print(json.dumps(values))


def main() -> None:
    action, bootstrap, url, writer, cases, descriptors = sys.argv[1:]
    topics = {f"{writer}-{case['name']}": case for case in json.loads(Path(cases).read_bytes())}
    {"produce": produce, "consume": consume}[action](bootstrap, Formats(url, Path(descriptors)), topics)


if __name__ == "__main__":
    main()
