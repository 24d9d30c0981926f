import { deepEqual } from "node:assert/strict";
import { test } from "node:test";
import { fieldOf, readFields } from "./fields";
import type { Shown } from "./types";

const shown = (text: string, truncated = false): Shown => ({ text, truncated, format: "json", bytes: "0" });
const ORDER = '{"none": {}, "to": {"id": 1, "city": "Z\\u00fcrich"}, "id": 9007199254740993, "items": [[], {"sku": "a, b"}], "note": null}';

function columns(paths: string, value: Shown | null): (string | null | undefined)[] {
  const message = { key: shown('{"id":7}'), value, headers: [{ name: "trace.id", value: shown("abc") }] };
  return readFields(paths).map((path) => fieldOf(message, path));
}

test("fields are found by their paths, and numbers stay exact", () => {
  deepEqual(columns("value.id, key.id, header.trace.id, $.to.city, items[1].sku, note", shown(ORDER)), [
    "9007199254740993",
    "7",
    "abc",
    "Zürich",
    "a, b",
    "null",
  ]);
  deepEqual(columns(" items,, items ", shown(ORDER)), ['[[],{"sku":"a, b"}]']);
});

test("what is missing differs from what was cut off", () => {
  deepEqual(columns("city, items[2], items[0][0], none.a, id.a, header.trace", shown(ORDER)), Array(6).fill(undefined));
  deepEqual(columns("id", shown("plain text")), [undefined]);
  deepEqual(columns("id", null), [undefined]);
  deepEqual(columns("a, b, c", shown('{"a": 1, "b": 123', true)), ["1", null, null]);
});
