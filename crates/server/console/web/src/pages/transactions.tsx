// Transactions that are known, and aborting one whose producer is gone.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { get, path, send } from "../api";
import { useLoaded } from "../load";
import { changeColumn } from "../parts/changes";
import { FormDialog } from "../parts/dialog";
import { Badge, Filter, Heading } from "../parts/small";
import { Empty, Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { showTime, tell } from "../state";
import { duration } from "../time";
import type { Transaction } from "../types";

const REFRESH_MS = 3000;
/** An open transaction holds up those who read only committed records. */
const LONG_MS = 60_000;

export function Transactions(): JSX.Element {
  type Of = { transactions: Transaction[] };
  const loaded = useLoaded("transactions", (signal) => get<Of>("api/transactions", signal), REFRESH_MS);
  const [filter, setFilter] = useState("");
  const [aborted, setAborted] = useState<Transaction>();
  const abort = async (): Promise<void> => {
    if (aborted === undefined) return;
    await send("POST", path`api/transactions/${aborted.id}/abort`);
    tell(`The transaction of ${aborted.id} has been aborted.`);
    loaded.reload();
  };
  return (
    <>
      <Heading title="Transactions" />
      <Show of={loaded}>
        {({ transactions }) => {
          if (transactions.length === 0) {
            return <Empty title="There are no transactions">Producers with a transactional.id appear here.</Empty>;
          }
          const part = filter.trim().toLowerCase();
          const found = transactions.filter(({ id }) => id.toLowerCase().includes(part));
          return (
            <>
              <div class="bar">
                <Filter label="Filter transactions" value={filter} onChange={setFilter} />
              </div>
              <Table label="Transactions" columns={columns(setAborted)} rows={found} keyOf={({ id }) => id} />
            </>
          );
        }}
      </Show>
      {aborted && (
        <FormDialog
          title="Abort a transaction"
          action="Abort"
          isDangerous
          onSubmit={abort}
          onClose={() => setAborted(undefined)}
        >
          <p>
            Consumers with read_committed will skip the records of this transaction. The producer{" "}
            <strong class="name">{aborted.id}</strong> is fenced if it is still running.
          </p>
        </FormDialog>
      )}
    </>
  );
}

const isOpen = ({ state }: Transaction): boolean => /^ongoing$/i.test(state);

function columns(onAbort: (transaction: Transaction) => void): Column<Transaction>[] {
  const all: Column<Transaction>[] = [
    { id: "id", name: "Transactional id", width: "30%", cell: ({ id }) => <span class="name">{id}</span> },
    {
      id: "state",
      name: "State",
      cell: (row) => <Badge tone={isOpen(row) ? "warning" : "plain"}>{words(row.state)}</Badge>,
    },
    { id: "since", name: "Open since", cell: (row) => (isOpen(row) ? <Since at={row.startedAt} /> : "–") },
    { id: "producer", name: "Producer id", isNumber: true, isExtra: true, cell: ({ producerId }) => producerId },
    {
      id: "topics",
      name: "Topics",
      isExtra: true,
      cell: ({ topics }) => topics.map(({ topic }) => topic).join(", "),
    },
  ];
  return [...all, ...changeColumn("Abort…", (row) => (isOpen(row) ? `Abort the transaction of ${row.id}` : null), onAbort)];
}

const words = (state: string): string => state.replace(/([a-z])([A-Z])/g, "$1 $2").toLowerCase();

function Since({ at }: { at: number | null }): JSX.Element {
  const age = Date.now() - (at ?? Date.now());
  return (
    <>
      {showTime(at)} {age > LONG_MS && <Badge tone="bad">{duration(age)}</Badge>}
    </>
  );
}
