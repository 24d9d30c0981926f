// Sets the offsets of a group: first it shows what would change, then it does it. Deletes those of a topic.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { path, reason, send } from "../api";
import { useLoaded } from "../load";
import { compareNames, count, difference, partitionList, plural } from "../numbers";
import { Dialog, FormDialog, type Done } from "../parts/dialog";
import { Field } from "../parts/field";
import { Select } from "../parts/small";
import { TimeField } from "../parts/time-field";
import { Problem } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { tell } from "../state";
import type { Group, OffsetChange } from "../types";
import { loadTopics } from "./topics";

type Props = Done & { group: Group };

export const isShare = (group: Group | undefined): boolean => group?.type === "share";

/** The setting that decides where a group without offsets starts. */
export const resetSetting = (group: Group | undefined): string => (isShare(group) ? "share.auto.offset.reset" : "auto.offset.reset");

export function DeleteOffsets({ group, onClose, onDone }: Props): JSX.Element {
  const committed = group.partitions.filter(({ committed }) => committed !== null || isShare(group));
  const topics = [...new Set(committed.map(({ topic }) => topic))].sort(compareNames);
  const [topic, setTopic] = useState(topics[0] ?? "");
  const remove = async (): Promise<void> => {
    const { deleted } = await send<{ deleted: number }>("DELETE", path`api/groups/${group.id}/offsets/${topic}`);
    tell(`${plural(deleted, "offset")} of ${group.id} deleted.`);
    onDone();
  };
  return (
    <FormDialog title="Delete offsets" action="Delete" isDangerous isReady={topic !== ""} onSubmit={remove} onClose={onClose}>
      <p>This deletes the group's offsets for one topic. Its consumers then fall back to {resetSetting(group)}.</p>
      <Select isField label="Topic" value={topic} of={topics.map((name) => [name, name])} onChange={setTopic} />
    </FormDialog>
  );
}

export function ResetOffsets(props: Props): JSX.Element {
  const { group, onClose } = props;
  return (
    <Dialog title="Reset offsets" isWide onClose={onClose}>
      {group.members.length > 0 ? <Refused group={group} onClose={onClose} /> : <Form {...props} />}
    </Dialog>
  );
}

