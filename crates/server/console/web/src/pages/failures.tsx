// The failure panel of `klamm dev`: breaks nodes while records are written, and shows what becomes of them.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { reason, send } from "../api";
import { NO_PAST, pauseAfter, remember, type Recent } from "../failures";
import { count, plural } from "../numbers";
import { Course } from "../parts/course";
import { Icon } from "../parts/icon";
import { Badge, Heading, type Tone } from "../parts/small";
import { Loading, Problem } from "../parts/state";
import { Heads } from "../parts/table";
import { tell, zone } from "../state";
import { duration, timeOfDay } from "../time";
import type { Action, DevNode, DevState, Load } from "../types";

interface Watched {
  state: DevState;
  recent: Recent;
}

export function Failures(): JSX.Element {
  const [watched, setWatched] = useState<Watched>();
  const [isCut, setCut] = useState(false);
  useEffect(() => {
    const events = new EventSource("api/dev/state");
    events.onmessage = ({ data }: MessageEvent<string>) => {
      const state = JSON.parse(data) as DevState;
      setCut(false);
      setWatched((before) => ({ state, recent: remember(before?.recent ?? NO_PAST, state, Date.now()) }));
    };
    // The browser connects again by itself.
    events.onerror = () => setCut(true);
    return () => events.close();
  }, []);
  return (
    <>
      <Heading title="Failures">{watched && <Switch load={watched.state.load} />}</Heading>
      <p class="summary">Start a test load, then break a node. Every acknowledged record is read back and checked.</p>
      {isCut && <Problem text="klamm dev is not responding. Is it still running?" />}
      {watched === undefined ? !isCut && <Loading /> : <Panel {...watched} />}
    </>
  );
}

/** Asks for something, and tells if it fails. */
async function act(address: string, body?: unknown): Promise<void> {
  try {
    await send("POST", address, body ?? {});
  } catch (error) {
    tell(reason(error), true);
  }
}

function Switch({ load: { running } }: { load: Load }): JSX.Element {
  const [isBusy, setBusy] = useState(false);
  const change = async (): Promise<void> => {
    setBusy(true);
    await act("api/dev/load", { running: !running });
    setBusy(false);
  };
  return (
    <button type="button" class={running ? "" : "primary"} disabled={isBusy} onClick={change}>
      {running ? "Stop writing" : "Start writing"}
    </button>
  );
}

function Panel({ state: { nodes, load, actions }, recent }: Watched): JSX.Element {
  return (
    <>
      <Verdict load={load} nodes={nodes} />
      <ul class="nodes" aria-label="Nodes">
        {nodes.map((node) => (
          <Node key={node.id} node={node} />
        ))}
      </ul>
      <Course recent={recent} actions={actions} nodes={nodes} />
      <Actions actions={actions} recent={recent} />
    </>
  );
}

/** A longer pause is one that people notice. */
const LONG_MS = 1000;

function sentence({ gapNow, running }: Load, nodes: DevNode[], isWhole: boolean): string {
  if (!isWhole) return "Acknowledged records were lost, duplicated or reordered. Please report this bug, and include the cluster's data directory.";
  if (!running || gapNow <= LONG_MS) return "Every acknowledged record is stored exactly once and in order.";
  if (nodes.filter(({ state }) => state === "full").length * 2 >= nodes.length) {
    return "Writes are blocked: too few nodes have free disk space. Producers retry until space is freed.";
  }
  if (nodes.every(({ state }) => state === "running" || state === "slow") && nodes.some(({ state }) => state === "slow")) {
    return "Writes are waiting for a slow disk.";
  }
  const areMostWell = nodes.filter(({ state }) => state === "running" || state === "slow").length * 2 > nodes.length;
  return `Writes are blocked until ${areMostWell ? "new leaders are elected" : "a majority of the nodes is up"}.`;
}

/** Kafka's time is the one that the README compares with. */
function Verdict({ load, nodes }: { load: Load; nodes: DevNode[] }): JSX.Element {
  const { written, acknowledged, lost, duplicated, reordered, gapNow, gapLongest, rate, running } = load;
  const hasWritten = written > 0;
  const isWhole = lost + duplicated + reordered === 0;
  const harm = (name: string, value: number): JSX.Element => (
    <div class={!hasWritten ? "" : value === 0 ? "good" : "bad"}>
      <dt>{name}</dt>
      <dd>{hasWritten ? count(value) : "–"}</dd>
    </div>
  );
  return (
    <section class={`verdict ${!hasWritten ? "" : isWhole ? "good" : "bad"}`} aria-label="Verdict">
      <dl>
        <div class="longest">
          <dt>Longest pause in writes</dt>
          <dd>
            {hasWritten ? duration(gapLongest) : "–"}
            <small>Apache Kafka takes about ten seconds when a leader dies.</small>
          </dd>
        </div>
        {harm("Lost", lost)}
        {harm("Duplicated", duplicated)}
        {harm("Reordered", reordered)}
      </dl>
      <p class="sentence">{hasWritten && sentence(load, nodes, isWhole)}</p>
      <p class="now">
        <span class={running ? "pulse" : ""} aria-hidden="true" />
        {running ? (
          <>
            <span>{count(rate)} records/s</span>
            <span>{count(acknowledged)} acknowledged</span>
            <span class={gapNow > LONG_MS ? "waiting" : ""}>
              {gapNow > LONG_MS ? `a partition has had no write for ${duration(gapNow)}` : `last write ${duration(gapNow)} ago`}
            </span>
          </>
        ) : (
          <span>{hasWritten ? `${plural(acknowledged, "record was", "records were")} acknowledged` : "No records written yet"}</span>
        )}
      </p>
    </section>
  );
}

