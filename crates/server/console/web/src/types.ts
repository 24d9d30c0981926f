// What the server answers. Offsets, sizes and other numbers of 64 bits are strings.

export interface Session {
  user: string | null;
  cluster: string;
  version: string;
  /** Whether this console may change anything. */
  changes: boolean;
  /** Whether the cluster has logins or ACLs. */
  security: boolean;
  /** Whether the schema registry is served, too. */
  schemas: boolean;
  /** Whether `klamm dev` serves the page, which can break its nodes. */
  dev: boolean;
}

export interface TopicRow {
  name: string;
  internal: boolean;
  partitions: number;
  replicas: number;
  /** Partitions without a leader. */
  offline: number;
  /** Partitions with a replica that is out of sync. */
  outOfSync: number;
}

export interface TopicSize {
  /** The size in the bucket, if the topic is tiered. */
  tieredBytes?: string | null;
  /** About right only: compaction and transactions leave gaps. */
  records: string | null;
  bytes: string | null;
  newest: number | null;
  /** The mirror that keeps the topic read-only. */
  mirror?: string;
}

export interface Partition {
  partition: number;
  leader: number | null;
  epoch: number;
  replicas: number[];
  isr: number[];
  /** The replicas that a reassignment is adding. Older nodes omit the list. */
  adding?: number[];
  start: string | null;
  end: string | null;
  bytes: string | null;
  /** The size in the bucket. Older nodes omit it. */
  tieredBytes?: string | null;
}

export interface Topic {
  name: string;
  id: string;
  internal: boolean;
  /** The mirror that keeps the topic read-only. */
  mirror?: string | null;
  partitions: Partition[];
}

export interface Setting {
  name: string;
  value: string | null;
  source: string;
  isDefault: boolean;
  readOnly: boolean;
  sensitive: boolean;
  description: string | null;
}

export interface GroupRow {
  id: string;
  state: string;
  type: string;
  protocol: string;
  /** Null if there are too many groups to count. */
  members: number | null;
}

export interface Place {
  topic: string;
  partition: number;
}

export interface Member {
  id: string;
  clientId: string;
  host: string;
  instance: string | null;
  partitions: Place[];
}

export interface GroupPartition extends Place {
  /** Null if the group has committed nothing here. For a share group, this is the start offset. */
  committed: string | null;
  end: string | null;
  lag: string | null;
  /** About how many records the partition holds. Share groups lack this field. */
  records?: string | null;
  member: string | null;
  metadata: string | null;
  /** Only share groups have the remaining fields. */
  inFlight?: string | null;
  redeliveries?: string | null;
  consumers?: number;
  /** Why the group cannot make progress here. */
  stall?: string | null;
  /** Null unless the group has a backoff or key order. */
  waiting?: string | null;
  blocked?: string | null;
  hotKey?: string | null;
  hotKeyOffset?: string | null;
  hotKeyRecords?: string | null;
  /** Why waiting records hold up the others. */
  slowdown?: string | null;
}

export interface Group {
  id: string;
  state: string;
  type: string;
  coordinator: number;
  assignor: string | null;
  members: Member[];
  partitions: GroupPartition[];
  /** Empty if a share group has none, and null if the user may not see its settings. */
  deadLetterTopic?: string | null;
  /** Why that topic is unusable. */
  deadLetterFault?: string | null;
  /** The ids of a share group's members that have disconnected or missed a heartbeat. */
  absentMembers?: string[];
  /** Only a streams group has this field. */
  streams?: { statuses: string[]; subtopologies: Subtopology[]; threads: StreamThread[] };
}

export interface Subtopology {
  id: string;
  inputs: string[];
  repartitionSinks: string[];
  changelogs: string[];
}

export interface Tasks {
  subtopology: string;
  partitions: number[];
}

export interface StreamThread {
  id: string;
  clientId: string;
  host: string;
  process: string;
  /** The address for interactive queries. */
  endpoint: string | null;
  active: Tasks[];
  standby: Tasks[];
  warmup: Tasks[];
  /** The thread does not have its target assignment yet. */
  isReconciling: boolean;
}

