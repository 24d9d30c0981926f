import { deepEqual } from "node:assert/strict";
import { test } from "node:test";
import { command, csv, diff, indentJson, shellWord } from "./text";

test("JSON is indented, and its numbers stay", () => {
  const text = '{"id":9007199254740993,"amount":1.10,"empty":{},"none":[ ],"list":[1,"a, {b}: \\"c\\""],"deep":{"x":null}}';
  const expected = `{
  "id": 9007199254740993,
  "amount": 1.10,
  "empty": {},
  "none": [],
  "list": [
    1,
    "a, {b}: \\"c\\""
  ],
  "deep": {
    "x": null
  }
}`;
  deepEqual(indentJson(text), expected);
  deepEqual(indentJson(expected), expected);
});

test("JSON that was cut off is indented, too", () => {
  deepEqual(indentJson('{"a":[1,{"b":"long te'), '{\n  "a": [\n    1,\n    {\n      "b": "long te');
  deepEqual(indentJson('["a\\'), '[\n  "a\\');
  deepEqual(indentJson("]]]}"), "\n]\n]\n]\n}");
});

test("a shell reads each word as it stands", () => {
  deepEqual(shellWord("orders-1"), "orders-1");
  deepEqual(shellWord(""), "''");
  deepEqual(shellWord("$(rm -rf ~) `id`"), "'$(rm -rf ~) `id`'");
  deepEqual(shellWord("it's"), "'it'\\''s'");
  deepEqual(shellWord("a\u001b[2J\n'"), "$'a\\x1b[2J\\x0a\\''");
  deepEqual(command(["klamm", "consume"], "--help"), "klamm consume -- --help");
});

test("differences are found line by line", () => {
  const signs = { same: " ", added: "+", removed: "-" };
  const shown = (before: string, after: string): string[] => diff(before, after).map(({ kind, text }) => signs[kind] + text);
  deepEqual(shown("a\nb\nc\nd", "a\nc\nx\nd"), [" a", "-b", " c", "+x", " d"]);
  deepEqual(shown("a\na", "a"), [" a", "-a"]);
  deepEqual(shown("a", "a"), [" a"]);
});

test("a name stays text in a spreadsheet", () => {
  const rows = [{ name: "=1+1", lag: "-5" }, { name: 'a,"b"', lag: null }];
  deepEqual(csv([{ a: "x;y", b: 'x;=1;"@2', c: "x\n+1" }]), `a,b,c\r\n"x;y","x;'=1;""'@2","x\n'+1"\r\n`);
  deepEqual(csv(rows), `name,lag\r\n'=1+1,-5\r\n"a,""b""",\r\n`);
});
