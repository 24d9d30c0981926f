// The cluster: its nodes, its quorum, what it writes and reads, and every change of leader with its cause.

import type { JSX } from "preact";
import { useMemo, useRef } from "preact/hooks";
import { get, query } from "../api";
import { useLoaded, type Loaded } from "../load";
import { bytes, compareNames, count, skew } from "../numbers";
import { DownBadge, downNodes, hasController } from "../parts/outage";
import { Problems } from "../parts/problems";
import { Badge, Facts, Heading } from "../parts/small";
import { Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { Timeline } from "../parts/timeline";
import { showTime } from "../state";
import type { Broker, Cluster, Health, History } from "../types";
import { Disk } from "./broker";
import { ClusterRates } from "./metrics";
import { loadTopics } from "./topics";

const REFRESH_MS = 5000;
/** The timeline asks about so many topics; others have one of their own. */
const TOPICS_MAX = 200;
const AT_ONCE = 4;
const ENTRIES_OF_TOPIC = 100;

type ClusterHistory = History & { applied_index: number; cordoned?: number[]; disk_full?: number[] };

export function ClusterPage(): JSX.Element {
  const history = useLoaded("changes", (signal) => get<ClusterHistory>("why/cluster", signal), REFRESH_MS);
  const loaded = useLoaded("cluster", (signal) => get<Cluster>("api/cluster", signal), REFRESH_MS);
  return (
    <>
      <Heading title="Cluster" />
      <Problems />
      <Show of={loaded}>{(cluster) => <Details cluster={cluster} history={history.data} />}</Show>
      <h2>History</h2>
      <Changes cluster={history} />
    </>
  );
}

function Details({ cluster, history }: { cluster: Cluster; history: ClusterHistory | undefined }): JSX.Element {
  const { brokers, quorum, health = [] } = cluster;
  const up = brokers.map(({ id }) => id).filter((id) => !downNodes.value.includes(id));
  return (
    <>
      <Facts
        of={[
          ["Nodes", `${up.length} of ${brokers.length} up`],
          ["Topics", count(cluster.topics)],
          ["Partitions", count(cluster.partitions)],
          ["Under-replicated", <Badge tone={cluster.outOfSync > 0 ? "warning" : "good"}>{count(cluster.outOfSync)}</Badge>],
          ["Offline", <Badge tone={cluster.offline > 0 ? "bad" : "good"}>{count(cluster.offline)}</Badge>],
          ["Active controller", cluster.controller === null || !hasController.value ? <Badge tone="bad">none</Badge> : `node ${cluster.controller}`],
          ["Cluster id", <code>{cluster.id}</code>],
        ]}
      />
      <h2>Nodes</h2>
      <Table label="Nodes" columns={brokerColumns(brokers, health, history)} rows={brokers} keyOf={({ id }) => String(id)} />
      {health.length > 0 && <Latencies of={health} />}
      <ClusterRates nodes={up} />
      {quorum && <Quorum of={quorum} />}
    </>
  );
}

function HealthBadges({ of }: { of: Health | undefined }): JSX.Element {
  return (
    <>
      {of?.isSlow && <Badge tone="bad">slow</Badge>} {of?.isDemoted && <Badge tone="warning">demoted</Badge>}{" "}
      {of?.isBehind && <Badge tone="bad">behind</Badge>}
    </>
  );
}

const latency = (ms: number | null): string => (ms === null ? "–" : `${ms < 10 ? ms.toFixed(1) : count(Math.round(ms))} ms`);

const LATENCY_COLUMNS: Column<Health>[] = [
  {
    id: "id",
    name: "Node",
    cell: (row) => (
      <>
        {row.id} <HealthBadges of={row} />
      </>
    ),
  },
  { id: "sync", name: "Syncs", isNumber: true, cell: ({ syncMs }) => latency(syncMs) },
  { id: "pause", name: "Pauses", isNumber: true, cell: ({ pauseMs }) => latency(pauseMs) },
  { id: "follower", name: "Replication to it", isNumber: true, cell: ({ asFollowerMs }) => latency(asFollowerMs) },
  { id: "leader", name: "Replication from it", isNumber: true, isExtra: true, cell: ({ asLeaderMs }) => latency(asLeaderMs) },
];

function Latencies({ of }: { of: Health[] }): JSX.Element {
  return (
    <section>
      <h2 title="The controller compares these figures of the last seconds to find a slow node.">Latencies</h2>
      <Table label="Latencies" columns={LATENCY_COLUMNS} rows={of} keyOf={({ id }) => String(id)} />
    </section>
  );
}

function Quorum({ of: { leader, voters } }: { of: NonNullable<Cluster["quorum"]> }): JSX.Element {
  const columns: Column<(typeof voters)[number]>[] = [
    {
      id: "id",
      name: "Node",
      cell: ({ id }) => (
        <>
          {id} {id === leader && hasController.value && <Badge tone="good">leader</Badge>} <DownBadge node={id} />
        </>
      ),
    },
    { id: "lag", name: "Lag", isNumber: true, cell: ({ lag }) => (lag === null ? "–" : count(lag)) },
    { id: "at", name: "Last caught up", isNumber: true, width: "45%", cell: ({ lastCaughtUp }) => showTime(lastCaughtUp) },
  ];
  return (
    <section>
      <h2 title="The quorum stores the cluster metadata, and needs a majority of its voters.">Controller quorum</h2>
      <Table label="Quorum voters" columns={columns} rows={voters} keyOf={({ id }) => String(id)} />
    </section>
  );
}

/** A count of a node, and its skew: how much more or less that is than the mean of all nodes. */
function Share({ of, among, what }: { of: Broker; among: Broker[]; what: "leaders" | "replicas" }): JSX.Element {
  const uneven = skew(of[what], among.map((broker) => broker[what]));
  return (
    <>
      {uneven !== "" && (
        <span class="faint" title="Skew from the mean of all nodes">
          {uneven}{" "}
        </span>
      )}
      {count(of[what])}
    </>
  );
}

const brokerColumns = (all: Broker[], health: Health[], history?: ClusterHistory): Column<Broker>[] => [
  {
    id: "id",
    name: "Node",
    width: "4em",
    cell: ({ id }) => (
      <a href={`#/cluster/${id}`} title="Settings, disk and metrics">
        {id}
      </a>
    ),
  },
  {
    id: "address",
    name: "Address",
    width: "22%",
    cell: ({ id, host, port, rack }) => (
      <>
        {host}:{port} {rack && <span class="faint">{rack}</span>} <DownBadge node={id} />{" "}
        <HealthBadges of={health.find((one) => one.id === id)} />{" "}
        {history?.cordoned?.includes(id) && <Badge tone="warning">cordoned</Badge>}{" "}
        {history?.disk_full?.includes(id) && <Badge tone="bad">disk full</Badge>}
      </>
    ),
  },
  { id: "leaders", name: "Leaders", isNumber: true, cell: (row) => <Share of={row} among={all} what="leaders" /> },
  { id: "replicas", name: "Replicas", isNumber: true, isExtra: true, cell: (row) => <Share of={row} among={all} what="replicas" /> },
  { id: "inSync", name: "In-sync replicas", isNumber: true, isExtra: true, cell: ({ inSync }) => count(inSync) },
  { id: "bytes", name: "Log size", isNumber: true, cell: (row) => (row.bytes === null ? "–" : bytes(row.bytes)) },
  { id: "disk", name: "Disk", isExtra: true, width: "29%", cell: ({ disk }) => <Disk of={disk} /> },
];

/** The histories of the cluster and of its topics. Those of topics are read again only when metadata have changed. */
function Changes({ cluster }: { cluster: Loaded<ClusterHistory> }): JSX.Element {
  const index = cluster.data?.applied_index;
  const loaded = useLoaded(index === undefined ? null : `changes of topics ${index}`, changesOfTopics);
  const topics = useRef(loaded.data);
  topics.current = loaded.data ?? topics.current;
  const { of = [], leftOut = 0 } = topics.current ?? {};
  const histories = useMemo(() => (cluster.data ? [cluster.data, ...of] : []), [cluster.data, of]);
  return (
    <Show of={cluster}>
      {() => (
        <>
          {leftOut > 0 && (
            <p class="note">
              This history covers the first {TOPICS_MAX} topics. For other topics, see their Leaders tab.
            </p>
          )}
          <Timeline histories={histories} />
        </>
      )}
    </Show>
  );
}

async function changesOfTopics(signal: AbortSignal): Promise<{ of: History[]; leftOut: number }> {
  const { topics } = await loadTopics(signal);
  const names = topics.sort((a, b) => Number(a.internal) - Number(b.internal) || compareNames(a.name, b.name));
  const asked = names.slice(0, TOPICS_MAX).map(({ name }) => name);
  const of = await inTurn(asked, (topic) => get<History>(`why/topic${query({ topic, max: ENTRIES_OF_TOPIC })}`, signal));
  return { of, leftOut: names.length - asked.length };
}

/** Asks about many things, a few at a time. What fails, such as a topic that was just deleted, is left out. */
async function inTurn<T, R>(items: T[], run: (item: T) => Promise<R>): Promise<R[]> {
  const results: R[] = [];
  const rest = [...items];
  const worker = async (): Promise<void> => {
    for (let item = rest.shift(); item !== undefined; item = rest.shift()) {
      try {
        results.push(await run(item));
      } catch {
        // See above.
      }
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, worker));
  return results;
}