/** Members would commit over the new offsets at once, so Kafka refuses to set them. */
function Refused({ group, onClose }: { group: Group; onClose: () => void }): JSX.Element {
  return (
    <>
      <div class="body">
        <p>
          Offsets can't be reset while the group is active, and {plural(group.members.length, "member")}{" "}
          {group.members.length === 1 ? "is" : "are"} connected. Stop these consumers first; this dialog updates automatically.
        </p>
        <ul>
          {group.members.slice(0, 20).map(({ id, clientId, host }) => (
            <li key={id}>
              <strong>{clientId}</strong> at {host.replace(/^\//, "")}
            </li>
          ))}
        </ul>
      </div>
      <footer>
        <button type="button" onClick={onClose}>
          Close
        </button>
      </footer>
    </>
  );
}

type Kind = "earliest" | "latest" | "time" | "offset" | "shift";
const KINDS: [Kind, string][] = [
  ["earliest", "Earliest"],
  ["latest", "Latest"],
  ["time", "Timestamp"],
  ["offset", "Offset"],
  ["shift", "Shift by"],
];

interface Wish {
  topic: string;
  partitions: string;
  kind: Kind;
  time: number | null;
  number: string;
}

/** The request's body, or why there is none yet. */
export function request(wish: Wish): { body: Record<string, unknown> } | { missing: string } {
  const partitions = partitionList(wish.partitions);
  if (wish.topic === "") return { missing: "Choose a topic." };
  if (partitions === null) return { missing: "Enter partitions in the form 0, 2-5." };
  const topics = [{ topic: wish.topic, ...(partitions.length > 0 ? { partitions } : {}) }];
  switch (wish.kind) {
    case "time":
      return wish.time === null ? { missing: "Choose a time." } : { body: { topics, to: { time: wish.time } } };
    case "offset":
      return /^\d+$/.test(wish.number) ? { body: { topics, to: { offset: wish.number } } } : { missing: "Enter an offset." };
    case "shift":
      return /^-?\d+$/.test(wish.number)
        ? { body: { topics, to: { shift: wish.number } } }
        : { missing: "Enter a number of records, such as -100." };
    default:
      return { body: { topics, to: wish.kind } };
  }
}

function Form({ group, onClose, onDone }: Props): JSX.Element {
  const read = useMemo(() => [...new Set(group.partitions.map(({ topic }) => topic))].sort(compareNames), [group]);
  const [wish, setWish] = useState<Wish>({ topic: read[0] ?? "", partitions: "", kind: "earliest", time: null, number: "" });
  const [preview, setPreview] = useState<OffsetChange[]>();
  const [error, setError] = useState<string>();
  const change = (part: Partial<Wish>): void => {
    setWish({ ...wish, ...part });
    setPreview(undefined);
    setError(undefined);
  };
  const wanted = request(wish);
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    if ("missing" in wanted) return setError(wanted.missing);
    setError(undefined);
    try {
      const dryRun = preview === undefined;
      const address = path`api/groups/${group.id}/offsets`;
      const { changes } = await send<{ changes: OffsetChange[] }>("POST", address, { ...wanted.body, dryRun });
      if (dryRun) return setPreview(changes);
      tell(`${plural(changes.length, "offset")} of ${group.id} reset.`);
      onDone();
      onClose();
    } catch (error) {
      setError(reason(error));
    }
  };
  return (
    <form onSubmit={submit}>
      <div class="body">
        <Fields wish={wish} topics={read} change={change} />
        {isShare(group) && <p class="note">Every record from the new offset on is delivered again, even if it was acknowledged.</p>}
        {preview && <Preview changes={preview} />}
      </div>
      {error !== undefined && <Problem text={error} />}
      <footer>
        <button type="button" onClick={onClose}>
          Cancel
        </button>
        <button type="submit" class="primary" disabled={preview?.length === 0}>
          {preview === undefined ? "Preview" : `Reset ${plural(preview.length, "offset")}`}
        </button>
      </footer>
    </form>
  );
}

interface FieldsProps {
  wish: Wish;
  /** The topics in which the group has offsets. It may begin to read others, too. */
  topics: string[];
  change: (part: Partial<Wish>) => void;
}

function Fields({ wish, topics, change }: FieldsProps): JSX.Element {
  const others = useLoaded("topics", loadTopics);
  const rest = (others.data?.topics ?? []).filter(({ name, internal }) => !internal && !topics.includes(name));
  return (
    <>
      <div class="pair">
        <label class="field">
          <span>Topic</span>
          <select autoFocus value={wish.topic} onChange={(e) => change({ topic: e.currentTarget.value })}>
            {topics.length === 0 && <option value="">Choose…</option>}
            {topics.map((name) => (
              <option key={name}>{name}</option>
            ))}
            {rest.length > 0 && (
              <optgroup label="Not consumed by this group">
                {rest.map(({ name }) => (
                  <option key={name}>{name}</option>
                ))}
              </optgroup>
            )}
          </select>
        </label>
        <Field label="Partitions" placeholder="all" value={wish.partitions} onChange={(partitions) => change({ partitions })} />
      </div>
      <div class="pair">
        <Select isField label="Reset to" value={wish.kind} of={KINDS} onChange={(kind) => change({ kind })} />
        {wish.kind === "time" && <TimeField label="Time" value={wish.time} onChange={(time) => change({ time })} />}
        {(wish.kind === "offset" || wish.kind === "shift") && (
          <Field
            label={wish.kind === "offset" ? "Offset" : "Records (negative to rewind)"}
            inputMode="numeric"
            value={wish.number}
            onChange={(number) => change({ number: number.trim() })}
          />
        )}
      </div>
    </>
  );
}

function Preview({ changes }: { changes: OffsetChange[] }): JSX.Element {
  const moves = ({ from, to }: OffsetChange): string => {
    if (from === null) return "";
    const by = difference(to, from);
    if (by === "0") return "no change";
    return by.startsWith("-") ? `rewinds ${count(by.slice(1))}` : `skips ${count(by)}`;
  };
  const columns: Column<OffsetChange>[] = [
    { id: "partition", name: "Partition", isNumber: true, width: "6em", cell: ({ partition }) => partition },
    { id: "from", name: "Current offset", isNumber: true, cell: ({ from }) => (from === null ? "none" : count(from)) },
    { id: "to", name: "New offset", isNumber: true, cell: ({ to }) => count(to) },
    { id: "by", name: "Effect", cell: moves },
  ];
  return changes.length > 0 ? (
    <Table label="Offset changes" columns={columns} rows={changes} keyOf={({ partition }) => String(partition)} />
  ) : (
    <p>Nothing would change.</p>
  );
}
