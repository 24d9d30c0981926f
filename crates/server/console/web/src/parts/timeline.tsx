// What happened to leaders and brokers, and why.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { path } from "../api";
import { plural, ranges } from "../numbers";
import { showExactTime } from "../state";
import { tell, type Told, type Tone } from "../timeline";
import type { History } from "../types";
import { Select } from "./small";
import { Empty } from "./state";

const ROWS = 100;
/** More topics than this are counted instead of named. */
const TOPICS_MAX = 4;
const SHOWS = [
  ["leaders", "Leader and node changes"],
  ["all", "Leader, node and ISR changes"],
] as const;

/** `topic`: the only one that the histories are about, so that it needs no mention. */
export function Timeline({ histories, topic }: { histories: History[]; topic?: string }): JSX.Element {
  const [shows, setShows] = useState<"leaders" | "all">("leaders");
  const [max, setMax] = useState(ROWS);
  const told = useMemo(() => tell(histories.flatMap(({ entries }) => entries)), [histories]);
  const chosen = shows === "all" ? told : told.filter(({ isLeadership }) => isLeadership);
  const leftOut = histories.reduce((sum, history) => sum + (history.left_out ?? 0), 0);
  if (histories.some((history) => history.keeps_history === false)) {
    return <Empty title="This cluster keeps no history yet">Raise its metadata level with: klamm cluster upgrade</Empty>;
  }
  return (
    <>
      <div class="bar">
        <Select label="Show" value={shows} onChange={setShows} of={SHOWS} />
      </div>
      {chosen.length === 0 && <Empty title="No leader has changed yet">When one does, the reason appears here.</Empty>}
      <Events
        of={chosen.slice(0, max).map((one) => ({ ...one, detail: <Places of={one} topic={topic} /> }))}
      />
      {chosen.length > max && (
        <button type="button" onClick={() => setMax(max + ROWS)}>
          Show older entries
        </button>
      )}
      {leftOut > 0 && chosen.length <= max && <p class="note">{plural(leftOut, "older entry", "older entries")} not shown.</p>}
    </>
  );
}

function Places({ of: { places }, topic }: { of: Told; topic: string | undefined }): JSX.Element | null {
  const partitions = (of: number[]): string =>
    `${of.length === 1 ? "partition" : "partitions"} ${ranges([...of].sort((a, b) => a - b))}`;
  if (places.size === 0) return null;
  if (topic !== undefined) return <span class="places">{partitions(places.get(topic) ?? [])}</span>;
  if (places.size > TOPICS_MAX) {
    const count = [...places.values()].reduce((sum, of) => sum + of.length, 0);
    return <span class="places">{`${plural(count, "partition")} of ${places.size} topics`}</span>;
  }
  return (
    <>
      {[...places].map(([name, of]) => (
        <span key={name} class="places">
          <a href={path`#/topics/${name}/leaders`}>{name}</a> {partitions(of)}
        </span>
      ))}
    </>
  );
}

export interface Event {
  at: number;
  text: string;
  tone: Tone;
  detail?: JSX.Element | null;
}

/** Events under the days on which they happened. */
export function Events({ of }: { of: Event[] }): JSX.Element {
  const days = new Map<string, (Event & { time: string })[]>();
  for (const event of of) {
    const [day = "", time = ""] = showExactTime(event.at).split(" ");
    days.set(day, [...(days.get(day) ?? []), { ...event, time }]);
  }
  return (
    <div class="timeline">
      {[...days].map(([day, events]) => (
        <section key={day}>
          <h3>{day}</h3>
          <ol>
            {events.map(({ at, time, text, tone, detail }) => (
              <li key={`${at} ${text}`} class={tone}>
                <time>{time}</time>
                <div>
                  <p>{text}</p>
                  {detail}
                </div>
              </li>
            ))}
          </ol>
        </section>
      ))}
    </div>
  );
}
