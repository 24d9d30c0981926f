/// <reference types="node" />

export type Settings = Readonly<Record<string, string | number | boolean | readonly (string | number)[]>>;

export interface ClusterOptions {
  /** The default is 3. */
  nodes?: number;
  /** Settings for every node. */
  settings?: Settings;
  /** The first node's port; the other nodes use the ports after it. The default is free ports. */
  port?: number;
  tls?: boolean;
  sasl?: boolean;
  /** The default limit of each operation: 30,000 unless it is given. */
  timeoutMs?: number;
  /** Another `klamm` than the package's own. */
  binary?: string;
}

export interface Timeout {
  timeoutMs?: number;
}

/** How clients connect. Fields that do not apply are null. */
export interface Security {
  protocol: "PLAINTEXT" | "SSL" | "SASL_PLAINTEXT" | "SASL_SSL";
  caFile: string | null;
  mechanism: string | null;
  username: string | null;
  password: string | null;
  propertiesFile: string | null;
}

/** A node at one moment: its id, state, addresses and log file. */
export interface Node {
  node: number;
  state: string;
  kafka: string;
  http: string;
  log: string;
}

/** A node's id, a node, or whichever node has a role when the operation runs. */
export type Target =
  | number
  | { node: number }
  | { topic: string; partition: number }
  | { group: string }
  | { transactionalId: string }
  | { controller: true };

/** The leader of a partition, by default of partition 0. */
export function leader(topic: string, partition?: number): Target;
/** The coordinator of a group. */
export function coordinator(group: string): Target;
/** The coordinator of a producer's transactions. */
export function transactionCoordinator(transactionalId: string): Target;
/** The active controller. */
export function controller(): Target;

export interface TopicOptions {
  partitions?: number;
  replicationFactor?: number;
  settings?: Settings;
}

export interface Topic {
  topic: string;
  partitions: number;
  replicationFactor: number;
}

/** Strings are encoded as UTF-8. */
export type Bytes = string | Uint8Array;

export interface NewRecord {
  key?: Bytes | null;
  value?: Bytes | null;
  headers?: readonly { name: string; value: Bytes | null }[];
  partition?: number;
}

/** A record whose headers have the form that KafkaJS uses. */
export interface Message extends Omit<NewRecord, "headers"> {
  headers?: Readonly<Record<string, Bytes | null | readonly Bytes[]>>;
}

export interface Position {
  partition: number;
  offset: number;
}

export interface StoredRecord extends Position {
  timestampMs: number;
  key: Buffer | null;
  value: Buffer | null;
  headers: { name: string; value: Buffer | null }[];
}

export type FaultKind = "lose-ack" | "lose-write" | "delay" | "fail-commit" | "fence-transaction" | "time-out-transaction" | "fail-request";

export interface FaultOptions {
  /** How many requests the fault hits. The default is 1. */
  times?: number;
  /** Kafka's name of the request, such as `Produce`. */
  api?: string;
  /** Kafka's name of the error, such as `NOT_ENOUGH_REPLICAS`. */
  error?: string;
  /** How long the kind `delay` holds each request. */
  delayMs?: number;
  topic?: string;
  partition?: number;
  group?: string;
  transactionalId?: string;
  clientId?: string;
}

/** A request fault at one moment. It has hit `fired` requests, and ends after `times`. */
export interface Fault {
  id: number;
  kind: FaultKind;
  times: number;
  fired: number;
}

export interface ClusterEvent {
  id: number;
  atMs: number;
  kind: string;
  text: string;
}

/** A cluster on free ports. It ends with `shutdown`, `await using` or this process, and leaves no files. */
export class Cluster {
  private constructor();
  /** Resolves when the cluster is ready. */
  static start(options?: ClusterOptions): Promise<Cluster>;

  /** The value for `bootstrap.servers`. */
  readonly bootstrap: string;
  /** The same addresses as a list. */
  readonly brokers: string[];
  /** The URL of the schema registry. */
  readonly registry: string;
  /** The URL of the web console. */
  readonly console: string;
  readonly security: Security;
  readonly folder: string;

