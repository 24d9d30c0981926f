// Each broker's last scrub, and the damage that it has found.

import type { JSX } from "preact";
import { get } from "../api";
import { useLoaded } from "../load";
import { count } from "../numbers";
import { Badge } from "../parts/small";
import { Problem, Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { duration } from "../time";

const REFRESH_MS = 5000;
const SEGMENTS_SHOWN = 20;

interface Scrubbed {
  broker: number;
  is_on: boolean;
  is_overdue: boolean;
  age_ms: number | null;
  found: number;
  repaired: number;
  damaged: number;
  damage: string[];
}

const COLUMNS: Column<Scrubbed>[] = [
  { id: "broker", name: "Node", width: "4em", cell: ({ broker }) => <a href={`#/cluster/${broker}/disk`}>{broker}</a> },
  {
    id: "age",
    name: "Last pass",
    width: "34%",
    cell: (row) => (
      <>
        {row.age_ms === null ? "none yet" : `${duration(row.age_ms)} ago`} {row.is_overdue && <Badge tone="warning">overdue</Badge>}{" "}
        {!row.is_on && <Badge tone="plain">off</Badge>}
      </>
    ),
  },
  { id: "found", name: "Found", isNumber: true, isExtra: true, cell: (row) => count(row.found) },
  { id: "repaired", name: "Repaired", isNumber: true, cell: (row) => count(row.repaired) },
  { id: "damaged", name: "Damaged", isNumber: true, cell: (row) => count(row.damaged) },
];

export function Scrub(): JSX.Element {
  const loaded = useLoaded("scrub", (signal) => get<{ brokers: Scrubbed[]; silent: number[] }>("api/scrub", signal), REFRESH_MS);
  return (
    <Show of={loaded}>
      {({ brokers, silent }) => (
        <>
          {brokers
            .flatMap((row) => row.damage.map((line) => `Node ${row.broker} has damage in ${line}.`))
            .slice(0, SEGMENTS_SHOWN)
            .map((text) => <Problem key={text} text={text} />)}
          {silent.length > 0 && <p class="note">Nodes that are down or run an older version are not listed: {silent.join(", ")}.</p>}
          <Table isUneven label="Scrub of each node" columns={COLUMNS} rows={brokers} keyOf={(row) => `${row.broker}`} />
          <p class="note">
            Each node rereads its logs, and repairs damaged segments from other copies. <code>klamm scrub run</code> starts a pass now.
          </p>
        </>
      )}
    </Show>
  );
}
