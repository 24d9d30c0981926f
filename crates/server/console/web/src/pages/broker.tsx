// One broker: its settings, what takes up its disk, and its metrics.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { get, path } from "../api";
import { useLoaded } from "../load";
import { bytes, compareNames, compareNumbers, count, sum } from "../numbers";
import { downNodes } from "../parts/outage";
import { Badge, Facts, Filter, Heading, Tabs } from "../parts/small";
import { Empty, Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import type { Broker, Place } from "../types";
import { Metrics } from "./metrics";
import { Settings } from "./settings";

type Replica = Place & { bytes: string };

interface Directory {
  path: string;
  failure?: string | null;
  disk: Broker["disk"];
  replicas: Replica[];
}

const TABS = [
  ["settings", "Settings"],
  ["disk", "Disk"],
  ["metrics", "Metrics"],
] as const;
const REFRESH_MS = 5000;

export function BrokerPage({ id, tab }: { id: string; tab: string }): JSX.Element {
  const isDown = downNodes.value.includes(Number(id));
  return (
    <>
      <Heading up="Cluster" title={`Node ${id}`} />
      <Tabs label="About this node" of={TABS} address={path`#/cluster/${id}`} open={tab} />
      {isDown && <Empty title="This node is down">Settings, disk usage and metrics will appear when it is up again.</Empty>}
      {!isDown && tab === "settings" && <Settings address={path`api/brokers/${id}/settings`} sharedAt="api/cluster/settings" />}
      {!isDown && tab === "disk" && <Directories id={id} />}
      {!isDown && tab === "metrics" && <Metrics id={id} />}
    </>
  );
}

function Directories({ id }: { id: string }): JSX.Element {
  const address = path`api/brokers/${id}/directories`;
  const loaded = useLoaded(address, (signal) => get<{ directories: Directory[] }>(address, signal), REFRESH_MS);
  return <Show of={loaded}>{({ directories }) => directories.map((one) => <Replicas key={one.path} of={one} />)}</Show>;
}

const COLUMNS: Column<Replica>[] = [
  { id: "topic", name: "Topic", width: "55%", cell: ({ topic }) => <a class="name" href={path`#/topics/${topic}/partitions`}>{topic}</a> },
  { id: "partition", name: "Partition", isNumber: true, cell: ({ partition }) => partition },
  { id: "bytes", name: "Size", isNumber: true, cell: (row) => bytes(row.bytes) },
];

/** The largest come first. */
function Replicas({ of }: { of: Directory }): JSX.Element {
  const [filter, setFilter] = useState("");
  const rows = useMemo(() => {
    const found = of.replicas.filter(({ topic }) => topic.toLowerCase().includes(filter.trim().toLowerCase()));
    return found.sort((a, b) => compareNumbers(b.bytes, a.bytes) || compareNames(a.topic, b.topic) || a.partition - b.partition);
  }, [of, filter]);
  return (
    <section class="directory">
      <Facts
        of={[
          ["Log directory", <code>{of.path}</code>],
          ["Replicas", `${count(of.replicas.length)}, totalling ${bytes(sum(of.replicas.map((replica) => replica.bytes)))}`],
          ["Disk", of.failure ? <><Badge tone="bad">offline</Badge> {of.failure}</> : <Disk of={of.disk} />],
        ]}
      />
      <div class="bar">
        <Filter label="Filter topics" value={filter} onChange={setFilter} />
      </div>
      <Table label="Replicas" columns={COLUMNS} rows={rows} keyOf={({ topic, partition }) => `${topic}/${partition}`} />
    </section>
  );
}

export function Disk({ of }: { of: Broker["disk"] }): JSX.Element {
  const total = Number(of?.total ?? 0);
  if (of === null || total <= 0) return <span class="faint">unknown</span>;
  const used = total - Number(of.free);
  return (
    <span class="disk">
      <meter aria-label="Used" min={0} max={1} high={0.85} optimum={0} value={used / total} />
      {bytes(of.free)} free of {bytes(total)}
    </span>
  );
}
