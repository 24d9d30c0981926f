// Copies a topic at least once, for the tests of `check`.
import { Kafka } from "kafkajs";

const kafka = new Kafka({ brokers: process.env.KLAMM_BOOTSTRAP.split(",") });
const [producer, consumer] = [kafka.producer(), kafka.consumer({ groupId: "copier", maxWaitTimeInMs: 100 })];
await Promise.all([producer.connect(), consumer.connect()]);
await consumer.subscribe({ topic: process.env.KLAMM_INPUT, fromBeginning: true });
await consumer.run({
  eachBatch: ({ batch }) =>
    producer.send({ topic: process.env.KLAMM_OUTPUT, messages: batch.messages.map(({ key, value }) => ({ key, value })) }),
});
