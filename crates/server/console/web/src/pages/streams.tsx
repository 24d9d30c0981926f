// What only a streams group has: a topology, threads with tasks, and the reasons why its application cannot run.

import type { JSX } from "preact";
import { path } from "../api";
import { compareNames, ranges } from "../numbers";
import { Badge } from "../parts/small";
import { Table, type Column } from "../parts/table";
import type { StreamThread, Subtopology, Tasks } from "../types";

export function Statuses({ of }: { of: string[] }): JSX.Element {
  return (
    <>
      {of.map((status) => (
        <p key={status} class="problem">
          The application is not running: {status}
        </p>
      ))}
    </>
  );
}

export function Topology({ of }: { of: Subtopology[] }): JSX.Element {
  return (
    <>
      <h2>Topology</h2>
      <Table label="Subtopologies" columns={TOPOLOGY_COLUMNS} rows={of} keyOf={({ id }) => id} isUneven />
    </>
  );
}

/** The threads of each process stand together. */
export function Threads({ of }: { of: StreamThread[] }): JSX.Element {
  const rows = [...of].sort((a, b) => compareNames(a.process, b.process) || compareNames(a.clientId, b.clientId));
  const columns = of.some(({ warmup }) => warmup.length > 0) ? [...THREAD_COLUMNS, WARMUP_COLUMN] : THREAD_COLUMNS;
  return <Table label="Members" columns={columns} rows={rows} keyOf={({ id }) => id} isUneven />;
}

const NONE = <span class="faint">none</span>;

function topics(names: string[]): JSX.Element | JSX.Element[] {
  if (names.length === 0) return NONE;
  return names.map((name) => (
    <div key={name}>
      <a class="name" href={path`#/topics/${name}/messages`} title={name}>
        {name}
      </a>
    </div>
  ));
}

function tasks(lists: Tasks[]): JSX.Element | JSX.Element[] {
  if (lists.length === 0) return NONE;
  const sorted = [...lists].sort((a, b) => compareNames(a.subtopology, b.subtopology));
  return sorted.map(({ subtopology, partitions }) => <div key={subtopology}>{`${subtopology}: ${ranges(partitions)}`}</div>);
}

const TOPOLOGY_COLUMNS: Column<Subtopology>[] = [
  { id: "id", name: "Subtopology", width: "9em", cell: ({ id }) => id },
  { id: "inputs", name: "Reads", cell: ({ inputs }) => topics(inputs) },
  { id: "sinks", name: "Repartitions to", isExtra: true, cell: ({ repartitionSinks }) => topics(repartitionSinks) },
  { id: "changelogs", name: "Changelogs", cell: ({ changelogs }) => topics(changelogs) },
];

const THREAD_COLUMNS: Column<StreamThread>[] = [
  {
    id: "client",
    name: "Thread",
    width: "35%",
    cell: ({ id, clientId, isReconciling }) => (
      <span title={`${clientId}, member ${id}`}>
        {isReconciling && <Badge tone="warning">reconciling</Badge>} {clientId}
      </span>
    ),
  },
  { id: "process", name: "Process", isExtra: true, cell: ({ process }) => <span title={process}>{process}</span> },
  { id: "host", name: "Host", isExtra: true, cell: ({ host, endpoint }) => endpoint ?? host.replace(/^\//, "") },
  { id: "active", name: "Active tasks", cell: ({ active }) => tasks(active) },
  { id: "standby", name: "Standby tasks", cell: ({ standby }) => tasks(standby) },
];

const WARMUP_COLUMN: Column<StreamThread> = { id: "warmup", name: "Warm-up tasks", cell: ({ warmup }) => tasks(warmup) };
