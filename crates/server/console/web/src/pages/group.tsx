// One group of any kind: how far it is behind, who reads what, what happened to it, and setting its offsets.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { ApiError, get, path, query, send } from "../api";
import { useLoaded } from "../load";
import { compareNames, count, plural, ranges, sum } from "../numbers";
import { Change } from "../parts/changes";
import { Chart, useCourse } from "../parts/chart";
import { DeleteDialog } from "../parts/dialog";
import { SaveCsv } from "../parts/save";
import { Facts, Heading } from "../parts/small";
import { Empty, Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { Events } from "../parts/timeline";
import { go } from "../route";
import { tell } from "../state";
import { command } from "../text";
import type { Group, GroupHappened, GroupPartition, History, Member } from "../types";
import { Lag, State } from "./groups";
import { DeleteOffsets, ResetOffsets, isShare, resetSetting } from "./offsets";
import { QueueNotes, WAIT_COLUMNS, hasWaits, waitFacts } from "./queue";
import { Settings } from "./settings";
import { Statuses, Threads, Topology } from "./streams";
import { UndoReset } from "./undo-reset";

const REFRESH_MS = 2000;
const ENTRIES_MAX = 200;
const CAUSES_MAX = 5;
/** The settings that apply to each type of group. Classic groups have none. */
const SETTINGS: Record<string, RegExp> = { share: /^(share|klamm\.share|errors)\./, consumer: /^consumer\./, streams: /^streams\./ };

export function GroupPage({ id }: { id: string }): JSX.Element {
  const loaded = useLoaded(`group ${id}`, (signal) => get<Group>(path`api/groups/${id}`, signal), REFRESH_MS);
  const [question, setQuestion] = useState<"reset" | "undo" | "forget" | "delete">();
  const close = (): void => setQuestion(undefined);
  const remove = async (): Promise<void> => {
    await send("DELETE", path`api/groups/${id}`);
    tell(`The group ${id} has been deleted.`);
    go("#/groups");
  };
  const { data } = loaded;
  return (
    <>
      <Heading up="Groups" title={<span class="name">{id}</span>}>
        {data && <Change onClick={() => setQuestion("reset")}>Reset offsets…</Change>}
        {data && <Change onClick={() => setQuestion("undo")}>Undo reset…</Change>}
        {data && <Change onClick={() => setQuestion("forget")}>Delete offsets…</Change>}
        {data && <Change look="danger" onClick={() => setQuestion("delete")}>Delete…</Change>}
      </Heading>
      <Show of={loaded}>{(group) => <Details group={group} />}</Show>
      {data && data.type in SETTINGS && (
        <>
          <h2>Settings</h2>
          <Settings address={path`api/groups/${id}/settings`} only={SETTINGS[data.type]} />
        </>
      )}
      <h2>History</h2>
      <Happened id={id} coordinator={data?.coordinator} />
      {question === "reset" && data && <ResetOffsets group={data} onClose={close} onDone={loaded.reload} />}
      {question === "undo" && data && <UndoReset group={data} onClose={close} onDone={loaded.reload} />}
      {question === "forget" && data && <DeleteOffsets group={data} onClose={close} onDone={loaded.reload} />}
      {question === "delete" && (
        <DeleteDialog what="group" name={id} onDelete={remove} onClose={close}>
          <p>This deletes the group's offsets. Consumers that rejoin fall back to {resetSetting(data)}.</p>
        </DeleteDialog>
      )}
    </>
  );
}

function Details({ group }: { group: Group }): JSX.Element {
  const lag = sum(group.partitions.map((partition) => partition.lag));
  const unknown = group.partitions.filter(({ lag }) => lag === null);
  const unavailable = unknown.filter(({ end }) => end === null).length;
  const uncommitted = unknown.length - unavailable;
  const unread = sum(unknown.map(({ records }) => records ?? null));
  const stalls = group.partitions.filter(({ stall }) => stall);
  const activity: [string, JSX.Element | string][] = [
    ["In flight", count(sum(group.partitions.map(({ inFlight }) => inFlight ?? null)))],
    ["Redeliveries", count(sum(group.partitions.map(({ redeliveries }) => redeliveries ?? null)))],
    ...waitFacts(group),
  ];
  const { deadLetterTopic, deadLetterFault } = group;
  if (typeof deadLetterTopic === "string") {
    const link = <a class="name" href={path`#/dead-letters/${deadLetterTopic}`}>{deadLetterTopic}</a>;
    activity.push(["Dead-letter topic", deadLetterTopic === "" ? "none" : link]);
  }
  const course = useCourse(group, unavailable > 0 ? null : Number(lag));
  const members = useMemo(() => new Map(group.members.map((member) => [member.id, member])), [group]);
  const sorted = useMemo(
    () => [...group.partitions].sort((a, b) => compareNames(a.topic, b.topic) || a.partition - b.partition),
    [group],
  );
  return (
    <>
      <Facts
        of={[
          ["State", <State of={stalls.length > 0 ? "stalled" : group.state} />],
          ["Lag", <Lag of={lag} isPartial={unavailable > 0} hasUncommitted={unread !== "0"} />],
          ...(isShare(group) ? activity : []),
          ["Members", count(group.members.length)],
          ["Coordinator", `node ${group.coordinator}`],
          ["Protocol", [group.type, group.assignor].filter(Boolean).join(", ")],
        ]}
      />
      {group.streams && <Statuses of={group.streams.statuses} />}
      {[...new Set(stalls.map(({ stall }) => stall))].slice(0, CAUSES_MAX).map((cause) => (
        <p key={cause} class="problem">
          The queue is stalled in {plural(stalls.filter(({ stall }) => stall === cause).length, "partition")}: {cause}
        </p>
      ))}
      <QueueNotes group={group} />
      {deadLetterFault && stalls.length === 0 && <p class="problem">The first rejected record will stall the queue: {deadLetterFault}</p>}
      {unavailable > 0 && <p class="note">The total lag excludes {plural(unavailable, "unavailable partition")}.</p>}
      {uncommitted > 0 && (
        <p class="note">
          The total lag excludes {plural(uncommitted, "partition")} without {isShare(group) ? "a start offset or a leader" : "a committed offset"}
          {unread !== "0" && `, with about ${plural(unread, "record")}`}.
        </p>
      )}
      <Chart label="Total lag" points={course} format={(lag) => count(Math.round(lag))} />
      <header class="heading">
        <h2>Partitions</h2>
        <SaveCsv name="offsets" rows={() => sorted.map(({ topic, partition, ...rest }) => ({ topic, partition, ...rest }))} />
      </header>
      {sorted.length > 0 ? (
        <Table
          label="Partitions and their lag"
          columns={isShare(group) ? SHARE_COLUMNS : partitionColumns(members)}
          rows={sorted}
          keyOf={placeOf}
        />
      ) : (
        <Empty title="The group has no assigned partitions or committed offsets" />
      )}
      {hasWaits(group) && (
        <>
          <h2>Backoff and key order</h2>
          <Table label="Waiting and blocked records" columns={[...PLACE_COLUMNS, ...WAIT_COLUMNS]} rows={sorted} keyOf={placeOf} />
        </>
      )}
      {group.streams && <Topology of={group.streams.subtopologies} />}
      <h2>Members</h2>
      {group.members.length > 0 ? (
        <Members group={group} />
      ) : (
        <Empty title="The group has no active members">
          {isShare(group) ? "A share group keeps its progress until it is deleted." : "Committed offsets are kept until their retention period ends."}
        </Empty>
      )}
    </>
  );
}

function Members({ group }: { group: Group }): JSX.Element {
  if (group.streams) return <Threads of={group.streams.threads} />;
  return <Table label="Members" columns={MEMBER_COLUMNS} rows={group.members} keyOf={({ id }) => id} />;
}

const placeOf = ({ topic, partition }: GroupPartition): string => `${topic}/${partition}`;

const PLACE_COLUMNS: Column<GroupPartition>[] = [
  {
    id: "topic",
    name: "Topic",
    width: "30%",
    cell: ({ topic }) => (
      <a class="name" href={path`#/topics/${topic}/messages`}>
        {topic}
      </a>
    ),
  },
  { id: "partition", name: "Partition", isNumber: true, cell: ({ partition }) => partition },
];

const orDash = (value: string | null | undefined): string => (value === null || value === undefined ? "–" : count(value));

const SHARE_COLUMNS: Column<GroupPartition>[] = [
  ...PLACE_COLUMNS,
  { id: "start", name: "Start offset", isNumber: true, isExtra: true, cell: ({ committed }) => orDash(committed) },
  { id: "end", name: "End offset", isNumber: true, isExtra: true, cell: ({ end }) => orDash(end) },
  { id: "lag", name: "Lag", isNumber: true, cell: ({ lag }) => orDash(lag) },
  { id: "inFlight", name: "In flight", isNumber: true, cell: ({ inFlight }) => orDash(inFlight) },
  { id: "redeliveries", name: "Redeliveries", isNumber: true, isExtra: true, width: "9em", cell: ({ redeliveries }) => orDash(redeliveries) },
  { id: "consumers", name: "Consumers", isNumber: true, isExtra: true, cell: ({ consumers }) => consumers },
];

function partitionColumns(members: ReadonlyMap<string, Member>): Column<GroupPartition>[] {
  return [
    ...PLACE_COLUMNS,
    {
      id: "committed",
      name: "Committed offset",
      isNumber: true,
      isExtra: true,
      cell: ({ committed }) => (committed === null ? <span class="faint">none</span> : count(committed)),
    },
    { id: "end", name: "End offset", isNumber: true, isExtra: true, cell: ({ end }) => orDash(end) },
    { id: "lag", name: "Lag", isNumber: true, cell: ({ lag, end }) => <Lag of={lag} isPartial={end === null} /> },
    {
      id: "member",
      name: "Consumer",
      isExtra: true,
      width: "25%",
      cell: ({ member }) => {
        const reader = member === null ? undefined : members.get(member);
        if (member === null) return <span class="faint">unassigned</span>;
        return <span title={member}>{reader ? `${reader.clientId} at ${reader.host.replace(/^\//, "")}` : member}</span>;
      },
    },
  ];
}

const MEMBER_COLUMNS: Column<Member>[] = [
  { id: "client", name: "Client id", cell: ({ clientId }) => clientId },
  { id: "host", name: "Host", cell: ({ host }) => host.replace(/^\//, "") },
  { id: "id", name: "Member id", isExtra: true, width: "30%", cell: ({ id, instance }) => instance ?? id },
  {
    id: "partitions",
    name: "Partitions",
    width: "35%",
    cell: ({ partitions }) => {
      const topics = new Map<string, number[]>();
      for (const { topic, partition } of partitions) topics.set(topic, [...(topics.get(topic) ?? []), partition]);
      const of = [...topics].map(([topic, all]) => `${topic}: ${ranges(all.sort((a, b) => a - b))}`);
      return of.length > 0 ? of.join("; ") : <span class="faint">none</span>;
    },
  },
];

type Told = History<GroupHappened> & { isElsewhere?: boolean };

/** Only the group's coordinator knows its history; other nodes answer with this status. */
const ELSEWHERE = 421;

async function historyOf(id: string, signal: AbortSignal): Promise<Told> {
  try {
    return await get<Told>(`why/group${query({ group: id })}`, signal);
  } catch (error) {
    if (error instanceof ApiError && error.status === ELSEWHERE) return { entries: [], isElsewhere: true };
    throw error;
  }
}

function Happened({ id, coordinator }: { id: string; coordinator: number | undefined }): JSX.Element {
  const loaded = useLoaded(`history of ${id}`, (signal) => historyOf(id, signal), 5000);
  const isBad = (what: string): boolean => ["member_removed", "unowned", "not_ready", "shutdown_requested"].includes(what);
  return (
    <Show of={loaded}>
      {({ entries, isElsewhere }) => {
        if (isElsewhere) {
          return (
            <Empty title={`Node ${coordinator ?? ""} keeps the history of this group`}>
              Open the console of that node, or run <code>{command(["klamm", "group", "why"], id)}</code>
            </Empty>
          );
        }
        if (entries.length === 0) {
          return <Empty title="No events yet">Joins, departures and rebalances appear here with their reasons.</Empty>;
        }
        const newest = [...entries].reverse().slice(0, ENTRIES_MAX);
        return (
          <Events
            of={newest.map(({ at_ms, text, happened }) => ({
              at: at_ms,
              text,
              tone: isBad(happened.what) ? "warning" : "plain",
            }))}
          />
        );
      }}
    </Show>
  );
}
