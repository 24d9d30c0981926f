// The disks of all brokers, the backups, and the tiers of one topic.

import type { JSX } from "preact";
import { get, path, reason, send, sentence } from "../api";
import { useLoaded } from "../load";
import { bytes, compareNumbers, count, difference, plural } from "../numbers";
import { Change } from "../parts/changes";
import { Badge, Facts, Heading, Tabs } from "../parts/small";
import { Empty, Problem, Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { showTime, tell } from "../state";
import { duration } from "../time";
import type { Broker } from "../types";
import { Disk } from "./broker";
import { Scrub } from "./scrub";

const TABS = [
  ["disks", "Disks"],
  ["scrub", "Scrub"],
  ["backups", "Backups"],
] as const;
const REFRESH_MS = 5000;
/** Each list of the points costs requests to the store. */
const POINTS_REFRESH_MS = 30000;

export function Storage({ tab }: { tab: string }): JSX.Element {
  return (
    <>
      <Heading title="Storage" />
      <Tabs label="About storage" of={TABS} address="#/storage" open={tab} />
      {tab === "disks" && <Disks />}
      {tab === "scrub" && <Scrub />}
      {tab === "backups" && <Backups />}
    </>
  );
}

interface Directory {
  broker: number;
  path: string;
  failure: string | null;
  cordoned: boolean;
  saturated: boolean;
  disk: Broker["disk"];
  replicas: number;
  arriving: number;
  bytes: string;
}

const DISK_COLUMNS: Column<Directory>[] = [
  { id: "broker", name: "Node", width: "4em", cell: ({ broker }) => <a href={`#/cluster/${broker}/disk`}>{broker}</a> },
  {
    id: "path",
    name: "Directory",
    width: "38%",
    cell: (row) => (
      <>
        <code>{row.path}</code> {row.failure !== null && <Badge tone="bad">offline</Badge>} {row.cordoned && <Badge tone="warning">cordoned</Badge>}{" "}
        {row.saturated && <Badge tone="warning">saturated</Badge>} {row.arriving > 0 && <Badge tone="plain">{count(row.arriving)} arriving</Badge>}
      </>
    ),
  },
  { id: "replicas", name: "Replicas", isNumber: true, cell: (row) => (row.failure === null ? count(row.replicas) : "–") },
  { id: "bytes", name: "Log size", isNumber: true, cell: (row) => (row.failure === null ? bytes(row.bytes) : "–") },
  { id: "disk", name: "Disk", isExtra: true, width: "29%", cell: (row) => row.failure ?? <Disk of={row.disk} /> },
];

function Disks(): JSX.Element {
  const loaded = useLoaded("disks", (signal) => get<{ disks: Directory[]; silent: number[] }>("api/disks", signal), REFRESH_MS);
  return (
    <Show of={loaded}>
      {({ disks, silent }) => (
        <>
          {silent.length > 0 && <p class="note">The disks of nodes that are down are not listed: {silent.join(", ")}.</p>}
          <Table isUneven label="Data directories" columns={DISK_COLUMNS} rows={disks} keyOf={(row) => `${row.broker} ${row.path}`} />
          <p class="note">
            A <a href="#/balancing/new">plan</a> evens out the disks, or drains one.
          </p>
        </>
      )}
    </Show>
  );
}

interface BackupStatus {
  maxLossMs: number | null;
  retentionMs: number | null;
  possibleLossMs: number | null;
  isLate: boolean;
  problem: string | null;
  bytesUploaded: string;
  bytesLeft: string;
  newest: { at: number; durationMs: number; partitions: number; bytes: string } | null;
  excludedTopics: string[];
  bucket: string | null;
  generation: string | null;
  verifiedAt: number | null;
  damage: string[];
  conflict: string | null;
  inheritedBytes: string;
}

function Backups(): JSX.Element {
  const loaded = useLoaded("backups", (signal) => get<BackupStatus>("api/backups", signal), REFRESH_MS);
  const request = (): void =>
    void send("POST", "api/backups", {}).then(
      () => tell("A restore point has been requested."),
      (error) => tell(reason(error), true),
    );
  return (
    <Show of={loaded}>
      {(status) =>
        status.maxLossMs === null && status.conflict !== null ? (
          <Problem text={sentence(status.conflict)} />
        ) : status.maxLossMs === null ? (
          <Empty title="Backups are off">
            Give the brokers a bucket, and set the cluster setting <code>klamm.backup.max.loss.ms</code>.
          </Empty>
        ) : (
          <>
            <div class="bar">
              <Change onClick={request}>Take a restore point</Change>
            </div>
            <BackupDetails of={status} limit={status.maxLossMs} />
            {status.newest !== null && <Points of={status} />}
          </>
        )
      }
    </Show>
  );
}

function BackupDetails({ of, limit }: { of: BackupStatus; limit: number }): JSX.Element {
  const { newest, problem, bytesLeft, bytesUploaded, excludedTopics } = of;
  const loss = newest === null ? "everything" : duration(of.possibleLossMs ?? 0);
  return (
    <>
      <Facts
        of={[
          ["A restore would lose", <Badge tone={of.isLate ? "bad" : newest === null ? "warning" : "good"}>{loss}</Badge>],
          ["Limit", duration(limit)],
          ["Newest restore point", newest === null ? "none yet" : showTime(newest.at)],
          ["Its records", newest === null ? "–" : `${bytes(newest.bytes)} in ${plural(newest.partitions, "partition")}`],
          ["Points are kept for", duration(of.retentionMs ?? 0)],
          ["Last verified", of.verifiedAt === null ? "not yet" : showTime(of.verifiedAt)],
          ["Bucket", <code>{of.bucket ?? "–"}</code>],
        ]}
      />
      {bytesLeft !== "0" && <p>Uploading: {bytes(bytesUploaded)} done, about {bytes(bytesLeft)} left.</p>}
      {of.conflict !== null && <Problem text={sentence(of.conflict)} />}
      {problem !== null && problem !== of.conflict && <Problem text={sentence(problem)} />}
      {of.damage.map((line) => <Problem key={line} text={`Damage in ${line}.`} />)}
      {of.inheritedBytes !== "0" && <Problem text={`This cluster still reads ${bytes(of.inheritedBytes)} from another cluster's objects. Keep them until they are copied.`} />}
      {excludedTopics.length > 0 && <p class="note">The records of these topics are not backed up: {excludedTopics.join(", ")}.</p>}
    </>
  );
}

interface Point {
  number: string;
  at: number;
  isBroken: boolean;
  isDisputed: boolean;
}

const flaw = ({ isBroken, isDisputed }: Point): JSX.Element | null => (isBroken || isDisputed ? <> <Badge tone="bad">{isBroken ? "broken" : "disputed"}</Badge></> : null);

const POINT_COLUMNS: Column<Point>[] = [
  { id: "number", name: "Point", isNumber: true, width: "8em", cell: ({ number }) => number },
  // A rounded or local time would choose another point in `--as-of`.
  { id: "at", name: "Time", cell: (point) => <>{new Date(point.at).toISOString().replace("T", " ")}{flaw(point)}</> },
  { id: "command", name: "Restore a topic", isExtra: true, width: "55%", cell: ({ number }) => <code>klamm backup restore TOPIC --as NAME --point {number}</code> },
];

function Points({ of }: { of: BackupStatus }): JSX.Element {
  const loaded = useLoaded("points", (signal) => get<{ points: Point[]; total: number }>("api/backups/points", signal), POINTS_REFRESH_MS);
  return (
    <Show of={loaded}>
      {({ points, total }) => (
        <>
          <p class="note">
            To restore everything, run this on a new cluster: <code>klamm cluster restore --from {of.bucket} --generation={of.generation}</code>
          </p>
          <Table label="Restore points" columns={POINT_COLUMNS} rows={points} keyOf={({ number, at }) => `${number} ${at}`} />
          {total > points.length && <p class="note"><code>klamm backup list --all</code> also lists {plural(total - points.length, "older point")}.</p>}
        </>
      )}
    </Show>
  );
}

interface PartitionTiers {
  partition: number;
  offsets: { start: string; localStart: string; tieredEnd: string | null; end: string; waiting: string } | null;
  localBytes: string | null;
  tieredBytes: string | null;
}

/** `end` is exclusive. */
const range = (start: string, end: string): string => (compareNumbers(start, end) < 0 ? `${count(start)} – ${count(difference(end, "1"))}` : "none");
const size = (value: string | null): string => (value === null ? "–" : bytes(value));

const TIER_COLUMNS: Column<PartitionTiers>[] = [
  { id: "partition", name: "Partition", width: "6em", cell: ({ partition }) => partition },
  { id: "tiered", name: "In the bucket", isNumber: true, cell: ({ offsets }) => (offsets ? range(offsets.start, offsets.tieredEnd ?? offsets.start) : "unknown") },
  { id: "tieredBytes", name: "Bucket size", isNumber: true, isExtra: true, cell: (row) => size(row.tieredBytes) },
  { id: "local", name: "On the leader's disk", isNumber: true, cell: ({ offsets }) => (offsets ? range(offsets.localStart, offsets.end) : "unknown") },
  { id: "localBytes", name: "Disk size", isNumber: true, isExtra: true, cell: (row) => size(row.localBytes) },
  { id: "waiting", name: "Not uploaded", isNumber: true, cell: ({ offsets }) => (offsets ? count(offsets.waiting) : "–") },
];

export function Tiers({ topic }: { topic: string }): JSX.Element {
  const address = path`api/topics/${topic}/tiers`;
  const loaded = useLoaded(address, (signal) => get<{ partitions: PartitionTiers[] }>(address, signal), REFRESH_MS);
  return (
    <Show of={loaded}>
      {({ partitions }) => (
        <>
          {partitions.every(({ offsets }) => offsets?.tieredEnd === null) && (
            <p class="note">
              No records are in the bucket. A topic uploads while its setting <code>remote.storage.enable</code> is true.
            </p>
          )}
          <Table label="Tiers" columns={TIER_COLUMNS} rows={partitions} keyOf={({ partition }) => String(partition)} />
        </>
      )}
    </Show>
  );
}
