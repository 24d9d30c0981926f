// Fails on purpose, so that the test runner shows the cluster's events.
import { test } from "node:test";
import { clusterForTest } from "klamm";

test("a failure", async (t) => {
  const cluster = await clusterForTest(t, { nodes: 1 });
  await cluster.kill(1);
  throw new Error("on purpose");
});
