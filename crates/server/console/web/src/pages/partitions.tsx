// The partitions of a topic, and what can be done to them: add some, and delete old records.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { path, send } from "../api";
import { bytes, count, difference } from "../numbers";
import { FormDialog, type Done } from "../parts/dialog";
import { Field } from "../parts/field";
import { DownBadge, downNodes } from "../parts/outage";
import { Badge, Select } from "../parts/small";
import { Table, type Column } from "../parts/table";
import { tell } from "../state";
import type { Partition, Topic } from "../types";

const isLeaderless = ({ leader }: Partition): boolean => leader === null || leader < 0;

export const replicationFactor = ({ replicas, adding = [] }: Partition): number => replicas.filter((node) => !adding.includes(node)).length;

export function Partitions({ topic }: { topic: Topic }): JSX.Element {
  const offset = (value: string | null): string => (value === null ? "–" : count(value));
  const columns: Column<Partition>[] = [
    {
      id: "partition",
      name: "Partition",
      isNumber: true,
      width: "6em",
      cell: ({ partition }) => <a href={`${path`#/topics/${topic.name}/messages`}?partition=${partition}`}>{partition}</a>,
    },
    {
      id: "leader",
      name: "Leader",
      cell: (row) => (isLeaderless(row) ? <Badge tone="bad">offline</Badge> : <>node {row.leader} <DownBadge node={row.leader ?? -1} /></>),
    },
    { id: "replicas", name: "Replicas", cell: (row) => <Replicas of={row} /> },
    { id: "start", name: "Start offset", isNumber: true, isExtra: true, cell: ({ start }) => offset(start) },
    { id: "end", name: "End offset", isNumber: true, cell: ({ end }) => offset(end) },
    {
      id: "records",
      name: "Records (approx.)",
      isNumber: true,
      isExtra: true,
      cell: ({ start, end }) => (start === null || end === null ? "–" : count(difference(end, start))),
    },
    {
      id: "bytes",
      name: "Size",
      isNumber: true,
      isExtra: true,
      cell: (row) => (row.bytes === null ? "–" : bytes(row.bytes)),
    },
    { id: "epoch", name: "Leader epoch", isNumber: true, isExtra: true, cell: ({ epoch }) => epoch },
  ];
  return (
    <Table label="Partitions" columns={columns} rows={topic.partitions} keyOf={({ partition }) => String(partition)} />
  );
}

/** The nodes with a copy; those that are out of sync stand out. */
function Replicas({ of: { replicas, isr, adding = [] } }: { of: Partition }): JSX.Element {
  const describe = (node: number): [string, string] => {
    if (downNodes.value.includes(node)) return ["behind down", "down"];
    if (isr.includes(node)) return ["", "in sync"];
    return adding.includes(node) ? ["adding", "being added"] : ["behind", "out of sync"];
  };
  return (
    <span class="replicas">
      {replicas.map((node) => {
        const [look, state] = describe(node);
        return (
          <span key={node} class={look} title={`Node ${node} is ${state}`}>
            {node}
            {look !== "" && <span class="hidden"> {state}</span>}
          </span>
        );
      })}
    </span>
  );
}

type Props = Done & { topic: Topic };

export function AddPartitions({ topic, onClose, onDone }: Props): JSX.Element {
  const now = topic.partitions.length;
  const [total, setTotal] = useState(String(now + 1));
  const add = async (): Promise<void> => {
    await send("POST", path`api/topics/${topic.name}/partitions`, { count: Number(total) });
    tell(`${topic.name} now has ${total} partitions.`);
    onDone();
  };
  return (
    <FormDialog title="Add partitions" action="Add" isReady={Number(total) > now} onSubmit={add} onClose={onClose}>
      <p>Existing keys may map to different partitions afterwards. The partition count can't be reduced.</p>
      <Field label={`Total partitions (currently ${now})`} autoFocus type="number" min={now + 1} value={total} onChange={setTotal} />
    </FormDialog>
  );
}

export function DeleteRecords({ topic, onClose, onDone }: Props): JSX.Element {
  const [partition, setPartition] = useState("");
  const [before, setBefore] = useState("");
  const chosen = topic.partitions.filter((one) => partition === "" || String(one.partition) === partition);
  const remove = async (): Promise<void> => {
    const offsets = chosen.map((one) => [one.partition, before === "" ? one.end : before]);
    await send("POST", path`api/topics/${topic.name}/delete-records`, { before: Object.fromEntries(offsets) });
    tell("The records have been deleted.");
    onDone();
  };
  const choices: [string, string][] = [["", `All ${topic.partitions.length}`]];
  for (const { partition, start, end } of topic.partitions) choices.push([String(partition), `${partition}: offsets ${start} to ${end}`]);
  const isReady = before === "" || (partition !== "" && /^\d+$/.test(before));
  return (
    <FormDialog title="Delete records" action="Delete" isDangerous isReady={isReady} onSubmit={remove} onClose={onClose}>
      <p>This permanently deletes records from the start of the log. Offsets are not reset.</p>
      <Select isField label="Partition" value={partition} of={choices} onChange={setPartition} />
      <Field
        label="Before this offset"
        inputMode="numeric"
        disabled={partition === ""}
        placeholder="all current records"
        value={partition === "" ? "" : before}
        onChange={(text) => setBefore(text.trim())}
      />
    </FormDialog>
  );
}
