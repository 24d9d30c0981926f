import { deepEqual } from "node:assert/strict";
import { test } from "node:test";
import { duration, exactTime, inputTime, readInputTime, startOfDay } from "./time";

const AT = Date.UTC(2026, 10, 27, 18, 18, 3, 7);

test("times are shown in the chosen zone", () => {
  deepEqual(exactTime(AT, "utc"), "2026-11-27 18:18:03.007");
  const local = new Date(AT);
  deepEqual(exactTime(AT, "local").slice(11, 13), String(local.getHours()).padStart(2, "0"));
  deepEqual(exactTime(1e300, "utc"), "1e+300 ms");
});

test("a field for a time reads what it shows", () => {
  for (const zone of ["utc", "local"] as const) deepEqual(readInputTime(inputTime(AT, zone), zone), AT - 7);
  deepEqual(readInputTime("", "utc"), null);
  deepEqual(startOfDay(AT, 1, "utc"), Date.UTC(2026, 10, 26));
});

test("durations have fitting units", () => {
  deepEqual([44, 1234, 200_000, 7_500_000, 400_000_000].map(duration), ["44 ms", "1.2 s", "3 min 20 s", "2 h 5 min", "4 days"]);
});
