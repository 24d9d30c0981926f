// Calls every method of the npm package.
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { Kafka, logLevel } from "kafkajs";
import * as klamm from "klamm";

const client = (cluster, options) => new Kafka({ brokers: cluster.brokers, logLevel: logLevel.NOTHING, ...options });

test("records keep their bytes", async (t) => {
  const cluster = await klamm.clusterForTest(t, { nodes: 1, settings: { "num.partitions": 2 } });
  const topic = await cluster.createTopic("bytes", { replicationFactor: 1, settings: { "retention.ms": 600_000 } });
  assert.deepEqual(topic, { topic: "bytes", partitions: 2, replicationFactor: 1 });
  const first = { key: Buffer.from([255, 0]), value: null, headers: [{ name: "trace_id", value: Buffer.from("ä") }] };
  assert.deepEqual(await cluster.write("bytes", [{ ...first, partition: 0 }]), [{ partition: 0, offset: 0 }]);
  await cluster.write("bytes", ["", new Uint8Array()]);
  const [{ timestampMs, ...record }, ...empty] = await cluster.read("bytes", { count: 3 });
  assert.deepEqual(record, { ...first, partition: 0, offset: 0 });
  assert.ok(timestampMs > 0);
  assert.deepEqual(empty.map(({ value }) => value.length), [0, 0]);
});

test("natural arguments work or are refused", async (t) => {
  const cluster = await klamm.clusterForTest(t, { nodes: 1, settings: { KAFKA_LOG_RETENTION_HOURS: 1 } });
  await cluster.createTopic("natural", { settings: { "cleanup.policy": ["compact", "delete"] } });
  await cluster.write("natural", [{ key: new Uint16Array([0x4141]), headers: { id: ["7", "8"] } }]);
  const [{ key, headers }] = await cluster.read("natural");
  assert.deepEqual([String(key), ...headers.map(({ name, value }) => `${name}=${value}`)], ["AA", "id=7", "id=8"]);
  for (const record of [7, ["key", "value"], { value: ["a"] }, { value: { id: 7 } }, { headers: [{ id: "7" }] }]) {
    await assert.rejects(cluster.write("natural", [record]), TypeError);
  }
  await assert.rejects(cluster.createTopic("other", 3), TypeError);
  await cluster.emptyTopic("natural");
  assert.deepEqual(await cluster.read("natural"), []);
  await cluster.deleteTopic("natural");
  await assert.rejects(cluster.read("natural"), { code: "not-found" });
});

test("errors name their cause", async () => {
  await assert.rejects(klamm.Cluster.start({ settings: { "no.such.setting": 1 } }), { code: "not-started", message: /no.such.setting/ });
  await assert.rejects(klamm.Cluster.start({ binary: "./missing" }), { code: "not-started", message: /missing/ });
  const cluster = await klamm.Cluster.start({ nodes: 1 });
  await assert.rejects(cluster.kill(9), { name: "KlammError", code: "not-found" });
  await assert.rejects(cluster.read("missing", { count: 1, timeoutMs: 200 }), { code: "timeout" });
  await assert.rejects(cluster.createTopic("orders", { partitons: 2 }), { code: "invalid", message: /partitons/ });
  await assert.rejects(cluster.write("orders", [Buffer.alloc(64 << 20)]), { code: "invalid", message: /64 MiB/ });
  await cluster[Symbol.asyncDispose]();
  assert.ok(!existsSync(cluster.folder));
  await assert.rejects(cluster.status(), { code: "unreachable" });
});

test("nodes break and recover", async (t) => {
  const cluster = await klamm.clusterForTest(t);
  await cluster.createTopic("orders", { partitions: 2 });
  for (const [fault, undo, target, state] of [
    ["kill", "start", klamm.leader("orders", 1), "killed"],
    ["stop", "start", klamm.coordinator("billing"), "stopped"],
    ["pause", "resume", klamm.controller(), "paused"],
    ["cut", "reconnect", klamm.transactionCoordinator("billing-1"), "cut"],
    ["fill", "free", 2, "full"],
    ["slow", "speedUp", 3, "running"],
  ]) {
    const node = await cluster[fault](target);
    assert.equal((await cluster.find(node)).state, state);
    assert.equal((await cluster[undo](node)).state, "running");
    await cluster.heal();
  }
  await cluster.slow(1, { delayMs: 5 });
  assert.deepEqual(await cluster.slowNodes(), [{ node: 1, delayMs: 5 }]);
  assert.equal((await cluster.addNode()).node, 4);
  assert.equal((await cluster.status()).nodes.length, 4);
  const [first, second] = await cluster.events();
  assert.deepEqual((await cluster.events({ after: first.id }))[0], second);
});

test("KafkaJS logs in, repeats a write whose acknowledgement is lost, and rebalances", async (t) => {
  const cluster = await klamm.clusterForTest(t, { nodes: 1, tls: true, sasl: true });
  const { caFile, mechanism, username, password } = cluster.security;
  const kafka = client(cluster, { ssl: { ca: readFileSync(caFile) }, sasl: { mechanism, username, password } });
  const [producer, consumer] = [kafka.producer(), kafka.consumer({ groupId: "billing", maxWaitTimeInMs: 100, heartbeatInterval: 100 })];
  await cluster.createTopic("orders", { partitions: 1 });
  try {
    await producer.connect();
    const fault = await cluster.inject("lose-ack", { clientId: "kafkajs" });
    await producer.send({ topic: "orders", messages: [{ value: "first" }] });
    assert.equal((await cluster.waitForFault(fault)).fired, 1);
    assert.equal((await cluster.read("orders")).length, 2);

    await consumer.subscribe({ topic: "orders", fromBeginning: true });
    await consumer.run({ eachMessage: async () => {} });
    assert.equal(await cluster.waitForConsumers("billing"), 1);
    await cluster.waitForGroup("billing", { topics: ["orders"] });
    assert.equal(await cluster.rebalance("billing"), 1);
  } finally {
    await Promise.all([producer.disconnect(), consumer.disconnect()]);
  }
  assert.equal(await cluster.evict("billing"), 0);
  assert.deepEqual(await cluster.abortTransactions(), []);
  const unused = await cluster.inject("delay", { api: "OffsetCommit", delayMs: 100 });
  assert.deepEqual((await cluster.faults()).at(-1), unused);
  assert.deepEqual(await cluster.clearFaults(unused), [unused]);
});

test("check gives a verdict", async (t) => {
  const options = { input: "in", output: "out", seed: 1, faults: 1, only: ["kill-before-commit"], anyOrder: true, idleTimeoutMs: 60_000 };
  const strict = await klamm.check(["node", "copier.mjs"], { ...options, guarantee: "exactly-once", instances: 1 });
  assert.deepEqual([strict.passed, strict.findings[0]?.kind], [false, "repeated"], strict.text);

  const cluster = await klamm.clusterForTest(t);
  const report = await cluster.check(["node", "copier.mjs"], options);
  assert.ok(report.passed, report.text);
  await assert.rejects(cluster.check(["true"], { ...options, guarantee: "perfect" }), { message: /guarantee/ });
  const sink = { input: "rows", sink: "echo none", sinkTimeoutMs: 30_000, deadLetter: ["a", "b"] };
  await assert.rejects(cluster.check(["node", "copier.mjs"], sink), { message: /not an id.*started the program/s });
});
