import { deepEqual } from "node:assert/strict";
import { test } from "node:test";
import { readCounters, totalRates } from "./metrics";
import { axisTop } from "./numbers";

const node = (at: number, bytes: number, topic: string, offset: number) =>
  readCounters(
    `klamm_broker_produced_bytes_total ${bytes}\nklamm_broker_fetched_bytes_total ${2 * bytes}\n` +
      `klamm_partition_high_watermark{topic="${topic}",partition="0"} ${offset}\n`,
    at,
  );

test("rates add up over nodes, and failures cause no spike", () => {
  const before = new Map([[1, node(0, 100, "a", 10)], [2, node(0, 500, "b", 900)]]);
  const steady = new Map([[1, node(2000, 300, "a", 20)], [2, node(1000, 600, "b", 901)]]);
  deepEqual(totalRates(before, steady), { bytesIn: 200, bytesOut: 400, recordsIn: 6 });
  // Node 1 took over a partition, node 2 restarted, and node 3 returned.
  const moved = new Map([[1, node(2000, 300, "b", 950)], [2, node(2000, 5, "c", 7)], [3, node(2000, 9000, "a", 20)]]);
  deepEqual(totalRates(before, moved), { bytesIn: 100, bytesOut: 200, recordsIn: 0 });
  deepEqual(totalRates(new Map(), steady), null);
});

test("an axis ends at a round number whose half is an integer", () => {
  deepEqual([0, 2, 3, 9, 11, 1000, 41_000].map(axisTop), [2, 2, 4, 10, 20, 1000, 60_000]);
});
