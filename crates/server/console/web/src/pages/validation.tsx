// A topic's schema validation: what it checks, and which clients violate it.

import type { JSX } from "preact";
import { get, path, query } from "../api";
import { useLoaded } from "../load";
import { count } from "../numbers";
import { Badge, Facts } from "../parts/small";
import { Empty, Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { showTime } from "../state";

interface Client {
  client_id: string;
  principal: string;
  address: string;
  records: number;
  at_ms: number;
  message: string;
  refused: boolean;
}

interface Report {
  mode: keyof typeof MODES;
  key: string | null;
  value: string | null;
  payload: boolean;
  missing_subjects: string[];
  refused: number;
  reported: number;
  clients: Client[];
  unreachable_brokers: number[];
}

const REFRESH_MS = 5000;
const MODES = { off: "Off", report: "Report only", enforce: "Enforce" };

const COLUMNS: Column<Client>[] = [
  { id: "client", name: "Client", cell: ({ client_id }) => <span class="name">{client_id || "(no id)"}</span> },
  { id: "principal", name: "Principal", isExtra: true, cell: ({ principal }) => <span class="name">{principal}</span> },
  { id: "address", name: "Address", isExtra: true, cell: ({ address }) => address },
  { id: "records", name: "Records", isNumber: true, cell: ({ records }) => count(records) },
  { id: "time", name: "Last seen", isExtra: true, cell: ({ at_ms }) => showTime(at_ms) },
  {
    id: "message",
    name: "Latest violation",
    width: "36%",
    cell: ({ refused, message }) => (
      <>
        <Badge tone="plain">{refused ? "refused" : "stored"}</Badge> {message}
      </>
    ),
  },
];

export function Validation({ topic }: { topic: string }): JSX.Element {
  const loaded = useLoaded(`violations of ${topic}`, (signal) => get<Report>(`why/violations${query({ topic })}`, signal), REFRESH_MS);
  return <Show of={loaded}>{(report) => <Violations topic={topic} report={report} />}</Show>;
}

function Violations({ topic, report }: { topic: string; report: Report }): JSX.Element {
  const { mode, clients, unreachable_brokers: unreachable } = report;
  if (mode === "off" && clients.length === 0) {
    return (
      <Empty title="This topic does not validate schemas">
        In the <a href={path`#/topics/${topic}/settings`}>settings</a>, <code>confluent.value.schema.validation</code> refuses values without a
        registered schema. Set <code>klamm.schema.validation.mode</code> to <code>report</code> first to see which clients would be affected.
      </Empty>
    );
  }
  const checks = (strategy: string | null): string => (strategy ? `${report.payload ? "Id and payload" : "Id"}, ${strategy}` : "Not checked");
  return (
    <>
      <Facts
        of={[
          ["Mode", MODES[mode]],
          ["Keys", checks(report.key)],
          ["Values", checks(report.value)],
          ["Refused records", count(report.refused)],
          ["Invalid records stored", count(report.reported)],
        ]}
      />
      {report.missing_subjects.map((subject) => (
        <p class="note" key={subject}>The subject <span class="name">{subject}</span> does not exist, so only nulls are valid.</p>
      ))}
      {unreachable.length > 0 && <p class="note">The violations at unreachable brokers are missing: {unreachable.join(", ")}.</p>}
      <h2>Clients with violations</h2>
      {clients.length > 0 ? (
        <Table label="Clients with violations" columns={COLUMNS} rows={clients} keyOf={(client) => JSON.stringify([client.client_id, client.principal, client.address])} />
      ) : (
        <Empty title="No violations">Each broker counts from its own start.</Empty>
      )}
    </>
  );
}
