import { deepEqual } from "node:assert/strict";
import { test } from "node:test";
import { bytes } from "./numbers";
import { bySection, readSettings, shownValue } from "./settings";
import { settingText, settingValue } from "./units";
import cases from "./units.cases.json";

type Case = [name: string, value: string, expected: string | null];

function converted(name: string, typed: string): string | null {
  try {
    return settingValue(name, typed);
  } catch {
    return null;
  }
}

test("settings take units", () => {
  for (const [name, typed, expected] of cases.typed as Case[]) deepEqual([name, typed, converted(name, typed)], [name, typed, expected]);
  deepEqual(readSettings("retention.ms = 7d\ncleanup.policy=compact"), { "retention.ms": "604800000", "cleanup.policy": "compact" });
});

test("a shown setting can be typed again", () => {
  for (const [name, value, expected] of cases.shown as Case[]) {
    deepEqual(settingText(name, value), expected);
    deepEqual(settingValue(name, expected ?? value), value);
  }
});

test("measured sizes are rounded", () => {
  deepEqual(Object.keys(cases.sizes).map(bytes), Object.values(cases.sizes));
});

test("special and odd values are readable", () => {
  const values = [["retention.bytes", "-1"], ["flush.ms", "9223372036854775807"], ["max.message.bytes", "1048588"], ["segment.jitter.ms", "0"]] as const;
  deepEqual(values.map(([name, value]) => shownValue(name, value)), ["unlimited", "unlimited", "1,048,588 B", "0"]);
});

test("settings are grouped, and retention comes first", () => {
  const names = ["segment.ms", "unheard.of", "delete.retention.ms", "local.retention.ms", "retention.bytes", "retention.ms"];
  const sections = bySection(names.map((name) => ({ name })));
  deepEqual(
    sections.map(([title, settings]) => `${title}: ${settings.map(({ name }) => name).join(" ")}`),
    ["Retention: retention.ms retention.bytes", "Tiers and backups: local.retention.ms", "Compaction: delete.retention.ms", "Storage: segment.ms", "Other: unheard.of"],
  );
});