type Button = [action: string, name: string, does: string];
const KILL: Button = ["kill", "Kill", "SIGKILL: the process exits immediately"];
const START: Button = ["start", "Start", "Restarts the process"];

/** Each state of a node: its name, what can be done in it, and what of it is simulated. */
const STATES: Record<DevNode["state"], { name: string; tone: Tone; buttons: Button[]; note?: string }> = {
  running: {
    name: "up",
    tone: "good",
    buttons: [
      KILL,
      ["pause", "Pause", "SIGSTOP: the process freezes, but its connections stay open"],
      ["stop", "Stop", "SIGTERM: the process shuts down cleanly"],
      ["cut", "Cut off", "Simulates a network partition"],
      ["fill", "Fill the disk", "Simulates a full disk without filling yours"],
      ["slow", "Slow the disk", "Simulates a slow disk: each sync takes 600 ms longer"],
    ],
  },
  cut: {
    name: "down (cut off)",
    tone: "warning",
    buttons: [["reconnect", "Reconnect", "Ends the network partition"], KILL],
    note: "Simulated network partition: the process is running, but no traffic passes, so its peers and clients time out.",
  },
  full: {
    name: "up (disk full)",
    tone: "warning",
    buttons: [["free", "Free the disk", "Ends the full-disk simulation"], KILL],
    note: "Simulated full disk: the node sees no free space and stops writing records. Your disk is not affected.",
  },
  slow: {
    name: "up (disk slow)",
    tone: "warning",
    buttons: [["speed-up", "Speed up the disk", "Ends the slow-disk simulation"], KILL],
    note: "Simulated slow disk: the node answers, but each of its syncs is delayed. Your disk is not affected.",
  },
  paused: { name: "down (paused)", tone: "warning", buttons: [["resume", "Resume", "SIGCONT: the process resumes"], KILL] },
  killed: { name: "down (killed)", tone: "bad", buttons: [START] },
  stopped: { name: "down (stopped)", tone: "plain", buttons: [START] },
};

function Node({ node: { id, state, address } }: { node: DevNode }): JSX.Element {
  const [isBusy, setBusy] = useState(false);
  const { name, tone, buttons, note } = STATES[state];
  const run = async (action: string): Promise<void> => {
    setBusy(true);
    await act(`api/dev/nodes/${id}/${action}`);
    setBusy(false);
  };
  return (
    <li class={`node ${state}`}>
      <h2>
        <Icon name="cluster" />
        Node {id} <Badge tone={tone}>{name}</Badge>
      </h2>
      <p class="faint">{address}</p>
      <p class="actions">
        {buttons.map(([action, name, title]) => (
          <button
            key={action}
            type="button"
            class={action === "kill" ? "danger" : ""}
            title={title}
            disabled={isBusy}
            aria-label={`${name}${name.endsWith("disk") ? " of" : ""} node ${id}`}
            onClick={() => run(action)}
          >
            {name}
          </button>
        ))}
      </p>
      {note && <p class="explanation">{note}</p>}
    </li>
  );
}

function Actions({ actions, recent }: { actions: Action[]; recent: Recent }): JSX.Element | null {
  if (actions.length === 0) return null;
  const sorted = [...actions].sort((a, b) => a.at - b.at);
  const rows = sorted.map((action, index) => ({ ...action, pause: pauseAfter(action, sorted[index + 1], recent.longest) }));
  return (
    <>
      <h2>History</h2>
      <table class="rows done" aria-label="Actions">
        <Heads of={[["Time", "time"], ["Action", ""], ["Writes paused", "number"]]} />
        <tbody>
          {rows.reverse().map(({ at, text, pause }) => (
            <tr key={`${at} ${text}`}>
              <td class="time">{timeOfDay(at, zone.value)}</td>
              <td>{text}</td>
              <td class="number">{pause === null ? "–" : `${pause.isExact ? "" : "under "}${duration(pause.ms)}`}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </>
  );
}
