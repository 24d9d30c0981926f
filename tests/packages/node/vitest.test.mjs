// Fails on purpose, so that Vitest shows the cluster's events.
import { clusterForTest } from "klamm";
import { expect, test } from "vitest";

test("a failure", { timeout: 60_000 }, async (context) => {
  const cluster = await clusterForTest(context, { nodes: 1 });
  expect((await cluster.kill(1)).state).toBe("running");
});
