import { deepEqual } from "node:assert/strict";
import { test } from "node:test";
import { NOTHING, asked, placeOf, putAbove, readWish, take, wishQuery } from "./reading";
import type { Message } from "./types";

const record = (partition: number, offset: string): Message => ({
  partition,
  offset,
  timestamp: 0,
  timestampType: "CreateTime",
  key: null,
  value: null,
  headers: [],
  size: "0",
});

test("a question survives the address", () => {
  const text = "from=time%3A5&partition=0%2C+2-5&filter=key%3Aa&value=hex";
  const wish = readWish(new URLSearchParams(text));
  deepEqual(wishQuery(wish), { from: "time:5", partition: "0, 2-5", filter: "key:a", key: "", value: "hex" });
  deepEqual(asked(wish), { values: { ...wishQuery(wish), partition: [0, 2, 3, 4, 5] } });
});

test("an offset needs one partition", () => {
  const wish = readWish(new URLSearchParams("from=offset:7"));
  deepEqual("missing" in asked(wish), true);
  deepEqual("missing" in asked({ ...wish, partitions: "3" }), false);
  deepEqual("missing" in asked({ ...wish, partitions: "3", from: "offset:x" }), true);
});

test("progress counts all requests of a search", () => {
  const progress = { scanned: 100, matched: 1, through: 5 };
  const first = take(NOTHING, [{ record: record(0, "1") }, { progress }, { end: { cursor: "c", reached: false } }]);
  const second = take(first, [{ progress }, { problem: "a broken batch" }, { end: { cursor: null, reached: true } }], 100);
  deepEqual([second.progress?.scanned, second.records.length, second.problems], [200, 1, ["a broken batch"]]);
  deepEqual([second.cursor, second.isAtEnd], ["c", true]);
});

test("live records are shown once, the newest first", () => {
  const shown = [record(0, "2"), record(0, "1")];
  const all = putAbove(shown, [record(0, "2"), record(1, "2"), record(0, "3")], 3);
  deepEqual(all.map(placeOf), ["0/3", "1/2", "0/2"]);
});
