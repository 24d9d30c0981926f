// The metrics of a node: what it writes and sends, and all values as Prometheus gets them.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { ask, path } from "../api";
import { useLoaded, useRate, type Loaded } from "../load";
import { metric, samples, type Sample } from "../metrics";
import { bytes, count, plural } from "../numbers";
import { Chart, useCourse } from "../parts/chart";
import { SaveCsv } from "../parts/save";
import { Filter } from "../parts/small";
import { Show } from "../parts/state";
import { Table, type Column } from "../parts/table";

const REFRESH_MS = 2000;

/** Each answer is a new object, also if nothing has changed, so that rates fall to 0. */
export function useMetrics(address: string): Loaded<{ text: string }> {
  return useLoaded(address, async (signal) => ({ text: await (await ask("GET", address, undefined, signal)).text() }), REFRESH_MS);
}

export function Rates({ of }: { of: { text: string } }): JSX.Element {
  const written = useCourse(of, useRate(of, metric(of.text, "klamm_broker_produced_bytes_total")));
  const read = useCourse(of, useRate(of, metric(of.text, "klamm_broker_fetched_bytes_total")));
  const format = (value: number): string => `${bytes(value)}/s`;
  return (
    <>
      <Chart label="Written by producers" points={written} format={format} />
      <Chart label="Read by consumers" points={read} format={format} />
    </>
  );
}

export function Metrics({ id }: { id: string }): JSX.Element {
  return (
    <Show of={useMetrics(path`cluster/metrics/${id}`)}>
      {(metrics) => (
        <>
          <div class="charts">
            <Rates of={metrics} />
          </div>
          <Samples text={metrics.text} />
        </>
      )}
    </Show>
  );
}

const shown = (value: string): string => (/^\d+$/.test(value) ? count(value) : String(Number(Number(value).toPrecision(6))));

const COLUMNS: Column<Sample>[] = [
  { id: "name", name: "Metric", width: "42%", cell: ({ name, help }) => <code title={`${name}: ${help}`}>{name}</code> },
  { id: "labels", name: "Labels", cell: ({ labels }) => <code title={labels}>{labels}</code> },
  { id: "value", name: "Value", isNumber: true, width: "20%", cell: ({ value }) => shown(value) },
];

function Samples({ text }: { text: string }): JSX.Element {
  const [filter, setFilter] = useState("");
  const all = useMemo(() => samples(text), [text]);
  const part = filter.trim().toLowerCase();
  const rows = useMemo(() => all.filter(({ name, labels, help }) => `${name} ${labels} ${help}`.toLowerCase().includes(part)), [all, part]);
  return (
    <section class="directory">
      <div class="bar">
        <Filter label="Filter metrics" value={filter} onChange={setFilter} />
        <span class="total">{plural(rows.length, "value")}</span>
        <SaveCsv name="metrics" rows={() => rows.map((row) => ({ ...row }))} />
      </div>
      <Table label="Metrics" columns={COLUMNS} rows={rows} keyOf={({ name, labels }) => `${name} ${labels}`} />
    </section>
  );
}
