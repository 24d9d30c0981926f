// Testcontainers for Node starts the image in both of its modes, which it chooses by the image's tag.
import assert from "node:assert/strict";
import { test } from "node:test";
import { KafkaContainer } from "@testcontainers/kafka";
import kafkajs from "kafkajs";

for (const [mode, image] of [["KRaft", process.env.IMAGE], ["ZooKeeper", process.env.ZOOKEEPER_IMAGE]]) {
  test(mode, async () => {
    const container = await new KafkaContainer(image).withStartupTimeout(60_000).start();
    const brokers = [`${container.getHost()}:${container.getMappedPort(9093)}`];
    const kafka = new kafkajs.Kafka({ brokers, logLevel: kafkajs.logLevel.NOTHING });
    const producer = kafka.producer();
    const consumer = kafka.consumer({ groupId: "readers", maxWaitTimeInMs: 100 });
    try {
      await producer.connect();
      await producer.send({ topic: "orders", messages: [{ value: "hello" }] });
      await consumer.subscribe({ topic: "orders", fromBeginning: true });
      const { message } = await new Promise((resolve, reject) => consumer.run({ eachMessage: resolve }).catch(reject));
      assert.equal(message.value.toString(), "hello");
    } finally {
      await producer.disconnect();
      await consumer.disconnect();
      await container.stop();
    }
  });
}
