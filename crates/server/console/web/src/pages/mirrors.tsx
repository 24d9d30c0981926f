// Mirrors of other clusters: each topic's progress, problems, and the controls that can be undone.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { get, path, reason, send, sentence } from "../api";
import { useLoaded } from "../load";
import { bytes, count, plural, sum } from "../numbers";
import { Change } from "../parts/changes";
import { FormDialog } from "../parts/dialog";
import { Field } from "../parts/field";
import { Badge, Facts, Filter, Heading, Tabs, type Tone } from "../parts/small";
import { Empty, Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { tell } from "../state";
import { duration } from "../time";

interface Mirror {
  name: string;
  from: string;
  pattern: string | null;
  rateLimit: string | null;
  paused: boolean;
  closed: boolean;
  error: string | null;
  topics: Topic[];
  notCopied: NotCopied[];
}

interface Topic {
  name: string;
  state: string;
  failedOver: boolean;
  lag: string | null;
  rate: string;
  secondsLeft: number | null;
  message: string | null;
  obstacle: string | null;
}

interface NotCopied {
  kind: string;
  name: string;
  reason: string;
}

const REFRESH_MS = 2000;
const MEGABYTE = 1e6;
const PROBLEMS_MAX = 5;
const TONES: Record<string, Tone> = { copying: "good", paused: "warning", stalled: "warning", failed: "bad" };

const TOPIC_COLUMNS: Column<Topic>[] = [
  { id: "topic", name: "Topic", width: "35%", cell: ({ name }) => <a class="name" href={path`#/topics/${name}`}>{name}</a> },
  { id: "state", name: "State", cell: stateBadge },
  { id: "lag", name: "Lag", isNumber: true, cell: ({ lag }) => (lag === null ? "–" : count(lag)) },
  { id: "rate", name: "Rate", isNumber: true, isExtra: true, cell: ({ rate }) => (rate === "0" ? "–" : `${bytes(rate)}/s`) },
  { id: "left", name: "Time left", isNumber: true, isExtra: true, cell: ({ secondsLeft }) => (secondsLeft ? duration(secondsLeft * 1000) : "–") },
];

const NOT_COPIED_COLUMNS: Column<NotCopied>[] = [
  { id: "item", name: "Not copied", width: "35%", cell: ({ kind, name }) => <span class="name">{kind} {name}</span> },
  { id: "reason", name: "Reason", cell: (item) => sentence(item.reason) },
];

export function Mirrors({ name }: { name: string | undefined }): JSX.Element {
  const loaded = useLoaded("mirrors", (signal) => get<{ mirrors: string[] }>("api/mirrors", signal), REFRESH_MS);
  return (
    <>
      <Heading title="Mirrors" />
      <Show of={loaded}>
        {({ mirrors }) => {
          const open = name ?? mirrors[0];
          return open === undefined ? (
            <Empty title="There are no mirrors">
              <code>klamm mirror create</code> copies a Kafka or Klamm cluster with the same offsets.
            </Empty>
          ) : (
            <>
              <Tabs label="Mirrors" of={mirrors.map((one) => [one, one] as const)} address="#/mirrors" open={open} />
              <Status key={open} name={open} />
            </>
          );
        }}
      </Show>
    </>
  );
}

function Status({ name }: { name: string }): JSX.Element {
  const loaded = useLoaded(`mirror ${name}`, (signal) => get<Mirror>(path`api/mirrors/${name}`, signal), REFRESH_MS);
  const [filter, setFilter] = useState("");
  const matches = (topic: Topic): boolean => topic.name.toLowerCase().includes(filter.trim().toLowerCase());
  return (
    <Show of={loaded}>
      {(mirror) => (
        <>
          <div class="bar">
            <Filter label="Filter topics" value={filter} onChange={setFilter} />
            {!mirror.closed && <Controls mirror={mirror} onDone={loaded.reload} />}
          </div>
          <div class="mirror">
            <Facts of={facts(mirror)} />
            {mirror.error !== null && <p><Badge tone="bad">error</Badge> {sentence(mirror.error)}</p>}
            <Topics topics={mirror.topics.filter(matches)} />
            {mirror.notCopied.length > 0 && (
              <Table isUneven label="Not copied" columns={NOT_COPIED_COLUMNS} rows={mirror.notCopied} keyOf={(item) => JSON.stringify(item)} />
            )}
            {!mirror.closed && <p class="note">Topics are read-only until you run <code>klamm mirror promote {name}</code>.</p>}
          </div>
        </>
      )}
    </Show>
  );
}

function Topics({ topics }: { topics: Topic[] }): JSX.Element {
  const troubled = topics.filter(({ message, obstacle }) => message ?? obstacle);
  return (
    <>
      {troubled.slice(0, PROBLEMS_MAX).map((topic) => (
        <p key={topic.name} class="name">
          {stateBadge(topic)} <strong>{topic.name}</strong>: {[topic.message, topic.obstacle].flatMap((text) => (text ? sentence(text) : [])).join(" ")}
        </p>
      ))}
      {troubled.length > PROBLEMS_MAX && <p class="note">Use the filter to see the problems of {plural(troubled.length - PROBLEMS_MAX, "more topic")}.</p>}
      {topics.length > 0 ? <Table label="Mirrored topics" columns={TOPIC_COLUMNS} rows={topics} keyOf={({ name }) => name} /> : <Empty title="No topic matches" />}
    </>
  );
}

function stateBadge({ state, obstacle, failedOver }: Topic): JSX.Element {
  let label = state;
  if (state === "copying" && obstacle !== null) label = "stalled";
  if (state === "promoted" && failedOver) label = "failed over";
  return <Badge tone={TONES[label] ?? "plain"}>{label}</Badge>;
}

function facts({ from, pattern, rateLimit, topics }: Mirror): [string, string][] {
  const lags = topics.filter(({ state }) => state !== "promoted").map(({ lag }) => lag);
  return [
    ["Source", from.replaceAll(",", ", ")],
    ["Topics", pattern ?? "all"],
    ["Lag", lags.length === 0 || lags.includes(null) ? "–" : count(sum(lags))],
    ["Rate", `${bytes(sum(topics.map(({ rate }) => rate)))}/s`],
    ["Rate limit", rateLimit === null ? "unlimited" : `${bytes(rateLimit)}/s`],
  ];
}

function Controls({ mirror, onDone }: { mirror: Mirror; onDone: () => void }): JSX.Element {
  // The dialog is open while this value is defined.
  const [megabytes, setMegabytes] = useState<string>();
  const control = async (action: string, rate?: number | null): Promise<void> => {
    await send("PATCH", path`api/mirrors/${mirror.name}`, { action, rate });
    onDone();
  };
  const toggle = (): void => void control(mirror.paused ? "resume" : "pause").catch((error) => tell(reason(error), true));
  const edit = (): void => setMegabytes(mirror.rateLimit === null ? "" : String(Number(mirror.rateLimit) / MEGABYTE));
  const save = (): Promise<void> => control("rate", megabytes === "" ? null : Math.round(Number(megabytes) * MEGABYTE));
  return (
    <>
      <Change onClick={toggle}>{mirror.paused ? "Resume" : "Pause"}</Change>
      <Change onClick={edit}>Change the rate…</Change>
      {megabytes !== undefined && (
        <FormDialog title="Change the rate" action="Save" onSubmit={save} onClose={() => setMegabytes(undefined)}>
          <Field label="Rate limit (MB/s)" type="number" min={0.01} step="any" placeholder="unlimited" value={megabytes} onChange={setMegabytes} />
        </FormDialog>
      )}
    </>
  );
}
