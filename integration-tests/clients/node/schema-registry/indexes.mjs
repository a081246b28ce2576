// Does what `python/schema-registry/indexes.py` does, with Confluent's serializers for JavaScript.

import { readFileSync } from "node:fs";
import { createFileRegistry, fromBinary, fromJson } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import { SchemaRegistryClient } from "@confluentinc/schemaregistry/dist/schemaregistry-client.js";
import { ProtobufDeserializer, ProtobufSerializer } from "@confluentinc/schemaregistry/dist/serde/protobuf.js";
import { SerdeType } from "@confluentinc/schemaregistry/dist/serde/serde.js";

const [url, descriptorsFile, ...jobs] = process.argv.slice(2);
const messages = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(descriptorsFile)));

async function carryOut([topic, name, record]) {
  const registry = new SchemaRegistryClient({ baseURLs: [url] });
  if (record === undefined) {
    const writer = new ProtobufSerializer(registry, SerdeType.VALUE, { autoRegisterSchemas: true, registry: messages });
    const written = await writer.serialize(topic, fromJson(messages.getMessage(name), { order: "7" }));
    return written.toString("hex");
  }
  const reader = new ProtobufDeserializer(registry, SerdeType.VALUE, {});
  const read = await reader.deserialize(topic, Buffer.from(record, "hex"));
  return read.$typeName;
}

for (const job of jobs) {
  console.log(await carryOut(job.split(",")).catch((error) => `error: ${error.message}`));
}
