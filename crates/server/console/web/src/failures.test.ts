import { deepEqual } from "node:assert/strict";
import { test } from "node:test";
import { NO_PAST, SPAN_MS, pauseAfter, remember } from "./failures";
import { tell } from "./timeline";
import type { DevNode, DevState, Entry } from "./types";

const state = (node: DevNode["state"], gapLongest: number): DevState => ({
  nodes: [{ id: 1, state: node, address: "" }],
  load: { running: true, written: 0, acknowledged: 0, lost: 0, duplicated: 0, reordered: 0, gapNow: 0, gapLongest, rate: 0 },
  actions: [],
});

test("the last minute is remembered", () => {
  let recent = remember(NO_PAST, state("running", 5), 0);
  recent = remember(recent, state("killed", 5), 1000);
  recent = remember(recent, state("killed", 60), 1200);
  recent = remember(recent, state("running", 60), 2000 + SPAN_MS);
  deepEqual(recent.nodes.get(1), [
    { from: 1000, state: "killed" },
    { from: 2000 + SPAN_MS, state: "running" },
  ]);
  deepEqual(recent.samples.length, 1);
  const [kill, start] = [{ at: 900, text: "" }, { at: 50_000, text: "" }];
  deepEqual(pauseAfter(kill, start, recent.longest), { ms: 60, isExact: true });
  deepEqual(pauseAfter(start, undefined, recent.longest), { ms: 60, isExact: false });
  deepEqual(remember(recent, state("running", 3), SPAN_MS * 3).longest, [{ at: SPAN_MS * 3, ms: 3 }]);
});

test("what happened to many partitions is told once", () => {
  const entry = (at_ms: number, topic: string, partition: number, leader: number): Entry => ({
    at_ms,
    text: `leader 2 → ${leader}`,
    happened: {
      what: "partition_changed",
      topic,
      partition,
      cause: "process_ended",
      before: { leader: 2 },
      after: { leader },
      possible_loss: false,
      without_leader_ms: null,
    },
  });
  const told = tell([entry(1, "a", 0, 3), entry(1, "a", 4, 3), entry(1, "b", 1, 3), entry(1, "b", 2, 1), entry(2, "a", 0, 2)]);
  const shown = told.map(({ at, tone, isLeadership, places }) => [at, tone, isLeadership, Object.fromEntries(places)]);
  deepEqual(shown, [
    [2, "warning", false, { a: [0] }],
    [1, "warning", true, { a: [0, 4], b: [1] }],
    [1, "warning", true, { b: [2] }],
  ]);
});
