// Starts the image that the argument names with the Kafka module of Testcontainers, and prints the first committed record.
// The option --publish-all adds what the manual advises for Podman 4.3.
import { KafkaContainer } from "@testcontainers/kafka";
import { Kafka, logLevel } from "kafkajs";
import { Wait } from "testcontainers";

const [image, option] = process.argv.slice(2);
const planned = new KafkaContainer(image);
if (option === "--publish-all") {
  planned.withExposedPorts(8081, 9092, 9404, 9480).withWaitStrategy(Wait.forLogMessage("Kafka Server started"));
}

const container = await planned.start();
const kafka = new Kafka({ brokers: [`${container.getHost()}:${container.getMappedPort(9093)}`], logLevel: logLevel.NOTHING });

const producer = kafka.producer({ transactionalId: "shop" });
await producer.connect();

const aborted = await producer.transaction();
await aborted.send({ topic: "orders", messages: [{ value: "aborted" }] });
await aborted.abort();

const committed = await producer.transaction();
await committed.send({ topic: "orders", messages: [{ value: "committed" }] });
await committed.commit();
await producer.disconnect();

const consumer = kafka.consumer({ groupId: "billing", readUncommitted: false, maxWaitTimeInMs: 100 });
await consumer.subscribe({ topic: "orders", fromBeginning: true });
const first = await new Promise((resolve, reject) => {
  consumer.run({ eachMessage: async ({ message }) => resolve(message) }).catch(reject);
});
console.log(first.value.toString());

await consumer.disconnect();
await container.stop();