export interface OffsetChange extends Place {
  from: string | null;
  to: string;
}

export interface Broker {
  id: number;
  host: string;
  port: number;
  rack: string | null;
  /** Whether it is away or cut off, and leads nothing. */
  fenced: boolean;
  leaders: number;
  replicas: number;
  /** How many of its replicas are in their ISR. */
  inSync: number;
  bytes: string | null;
  disk: { total: string; free: string } | null;
}

/** The controller's assessment of a node. A latency is null if the node has had no such work. */
export interface Health {
  id: number;
  isSlow: boolean;
  isDemoted: boolean;
  isBehind: boolean;
  syncMs: number | null;
  pauseMs: number | null;
  asFollowerMs: number | null;
  asLeaderMs: number | null;
}

export interface Cluster {
  /** Missing if an older node answers; empty without the right to describe the cluster. */
  health?: Health[];
  id: string;
  controller: number | null;
  brokers: Broker[];
  quorum: {
    leader: number | null;
    epoch: number;
    voters: { id: number; lag: string | null; lastCaughtUp: number | null }[];
  } | null;
  topics: number;
  partitions: number;
  offline: number;
  outOfSync: number;
}

export interface Transaction {
  id: string;
  state: string;
  producerId: string;
  startedAt: number | null;
  topics: { topic: string; partitions: number[] }[];
}

export interface User {
  name: string;
  mechanisms: string[];
}

/** An ACL, in Kafka's words. */
export interface Rule {
  principal: string;
  host: string;
  operation: string;
  permission: string;
  resourceType: string;
  resource: string;
  patternType: string;
}

/** A key, a value or a header's value, as text. */
export interface Shown {
  text: string;
  format: string;
  truncated: boolean;
  bytes: string | number;
  /** The schema that it names: its number in the registry, or its GUID. */
  schema?: { id: number | string };
  /** Why it could not be decoded; `text` then shows the bytes as they are. */
  error?: string;
}

export interface DeadLetter {
  topic: string | null;
  partition: number | null;
  offset: string | null;
  error: string | null;
  message: string | null;
  tries: number | null;
  copied: boolean;
  kind: string;
}

export interface Message {
  partition: number;
  offset: string;
  timestamp: number | null;
  timestampType: string;
  key: Shown | null;
  value: Shown | null;
  headers: { name: string; value: Shown | null }[];
  size: string;
  /** Null if no program has put it here because it failed. */
  deadLetter?: DeadLetter | null;
}

export type MessageLine =
  | { record: Message }
  | { progress: Progress }
  | { problem: string }
  | { end: { cursor: string | null; reached: boolean } };

export interface Progress {
  scanned: number;
  matched: number;
  /** The time up to which all partitions were looked through. */
  through: number | null;
  /** Where a live view would go on. */
  cursor?: string;
}

/** An entry of a history: why a leader, a broker, the controller or a group changed. */
export interface Entry<Happened = ClusterHappened> {
  at_ms: number;
  text: string;
  happened: Happened;
}

export interface History<Happened = ClusterHappened> {
  keeps_history?: boolean;
  entries: Entry<Happened>[];
  left_out?: number;
}

export type ClusterHappened =
  | {
      what: "partition_changed";
      topic: string;
      partition: number;
      cause: string;
      before: { leader: number | null };
      after: { leader: number | null };
      possible_loss: boolean;
      without_leader_ms: number | null;
    }
  | { what: "broker_changed"; step: string; cause: string; broker: number | null }
  | { what: "controller_changed"; controller: number; cause: string };

export interface GroupHappened {
  what: string;
}

export interface DevState {
  nodes: DevNode[];
  load: Load;
  actions: Action[];
}

export interface DevNode {
  id: number;
  state: "running" | "cut" | "full" | "slow" | "paused" | "killed" | "stopped";
  address: string;
}

export interface Action {
  at: number;
  text: string;
}

export interface Load {
  running: boolean;
  written: number;
  acknowledged: number;
  lost: number;
  duplicated: number;
  reordered: number;
  /** Milliseconds since the last acknowledgement. */
  gapNow: number;
  gapLongest: number;
  /** Records a second. */
  rate: number;
}
