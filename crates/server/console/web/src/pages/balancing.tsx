// The controller's plan, the reassignments in progress, and the controller's decisions with their reasons.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { get, path, send } from "../api";
import { useLoaded } from "../load";
import { count } from "../numbers";
import { changeColumn } from "../parts/changes";
import { FormDialog } from "../parts/dialog";
import { MOVE_COLUMNS, PlanDetails, isActive, moveKey, type Move, type Plan } from "../parts/plan";
import { Heading, Tabs } from "../parts/small";
import { Empty, Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { showTime } from "../state";
import { NewPlan, PlanControls } from "./plan-changes";

const TABS = [
  ["plan", "Current plan"],
  ["new", "New plan"],
  ["reassignments", "Reassignments"],
  ["decisions", "Decisions"],
] as const;
const REFRESH_MS = 2000;

export function Balancing({ tab }: { tab: string }): JSX.Element {
  return (
    <>
      <Heading title="Balancing" />
      <Tabs label="About balancing" of={TABS} address="#/balancing" open={tab} />
      {tab === "plan" && <CurrentPlan />}
      {tab === "new" && <NewPlan />}
      {tab === "reassignments" && <Reassignments />}
      {tab === "decisions" && <Decisions />}
    </>
  );
}

function CurrentPlan(): JSX.Element {
  const loaded = useLoaded("plan", (signal) => get<{ plan: Plan | null }>("api/plan", signal), REFRESH_MS);
  return (
    <Show of={loaded}>
      {({ plan }) =>
        plan === null ? (
          <Empty title="No plan has run yet">A plan balances the cluster, removes a broker, drains a disk or changes a replication factor.</Empty>
        ) : (
          <>
            {isActive(plan) && <PlanControls key={plan.id} plan={plan} onDone={loaded.reload} />}
            <PlanDetails plan={plan} />
          </>
        )
      }
    </Show>
  );
}

function Reassignments(): JSX.Element {
  const loaded = useLoaded("reassignments", (signal) => get<{ total: number; moves: Move[] }>("api/reassignments", signal), REFRESH_MS);
  const [chosen, setChosen] = useState<Move>();
  const columns = [...MOVE_COLUMNS, ...changeColumn<Move>("Cancel…", (move) => `Cancel the reassignment of ${moveKey(move)}`, setChosen)];
  const cancel = async ({ topic, partition }: Move): Promise<void> => {
    await send("DELETE", path`api/reassignments/${topic}/${partition}`);
    loaded.reload();
  };
  return (
    <Show of={loaded}>
      {({ total, moves }) => (
        <>
          {total > moves.length && <p class="note">These are the first {count(moves.length)} of {count(total)} reassignments.</p>}
          {total > 0 ? <Table label="Reassignments" columns={columns} rows={moves} keyOf={moveKey} /> : <Empty title="No partition is moving" />}
          {chosen && (
            <FormDialog title="Cancel the reassignment" action="Roll back" isDangerous onSubmit={() => cancel(chosen)} onClose={() => setChosen(undefined)}>
              <p>{moveKey(chosen)} returns to its original replicas. If the move belongs to a plan, cancel the plan instead.</p>
            </FormDialog>
          )}
        </>
      )}
    </Show>
  );
}

interface Decision {
  at: number;
  action: string;
  reason: string;
}

const DECISION_COLUMNS: Column<Decision>[] = [
  { id: "at", name: "Time", width: "22%", cell: ({ at }) => showTime(at) },
  { id: "action", name: "Decision", cell: ({ action }) => action },
  { id: "reason", name: "Reason", cell: ({ reason }) => reason },
];

function Decisions(): JSX.Element {
  const loaded = useLoaded("decisions", (signal) => get<{ decisions: Decision[] }>("api/decisions", signal), REFRESH_MS);
  return (
    <Show of={loaded}>
      {({ decisions }) =>
        decisions.length > 0 ? (
          <Table isUneven label="Decisions" columns={DECISION_COLUMNS} rows={decisions} keyOf={({ at, action }) => `${at} ${action}`} />
        ) : (
          <Empty title="There are no decisions yet">Decisions about plans, self-healing and full disks appear here.</Empty>
        )
      }
    </Show>
  );
}
