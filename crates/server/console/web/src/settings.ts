// Settings as people type and read them.

import { compareNames, count } from "./numbers";
import { AMOUNT_MAX, settingText, settingValue, unitOf, unlimitedOf } from "./units";

/** Reads lines such as `retention.ms=7d`. */
export function readSettings(text: string): Record<string, string> {
  const lines = text.split("\n").map((line) => line.trim());
  const pairs = lines.filter((line) => line !== "" && !line.startsWith("#"));
  return Object.fromEntries(
    pairs.map((line) => {
      const at = line.indexOf("=");
      if (at < 1) throw new Error(`“${line}” is not a valid setting: use name=value.`);
      const name = line.slice(0, at).trim();
      return [name, settingValue(name, line.slice(at + 1).trim())];
    }),
  );
}

export function shownValue(name: string, value: string): string {
  if (value === unlimitedOf(name) || value === String(AMOUNT_MAX)) return "unlimited";
  const suffix = new Map<unknown, string>([["size", "B"], ["rate", "B/s"], [1n, "ms"]]).get(unitOf(name));
  return settingText(name, value) ?? (suffix && /^[1-9]\d*$/.test(value) ? `${count(value)} ${suffix}` : value);
}

/** A setting belongs to the first section that matches its name. */
const SECTIONS: readonly (readonly [string, RegExp])[] = [
  ["Retention", /^(log\.)?(retention|cleanup)\./],
  ["Tiers and backups", /^(log\.)?(local\.retention|remote)\.|^(bucket|tier|klamm\.backup)\./],
  ["Share groups", /^(group\.|klamm\.)?share\./],
  ["Streams groups", /^(group\.)?streams\./],
  ["Consumer groups", /^(group|consumer|offsets?)\./],
  ["Transactions", /^transaction/],
  ["Replication", /replica|insync|leader|durability/],
  ["Messages", /^(log\.)?(max\.)?message\.|compression/],
  ["Schema validation", /^(confluent|redpanda)\.(key|value)\.|^klamm\.schema\.validation\./],
  ["Compaction", /compaction|cleaner|cleanable|^delete\.retention/],
  ["Storage", /segment|index|flush|roll|preallocate|disk|dirs?$|^file\./],
  ["Dead letters", /deadletter/],
  ["Network and security", /listener|connections|socket|^(ssl|sasl|http|grpc|super)\./],
  ["Other", /^/],
];
const MOST_USED = ["retention.ms", "retention.bytes", "cleanup.policy", "min.insync.replicas", "klamm.durability", "max.message.bytes"];

/** The sections that have settings, each with its most used settings first. */
export function bySection<T extends { name: string }>(settings: readonly T[]): [string, T[]][] {
  const rank = ({ name }: T): number => [...MOST_USED, name].findIndex((one) => one === name || `log.${one}` === name);
  const sorted = [...settings].sort((a, b) => rank(a) - rank(b) || compareNames(a.name, b.name));
  const titleOf = ({ name }: T): string | undefined => SECTIONS.find(([, pattern]) => pattern.test(name))?.[0];
  const sections = SECTIONS.map(([title]): [string, T[]] => [title, sorted.filter((setting) => titleOf(setting) === title)]);
  return sections.filter(([, members]) => members.length > 0);
}
