// Only compiled: the package's types must accept correct calls and reject mistakes.
import { check, Cluster, clusterForTest, leader, withCluster } from "klamm";
import { test } from "node:test";

test("types", async (t) => {
  const cluster = await clusterForTest(t, { nodes: 1, settings: { "num.partitions": 2 } });
  await cluster.start(await cluster.kill(leader("orders")));
  await cluster.write("orders", ["first", { key: Buffer.from("a"), value: null }, { headers: { id: "7" } }]);
  const value: Buffer | null = (await cluster.read("orders", { count: 1, timeoutMs: 10 }))[0].value;
  await cluster.waitForFault(await cluster.inject("lose-ack", { times: 2 }));
  const bootstrap: string = await withCluster({}, (other) => other.bootstrap);
  await check(["node", "store.mjs"], { input: "a", sink: "cat ids", deadLetter: ["b"], instances: 3 });
  const passed: boolean = (await check(["node", "copier.mjs"], { input: "a", output: "b", id: "json:order.id" })).passed;
  await using disposed = await Cluster.start();

  // @ts-expect-error There is no such fault.
  await cluster.inject("lose-everything");
  // @ts-expect-error A topic is not a node.
  await cluster.kill("orders");
});
