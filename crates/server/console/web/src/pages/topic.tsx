// One topic: its messages, partitions, tiers, settings, validation, groups, why its leaders changed, statistics, and ACLs.

import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import { get, path, query, send } from "../api";
import { useLoaded, useRate, type Loaded } from "../load";
import { bytes, count, plural, sum } from "../numbers";
import { Change } from "../parts/changes";
import { DeleteDialog } from "../parts/dialog";
import { Badge, Heading, Menu, Tabs } from "../parts/small";
import { Empty, Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { Timeline } from "../parts/timeline";
import { go } from "../route";
import { mayChange, session, tell } from "../state";
import type { GroupRow, History, Topic } from "../types";
import { Rules } from "./access";
import { Lag, State, type Marks } from "./groups";
import { Messages } from "./messages";
import { AddPartitions, DeleteRecords, Partitions, replicationFactor } from "./partitions";
import { Settings } from "./settings";
import { Statistics } from "./statistics";
import { DeletionNote } from "./deleted-topics";
import { Tiers } from "./storage";
import { CopyTopic, RecreateTopic } from "./topic-changes";
import { Health } from "./topics";
import { Validation } from "./validation";

const TABS = [
  ["messages", "Messages"],
  ["partitions", "Partitions"],
  ["tiers", "Tiers"],
  ["settings", "Settings"],
  ["validation", "Validation"],
  ["groups", "Groups"],
  ["leaders", "Leaders"],
  ["statistics", "Statistics"],
  ["access", "Access"],
] as const;
const REFRESH_MS = 5000;

const DIALOGS = { partitions: AddPartitions, copy: CopyTopic, records: DeleteRecords, anew: RecreateTopic };
type Question = keyof typeof DIALOGS | "topic";

export function TopicPage({ name, tab }: { name: string; tab: string }): JSX.Element {
  const loaded = useLoaded(`topic ${name}`, (signal) => get<Topic>(path`api/topics/${name}`, signal), REFRESH_MS);
  const [question, setQuestion] = useState<Question>();
  const { data } = loaded;
  // A topic that was created anew has other records.
  const firstId = useRef<string>(undefined);
  firstId.current ??= data?.id;
  const life = data?.id === firstId.current ? "" : data?.id;
  const close = (): void => setQuestion(undefined);
  const remove = async (): Promise<void> => {
    await send("DELETE", path`api/topics/${name}`);
    tell(`The topic ${name} has been deleted.`);
    go("#/topics");
  };
  const Ask = question && question !== "topic" && DIALOGS[question];
  const isMissing = data === undefined && loaded.error !== undefined;
  return (
    <>
      <Heading up="Topics" title={<span class="name">{name}</span>}>
        {mayChange.value && data && !data.internal && (
          <Menu name="Actions">
            {!data.mirror && <Change onClick={() => setQuestion("partitions")}>Add partitions…</Change>}
            <Change onClick={() => setQuestion("copy")}>Copy the topic…</Change>
            <Change onClick={() => setQuestion("records")}>Delete records…</Change>
            {!data.mirror && <Change look="danger" onClick={() => setQuestion("anew")}>Recreate the topic…</Change>}
            <Change look="danger" onClick={() => setQuestion("topic")}>Delete the topic…</Change>
          </Menu>
        )}
      </Heading>
      <Summary topic={data} />
      {isMissing ? <Show of={loaded}>{() => null}</Show> : <Open key={life} name={name} tab={tab} loaded={loaded} />}
      {question === "topic" && (
        <DeleteDialog what="topic" name={name} onDelete={remove} onClose={close}>
          <p>This deletes the topic and all its records.</p>
          <DeletionNote />
        </DeleteDialog>
      )}
      {Ask && data && <Ask topic={data} onClose={close} onDone={loaded.reload} />}
    </>
  );
}

/** The tabs, and what the open one shows. */
function Open({ name, tab, loaded }: { name: string; tab: string; loaded: Loaded<Topic> }): JSX.Element {
  const tabs = TABS.filter(([id]) => id !== "access" || session.value?.security);
  return (
    <>
      <Tabs label="About this topic" of={tabs} address={path`#/topics/${name}`} open={tab} />
      {tab === "messages" && <Messages topic={name} partitions={loaded.data?.partitions.length} isReadOnly={Boolean(loaded.data?.mirror)} />}
      {tab === "partitions" && <Show of={loaded}>{(topic) => <Partitions topic={topic} />}</Show>}
      {tab === "tiers" && <Tiers topic={name} />}
      {tab === "settings" && <Settings address={path`api/topics/${name}/settings`} />}
      {tab === "validation" && <Validation topic={name} />}
      {tab === "groups" && <GroupsOfTopic topic={name} />}
      {tab === "leaders" && <Leaders topic={name} />}
      {tab === "statistics" && <Statistics topic={name} />}
      {tab === "access" && <Rules topic={name} />}
    </>
  );
}

/** One line that stays in its place while the numbers change. */
function Summary({ topic }: { topic: Topic | undefined }): JSX.Element {
  const ends = topic && sum(topic.partitions.map(({ end }) => end));
  const isPartial = topic?.partitions.some(({ end }) => end === null);
  const rate = useRate(topic, isPartial ? undefined : ends);
  if (topic === undefined || ends === undefined) return <p class="summary"> </p>;
  const starts = sum(topic.partitions.map(({ start }) => start));
  const size = sum(topic.partitions.map((partition) => partition.bytes));
  const tiered = sum(topic.partitions.map(({ tieredBytes = null }) => tieredBytes));
  const offline = topic.partitions.filter(({ leader }) => leader === null).length;
  const moving = topic.partitions.filter(({ adding = [] }) => adding.length > 0).length;
  const outOfSync = topic.partitions.filter((partition) => partition.isr.length < replicationFactor(partition)).length;
  return (
    <p class="summary">
      {topic.internal && <Badge tone="plain">internal</Badge>}
      {topic.mirror && (
        <span>
          <Badge tone="plain">read-only</Badge> copied by the mirror <a href={path`#/mirrors/${topic.mirror}`}>{topic.mirror}</a>
        </span>
      )}
      <span>{plural(topic.partitions.length, "partition")}</span>
      <span>about {plural(String(BigInt(ends) - BigInt(starts)), "record")}{isPartial && " in the available partitions"}</span>
      <span>{tiered === "0" ? bytes(size) : `${bytes(size)} on disk, ${bytes(tiered)} in the bucket`}</span>
      {rate !== null && <span>{count(Math.round(rate))} records/s</span>}
      {moving > 0 && <Badge tone="plain">{count(moving)} moving</Badge>}
      <Health of={{ offline, outOfSync }} />
    </p>
  );
}

function GroupsOfTopic({ topic }: { topic: string }): JSX.Element {
  type Of = Marks & { groups: (Pick<GroupRow, "id" | "state"> & { lag: string | null })[]; unchecked?: number };
  const loaded = useLoaded(`groups of ${topic}`, (signal) => get<Of>(path`api/topics/${topic}/groups`, signal), REFRESH_MS);
  const has = (mark: keyof Marks, id: string): boolean | undefined => loaded.data?.[mark]?.includes(id);
  const columns: Column<Of["groups"][number]>[] = [
    {
      id: "id",
      name: "Group",
      width: "60%",
      cell: ({ id }) => (
        <a class="name" href={path`#/groups/${id}`}>
          {id}
        </a>
      ),
    },
    { id: "state", name: "State", cell: ({ id, state }) => <State of={has("stalled", id) ? "stalled" : state} /> },
    { id: "lag", name: "Lag in this topic", isNumber: true, cell: ({ id, lag }) => <Lag of={lag} isPartial={has("partial", id)} hasUncommitted={has("uncommitted", id)} /> },
  ];
  return (
    <Show of={loaded}>
      {({ groups, unchecked }) => (
        <>
          {unchecked && <p class="note">The cluster has too many groups to check them all: {plural(unchecked, "group")} skipped.</p>}
          {groups.length > 0 ? (
            <Table label="Groups that consume this topic" columns={columns} rows={groups} keyOf={({ id }) => id} />
          ) : (
            <Empty title="No group has committed offsets for this topic">
              Consumers that have no group or never commit don't appear here.
            </Empty>
          )}
        </>
      )}
    </Show>
  );
}

function Leaders({ topic }: { topic: string }): JSX.Element {
  const loaded = useLoaded(
    `leaders of ${topic}`,
    (signal) => get<History>(`why/topic${query({ topic })}`, signal),
    REFRESH_MS,
  );
  return <Show of={loaded}>{(history) => <Timeline histories={[history]} topic={topic} />}</Show>;
}
