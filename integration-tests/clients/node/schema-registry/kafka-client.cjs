// Stands in for `@confluentinc/kafka-javascript` in Confluent's tests, which carry their records with it. That package
// downloads its native code from GitHub when it is installed. Its interface is nearly that of KafkaJS.

const { randomUUID } = require("node:crypto");
const kafkajs = require("kafkajs");

class Kafka {
  // The tests would use port 9092.
  #kafka = new kafkajs.Kafka({
    brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(","),
    logLevel: kafkajs.logLevel.NOTHING,
    connectionTimeout: 30_000,
    retry: { initialRetryTime: 50, retries: 10 },
  });

  producer() {
    return this.#kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner });
  }

  consumer({ kafkaJS: { fromBeginning } }) {
    // The members of a group of KafkaJS cannot have different topics.
    const consumer = this.#kafka.consumer({ groupId: randomUUID(), maxWaitTimeInMs: 100 });
    return { ...consumer, subscribe: (subscription) => consumer.subscribe({ ...subscription, fromBeginning }) };
  }
}

exports.KafkaJS = { ...kafkajs, Kafka };
