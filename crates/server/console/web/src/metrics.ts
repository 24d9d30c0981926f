// Reads the text in which nodes give their metrics to Prometheus.

export type Rates = Record<"bytesIn" | "bytesOut" | "recordsIn", number>;

/** One node's throughput counters at one time, by name and labels. */
export interface Counters {
  at: number;
  values: Map<string, { rate: keyof Rates; value: bigint }>;
}

const RATE_OF = new Map<string, keyof Rates>([
  ["klamm_broker_produced_bytes_total", "bytesIn"],
  ["klamm_broker_fetched_bytes_total", "bytesOut"],
  ["klamm_partition_high_watermark", "recordsIn"],
]);

export function readCounters(text: string, at: number): Counters {
  const values: Counters["values"] = new Map();
  for (const { name, labels, value } of samples(text)) {
    const rate = RATE_OF.get(name);
    const isInternal = labels.startsWith('topic="__');
    if (rate !== undefined && !isInternal && /^\d+$/.test(value)) values.set(`${name} ${labels}`, { rate, value: BigInt(value) });
  }
  return { at, values };
}

/** Sums the growth per second over nodes, skipping counters that are new or were reset. Null if no node was read twice. */
export function totalRates(before: ReadonlyMap<number, Counters>, now: ReadonlyMap<number, Counters>): Rates | null {
  let total: Rates | null = null;
  for (const [node, { at, values }] of now) {
    const old = before.get(node);
    if (old === undefined || at <= old.at) continue;
    total ??= { bytesIn: 0, bytesOut: 0, recordsIn: 0 };
    for (const [key, { rate, value }] of values) {
      const growth = Number(value - (old.values.get(key)?.value ?? value));
      total[rate] += (Math.max(0, growth) * 1000) / (at - old.at);
    }
  }
  return total;
}

export interface Sample {
  name: string;
  /** Such as `api="Produce"`. */
  labels: string;
  value: string;
  help: string;
}

/** All values. Of histograms only the sums and counts, not the buckets. */
export function samples(text: string): Sample[] {
  const found: Sample[] = [];
  let help = "";
  for (const line of text.split("\n")) {
    help = /^# HELP \S+ (.*)/.exec(line)?.[1] ?? help;
    const [, name, labels = "", value = ""] = /^(\w+)(?:\{(.*)\})? (\S+)$/s.exec(line) ?? [];
    if (name !== undefined && !name.endsWith("_bucket")) found.push({ name, labels, value, help });
  }
  return found;
}