  /** Ends the nodes and removes their files. */
  shutdown(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
  /** The current nodes, including added ones. */
  status(): Promise<{ bootstrap: string; nodes: Node[] }>;
  addNode(options?: { controller?: boolean }): Promise<Node>;
  /** Undoes all faults, and waits until every node is in sync. */
  heal(options?: Timeout): Promise<void>;
  /** The operations, faults, elections and warnings whose ids are above `after`. */
  events(options?: { after?: number }): Promise<ClusterEvent[]>;
  /** The latest events as text. Never fails, because it explains other failures. */
  formatEvents(options?: { sinceMs?: number }): Promise<string>;

  find(target: Target): Promise<Node>;
  /** Sends SIGKILL. `start` undoes it. */
  kill(target: Target): Promise<Node>;
  /** Stops a node cleanly. `start` undoes it. */
  stop(target: Target): Promise<Node>;
  /** Freezes a node. `resume` undoes it. */
  pause(target: Target): Promise<Node>;
  /** Stalls all connections of a node. `reconnect` undoes it. */
  cut(target: Target): Promise<Node>;
  /** Makes a node find its disk full. `free` undoes it. */
  fill(target: Target): Promise<Node>;
  /** Delays each of a node's disk syncs, by default by 600 ms. The state stays `running`. `speedUp` undoes it. */
  slow(target: Target, options?: { delayMs?: number }): Promise<Node>;
  start(node: number | Node): Promise<Node>;
  resume(node: number | Node): Promise<Node>;
  reconnect(node: number | Node): Promise<Node>;
  free(node: number | Node): Promise<Node>;
  speedUp(node: number | Node): Promise<Node>;
  slowNodes(): Promise<{ node: number; delayMs: number }[]>;

  createTopic(topic: string, options?: TopicOptions): Promise<Topic>;
  /** Deletes a topic for good, so that its name is free. */
  deleteTopic(topic: string): Promise<void>;
  /** Deletes all records of a topic. Offsets continue where they ended. */
  emptyTopic(topic: string): Promise<void>;
  /** Writes records or plain values. */
  write(topic: string, records: readonly (Bytes | NewRecord | Message)[], options?: Timeout): Promise<Position[]>;
  /** The whole topic, by partition and offset. With `count`, first waits for at least that many records. */
  read(topic: string, options?: Timeout & { count?: number; uncommitted?: boolean }): Promise<StoredRecord[]>;
  /** Waits until the group has committed every record that is readable now. */
  waitForGroup(group: string, options?: Timeout & { topics?: readonly string[] }): Promise<void>;
  /** Waits until the group's members are fetching, and so receive every later record. Resolves to their number. */
  waitForConsumers(group: string, options?: Timeout & { members?: number; topics?: readonly string[] }): Promise<number>;
  /** Makes every member rejoin, and resolves to their number once each has been told. */
  rebalance(group: string, options?: Timeout): Promise<number>;
  /** Removes all members at once, as if their sessions had expired, and resolves to their number. */
  evict(group: string): Promise<number>;
  /** Aborts all open transactions, and resolves to their transactional ids. */
  abortTransactions(): Promise<string[]>;

  /** Makes the next matching requests fail or wait. */
  inject(kind: FaultKind, options?: FaultOptions): Promise<Fault>;
  /** Waits until the fault has hit `fired` requests, by default all of its `times`. */
  waitForFault(fault: Fault, options?: Timeout & { fired?: number }): Promise<Fault>;
  faults(): Promise<Fault[]>;
  /** Removes one request fault or all of them, and resolves to the removed faults. */
  clearFaults(fault?: Fault): Promise<Fault[]>;

  /** Runs `check` on this cluster. The topics must be missing or empty. */
  check(command: readonly string[], options: CheckOptions | SinkCheckOptions): Promise<Report>;
}

/** Runs `body` with a new cluster. If `body` throws, the cluster's events are added to the error. */
export function withCluster<T>(options: ClusterOptions, body: (cluster: Cluster) => T | Promise<T>): Promise<T>;

/** The context that `node:test` or Vitest passes to a test. */
export type TestContext =
  | { after(hook: () => Promise<void>): void; diagnostic(message: string): void }
  | { onTestFinished(hook: () => Promise<void>): void };

/** Starts a cluster that ends with the test. If the test fails or times out, the cluster's events are printed. */
export function clusterForTest(context: TestContext, options?: ClusterOptions): Promise<Cluster>;

export type Guarantee = "at-least-once" | "at-most-once" | "exactly-once";

/** The program's directory and environment, and the flags that `klamm check --help` describes. */
export interface CheckOptions {
  input: string;
  output: string;
  /** A shell command that prints the id of each input in the program's database, one per line. */
  sink?: string;
  sinkTimeoutMs?: number;
  deadLetter?: string | readonly string[];
  instances?: number;
  allowEarlyCommits?: boolean;
  cwd?: string;
  env?: NodeJS.ProcessEnv;
  id?: "key" | `header:${string}` | `json:${string}`;
  guarantee?: Guarantee;
  anyOrder?: boolean;
  seed?: number;
  faults?: number;
  only?: readonly string[];
  records?: number;
  partitions?: number;
  keys?: number;
  value?: string;
  baseline?: boolean;
  idleTimeoutMs?: number;
  outageMs?: number;
  settleMs?: number;
  log?: string;
}

/** The options for a program that writes only to a database. */
export interface SinkCheckOptions extends Omit<CheckOptions, "output"> {
  sink: string;
}

/** The inputs to which the same thing happened after the same fault. */
export interface Finding {
  kind: "lost" | "repeated" | "reordered" | "aborted" | "early-commit";
  inputs: number[];
  allowed: boolean;
  atMs: number;
  fault: string | null;
}

export interface Report {
  passed: boolean;
  verdict: "passed" | "failed" | "inconclusive";
  summary: string;
  guarantee: Guarantee;
  seed: number;
  inputs: number;
  outputs: number;
  lost: number;
  repeated: number;
  reordered: number;
  unmatched: number;
  earlyCommits: number;
  deadLetters: number;
  instances: number;
  findings: Finding[];
  timeline: { atMs: number; fault: string | null; text: string }[];
  /** The mistakes that the check has observed. */
  causes: { cause: string; remedy: string }[];
  /** The cases about which the verdict says nothing. */
  untested: string[];
  programLog: string[];
  /** The whole report, for people. */
  text: string;
}

/** Checks a program that reads the topic `input` and writes the topic `output` or a `sink`, on a cluster of its own. */
export function check(
  command: readonly string[],
  options: (CheckOptions | SinkCheckOptions) & Pick<ClusterOptions, "settings" | "binary">,
): Promise<Report>;

export class KlammError extends Error {
  constructor(code: string, message: string, options?: { cause?: unknown });
  /**
   * An error of the control interface (`invalid`, `not-found`, `refused` or `timeout`), `not-started` if a cluster could not
   * start or a check could not finish, or `unreachable` if the cluster has ended.
   */
  readonly code: string;
}

/** The binary that was installed with this package. */
export function binaryPath(): string;
