// What a topic holds, counted exactly by reading all of it.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { path, readLines, reason } from "../api";
import { bytes, count } from "../numbers";
import { Facts } from "../parts/small";
import { Empty, Problem } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { showTime } from "../state";

interface Sizes {
  nulls: number;
  sum: number;
  smallest: number | null;
  largest: number | null;
}

interface Figures {
  records: number;
  oldest: number | null;
  newest: number | null;
  keys: Sizes;
  values: Sizes;
}

/** The sizes that so many of a hundred keys and values don't exceed. */
interface Percentile {
  percent: number;
  key: number | null;
  value: number | null;
}

interface Counted {
  all: Figures;
  percentiles: Percentile[];
  partitions: Record<string, Figures>;
  differentKeys: number;
  mayHaveMoreKeys: boolean;
  /** How much has been read, from 0 to 1. */
  share: number;
}

export function Statistics({ topic }: { topic: string }): JSX.Element {
  const [isReading, setReading] = useState(false);
  const [counted, setCounted] = useState<Counted>();
  const [problem, setProblem] = useState<string>();
  useEffect(() => {
    if (!isReading) return;
    const stop = new AbortController();
    setProblem(undefined);
    readLines<Counted>(path`api/topics/${topic}/statistics`, stop.signal, (lines) => setCounted(lines.at(-1)))
      .catch((error) => stop.signal.aborted || setProblem(reason(error)))
      .finally(() => stop.signal.aborted || setReading(false));
    return () => stop.abort();
  }, [isReading]);
  return (
    <>
      <div class="bar">
        <button type="button" class={isReading ? "" : "primary"} onClick={() => setReading(!isReading)}>
          {isReading ? "Stop" : "Analyse"}
        </button>
        {isReading && <progress aria-label="Progress" value={counted?.share ?? 0} />}
        {counted && counted.share < 1 && <span>{Math.floor(counted.share * 100)}% of the topic analysed</span>}
      </div>
      {problem !== undefined && <Problem text={problem} />}
      {counted ? <Result of={counted} /> : <Empty title="No statistics yet">The analysis reads every record in the topic.</Empty>}
    </>
  );
}

function sizes(records: number, { nulls, sum, smallest, largest }: Sizes): string {
  if (smallest === null || largest === null) return "–";
  return `${bytes(smallest)} to ${bytes(largest)}, average ${bytes(sum / (records - nulls))}`;
}

const COLUMNS: Column<[string, Figures]>[] = [
  { id: "partition", name: "Partition", isNumber: true, width: "6em", cell: ([partition]) => partition },
  { id: "records", name: "Records", isNumber: true, cell: ([, { records }]) => count(records) },
  { id: "bytes", name: "Key and value bytes", isNumber: true, cell: ([, { keys, values }]) => bytes(keys.sum + values.sum) },
  { id: "oldest", name: "Oldest", isNumber: true, isExtra: true, cell: ([, { oldest }]) => showTime(oldest) },
  { id: "newest", name: "Newest", isNumber: true, isExtra: true, cell: ([, { newest }]) => showTime(newest) },
];

const size = (of: number | null): string => (of === null ? "–" : bytes(of));

const PERCENTILE_COLUMNS: Column<Percentile>[] = [
  { id: "percent", name: "Percentile", isNumber: true, width: "6em", cell: ({ percent }) => `${percent}%` },
  { id: "key", name: "Key size", isNumber: true, cell: ({ key }) => size(key) },
  { id: "value", name: "Value size", isNumber: true, cell: ({ value }) => size(value) },
];

function Result({ of: { all, percentiles, partitions, differentKeys, mayHaveMoreKeys } }: { of: Counted }): JSX.Element {
  return (
    <>
      <Facts
        of={[
          ["Records", count(all.records)],
          ["Distinct keys", `${count(differentKeys)}${mayHaveMoreKeys ? " or more" : ""}`],
          ["Null keys", count(all.keys.nulls)],
          ["Null values", count(all.values.nulls)],
          ["Key size", sizes(all.records, all.keys)],
          ["Value size", sizes(all.records, all.values)],
        ]}
      />
      <h2>Sizes</h2>
      <Table label="Size percentiles" columns={PERCENTILE_COLUMNS} rows={percentiles} keyOf={({ percent }) => String(percent)} />
      <h2>By partition</h2>
      <Table label="Partition statistics" columns={COLUMNS} rows={Object.entries(partitions)} keyOf={([partition]) => partition} />
    </>
  );
}
