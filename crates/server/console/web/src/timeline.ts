// Histories of leaders and brokers as one list: newest first, and what happened to many partitions at once told once.

import type { ClusterHappened, Entry } from "./types";

export type Tone = "good" | "warning" | "bad" | "plain";

export interface Told {
  at: number;
  text: string;
  tone: Tone;
  /** Whether a partition got another leader, or a broker or controller changed; otherwise only followers did. */
  isLeadership: boolean;
  /** The partitions that it happened to, by topic. */
  places: Map<string, number[]>;
}

const FAILURES = new Set(["session_timeout", "process_ended", "process_replaced", "no_answer", "damage", "directory", "unclean_stop"]);

export function tone(happened: ClusterHappened): Tone {
  switch (happened.what) {
    case "partition_changed":
      if (happened.possible_loss || happened.after.leader === null) return "bad";
      if (FAILURES.has(happened.cause)) return "warning";
      return happened.before.leader === null ? "good" : "plain";
    case "broker_changed":
      if (happened.step === "unfenced" || happened.step === "undemoted") return "good";
      if (happened.step.startsWith("demoted")) return "warning";
      return FAILURES.has(happened.cause) && happened.step !== "registered" ? "bad" : "plain";
    default:
      return "plain";
  }
}

/** The console says "node" and "down" everywhere, so the history's sentences do too. */
const inConsoleTerms = (text: string): string =>
  text
    .replace(/^broker (\d+) fenced/, "node $1 is down (fenced)")
    .replace(/^broker (\d+) unfenced/, "node $1 is up (unfenced)")
    .replace(/\bbroker (?=\d)/g, "node ");

export function tell(entries: Iterable<Entry>): Told[] {
  const told = new Map<string, Told>();
  for (const { at_ms, text, happened } of entries) {
    const key = `${at_ms} ${text}`;
    const one = told.get(key) ?? { at: at_ms, text: inConsoleTerms(text), tone: tone(happened), isLeadership: true, places: new Map() };
    told.set(key, one);
    if (happened.what !== "partition_changed") continue;
    one.isLeadership = happened.before.leader !== happened.after.leader;
    one.places.set(happened.topic, [...(one.places.get(happened.topic) ?? []), happened.partition]);
  }
  return [...told.values()].sort((a, b) => b.at - a.at);
}
