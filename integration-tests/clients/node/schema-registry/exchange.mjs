// Writes or reads a record for each case of `clients/schemas/cases.json`, with Confluent's serializers.
//
// Usage: exchange.mjs (produce | consume) BOOTSTRAP REGISTRY WRITER CASES DESCRIPTORS
//
// The topic of a case is WRITER-NAME. `consume` prints an object with the value of each case, by its name.

import { readFileSync } from "node:fs";
import { createFileRegistry, fromBinary, fromJson, toJson } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
// The package's index would also load the clients of three clouds.
import { SchemaRegistryClient } from "@confluentinc/schemaregistry/dist/schemaregistry-client.js";
import { AvroDeserializer, AvroSerializer } from "@confluentinc/schemaregistry/dist/serde/avro.js";
import { JsonDeserializer, JsonSerializer } from "@confluentinc/schemaregistry/dist/serde/json.js";
import { ProtobufDeserializer, ProtobufSerializer } from "@confluentinc/schemaregistry/dist/serde/protobuf.js";
import { HeaderSchemaIdSerializer, SerdeType } from "@confluentinc/schemaregistry/dist/serde/serde.js";
import { Kafka, Partitioners, logLevel } from "kafkajs";

const DESERIALIZERS = { AVRO: AvroDeserializer, JSON: JsonDeserializer, PROTOBUF: ProtobufDeserializer };

const [action, bootstrap, url, writer, casesFile, descriptorsFile] = process.argv.slice(2);
const cases = JSON.parse(readFileSync(casesFile, "utf8"));
const topics = new Map(cases.map((sample) => [`${writer}-${sample.name}`, sample]));
const messages = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(descriptorsFile)));
const registry = new SchemaRegistryClient({ baseURLs: [url] });
const kafka = new Kafka({ brokers: bootstrap.split(","), logLevel: logLevel.NOTHING, connectionTimeout: 30_000 });

async function serialize(topic, sample, headers) {
  const settings = sample.has_id_in_header ? { schemaIdSerializer: HeaderSchemaIdSerializer } : {};
  if (sample.type === "PROTOBUF") {
    const ownSettings = { ...settings, autoRegisterSchemas: true, registry: messages };
    const message = fromJson(messages.getMessage(sample.message), sample.value);
    return new ProtobufSerializer(registry, SerdeType.VALUE, ownSettings).serialize(topic, message, headers);
  }
  // These serializers take no schema. They would guess one from the value.
  await register(`${topic}-value`, sample);
  const Serializer = sample.type === "AVRO" ? AvroSerializer : JsonSerializer;
  const serializer = new Serializer(registry, SerdeType.VALUE, { ...settings, useLatestVersion: true, validate: true });
  return serializer.serialize(topic, sample.value, headers);
}

async function register(subject, sample) {
  const schemaType = sample.type;
  const references = [];
  for (const [name, content] of Object.entries(sample.references ?? {})) {
    const { version } = await registry.registerFullResponse(name, { schemaType, schema: JSON.stringify(content) });
    references.push({ name, subject: name, version });
  }
  await registry.register(subject, { schemaType, schema: JSON.stringify(sample.schema), references });
}

async function deserialize(topic, sample, record) {
  const deserializer = new DESERIALIZERS[sample.type](registry, SerdeType.VALUE, { validate: true });
  const value = await deserializer.deserialize(topic, record.value, record.headers);
  if (sample.type !== "PROTOBUF") {
    return value;
  }
  // The message was decoded with the registry's descriptors. The local ones only print it.
  return toJson(messages.getMessage(value.$typeName), value);
}

async function produce() {
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  for (const [topic, sample] of topics) {
    const headers = {};
    const value = await serialize(topic, sample, headers);
    await producer.send({ topic, messages: [{ value, headers }] });
  }
  await producer.disconnect();
}

async function consume() {
  const consumer = kafka.consumer({ groupId: "javascript", maxWaitTimeInMs: 100 });
  await consumer.connect();
  await consumer.subscribe({ topics: [...topics.keys()], fromBeginning: true });
  const records = new Map();
  await new Promise((resolve, reject) => {
    const eachMessage = async ({ topic, message }) => {
      records.set(topic, message);
      if (records.size === topics.size) {
        resolve();
      }
    };
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
  const values = {};
  for (const [topic, sample] of topics) {
    values[sample.name] = await deserialize(topic, sample, records.get(topic));
  }
  console.log(JSON.stringify(values));
}

await { produce, consume }[action]();
