// Reads the text in which nodes give their metrics to Prometheus.

/** The value of a metric that counts and has no labels. */
export function metric(text: string, name: string): string | undefined {
  return new RegExp(`^${name} (\\d+)$`, "m").exec(text)?.[1];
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
