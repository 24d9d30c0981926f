// A plan's figures, the load of each node before and after, and the moves.

import type { JSX } from "preact";
import { path, sentence } from "../api";
import { bytes, count, plural } from "../numbers";
import { exactRate } from "../units";
import { showTime } from "../state";
import { duration } from "../time";
import type { Place } from "../types";
import { Badge, Facts, type Tone } from "./small";
import { Table, type Column } from "./table";

export type Move = Place & { from: number[]; to: number[] };
type PlanMove = Move & { bytes: string; bytesDone: string; started: boolean; reason: string };

interface NodeLoad {
  replicas: number;
  leaders: number;
  bytes: string;
}

interface PlanNode {
  id: number;
  before: NodeLoad;
  after: NodeLoad;
}

export interface Plan {
  id: string;
  goal: string;
  automatic: boolean;
  state: string;
  rate: string | null;
  startedAt: number;
  movesTotal: number;
  movesDone: number;
  bytesTotal: string;
  bytesDone: string;
  secondsLeft: number | null;
  message: string;
  warnings: string[];
  moves: PlanMove[];
  brokers: PlanNode[];
}

const TONES: Record<string, Tone> = { running: "good", done: "good", paused: "warning", failed: "bad" };

export const isActive = ({ state }: Plan): boolean => state === "running" || state === "paused";
export const moveKey = ({ topic, partition }: Move): string => `${topic}-${partition}`;

export const MOVE_COLUMNS: Column<Move>[] = [
  {
    id: "partition",
    name: "Partition",
    width: "30%",
    cell: (move) => <a class="name" href={path`#/topics/${move.topic}/partitions`}>{moveKey(move)}</a>,
  },
  { id: "replicas", name: "Replicas", cell: ({ from, to }) => `${from.join(", ")} → ${to.join(", ")}` },
];

const PLAN_COLUMNS: Column<PlanMove>[] = [
  ...MOVE_COLUMNS,
  { id: "reason", name: "Reason", isExtra: true, width: "30%", cell: ({ reason }) => reason },
  { id: "bytes", name: "Data", isNumber: true, cell: (move) => (move.started ? `${bytes(move.bytesDone)} of ` : "") + bytes(move.bytes) },
];

function loadColumn(id: keyof NodeLoad, name: string, format: (value: string | number) => string): Column<PlanNode> {
  const cell = ({ before, after }: PlanNode): string => [...new Set([before[id], after[id]].map(format))].join(" → ");
  return { id, name, isNumber: true, cell };
}

const NODE_COLUMNS: Column<PlanNode>[] = [
  { id: "id", name: "Node", width: "4em", cell: ({ id }) => id },
  loadColumn("replicas", "Replicas", count),
  loadColumn("leaders", "Leaders", count),
  loadColumn("bytes", "Log size", bytes),
];

export function PlanDetails({ plan }: { plan: Plan }): JSX.Element {
  const unlisted = plan.movesTotal - plan.movesDone - plan.moves.length;
  const fraction = Number(plan.bytesTotal) > 0 ? Number(plan.bytesDone) / Number(plan.bytesTotal) : plan.movesDone / (plan.movesTotal || 1);
  return (
    <div class="plan">
      <Facts of={facts(plan)} />
      {isActive(plan) && <progress aria-label="Progress of the plan" value={fraction} />}
      {plan.message !== "" && <p>{sentence(plan.message)}</p>}
      {plan.warnings.map((warning) => (
        <p key={warning}>
          <Badge tone="warning">warning</Badge> {sentence(warning)}
        </p>
      ))}
      {plan.brokers.length > 0 && <Table label="Load before and after" columns={NODE_COLUMNS} rows={plan.brokers} keyOf={({ id }) => String(id)} />}
      {plan.moves.length > 0 && <Table label="Planned moves" columns={PLAN_COLUMNS} rows={plan.moves} keyOf={(move) => `${moveKey(move)} ${move.reason}`} />}
      {plan.moves.length > 0 && unlisted > 0 && <p class="note">The plan has {plural(unlisted, "more move")}.</p>}
    </div>
  );
}

function facts(plan: Plan): [string, JSX.Element | string][] {
  const rate = plan.rate === null ? "unlimited" : exactRate(plan.rate);
  const time = plan.secondsLeft === null || plan.secondsLeft === 0 ? "–" : duration(plan.secondsLeft * 1000);
  if (plan.state === "proposed") {
    return [["Moves", count(plan.movesTotal)], ["Data", bytes(plan.bytesTotal)], ["Rate per node", rate], ["Estimated time", time]];
  }
  return [
    ["Goal", plan.automatic ? `${plan.goal} (self-healing)` : plan.goal],
    ["State", <Badge tone={TONES[plan.state] ?? "plain"}>{plan.state}</Badge>],
    ["Moves", `${count(plan.movesDone)} of ${count(plan.movesTotal)}`],
    ["Data", `${bytes(plan.bytesDone)} of ${bytes(plan.bytesTotal)}`],
    ["Rate per node", rate],
    ["Time left", time],
    ["Started", showTime(plan.startedAt)],
  ];
}
