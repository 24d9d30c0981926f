// Times out on purpose, so that the test runner shows the cluster's events.
import { test } from "node:test";
import { clusterForTest } from "klamm";

test("a timeout", { timeout: 10_000 }, async (t) => {
  const cluster = await clusterForTest(t, { nodes: 1 });
  await cluster.kill(1);
  await cluster.read("missing", { count: 1, timeoutMs: 60_000 });
});
