// Slow nodes, offline disks, late backups, missing replicas, stalled queues and failed mirrors, as `klamm doctor` reports them.

import type { JSX } from "preact";
import { get, path } from "../api";
import { useLoaded } from "../load";
import { plural } from "../numbers";
import { Badge } from "./small";

interface Problem {
  area: "topic" | "queue" | "mirror" | "disk" | "backup" | "streams group" | "broker";
  /** Null if the problem concerns the whole area. */
  name: string | null;
  severity: "critical" | "warning" | "unchecked";
  text: string;
  advice: string;
}

const REFRESH_MS = 15_000;
const BRIEF_MAX = 3;
const TONES = { critical: "bad", warning: "warning", unchecked: "plain" } as const;
const PAGES = { topic: "topics", queue: "groups", "streams group": "groups", mirror: "mirrors", disk: "storage", backup: "storage", broker: "cluster" };

/** A brief list has only the worst problems, and omits the checks that could not run. */
export function Problems({ isBrief }: { isBrief?: boolean }): JSX.Element | null {
  const { data, error } = useLoaded("problems", (signal) => get<{ total: number; problems: Problem[] }>("api/problems", signal), REFRESH_MS);
  if (error !== undefined) return isBrief ? null : <p class="note">Replicas, queues and mirrors can't be checked. {error}</p>;
  const { total = 0, problems = [] } = data ?? {};
  const relevant = problems.filter(({ severity }) => !isBrief || severity !== "unchecked");
  const shown = isBrief ? relevant.slice(0, BRIEF_MAX) : relevant;
  const more = total - problems.length + relevant.length - shown.length;
  if (shown.length === 0) return null;
  return (
    <ul class="problems" aria-label="Problems">
      {shown.map(({ area, name, severity, text, advice }) => (
        <li key={`${area} ${name} ${text}`}>
          <Badge tone={TONES[severity]}>{severity}</Badge>{" "}
          {name === null ? `${area}s` : <a href={path`#/${PAGES[area]}/${name}`}>{`${area === "broker" ? "node" : area} ${name}`}</a>}: {withCode(text)}
          {!isBrief && <div class="note">{withCode(advice)}</div>}
        </li>
      ))}
      {more > 0 && <li>{withCode(`\`klamm doctor\` lists ${plural(more, "more problem")}.`)}</li>}
    </ul>
  );
}

export const withCode = (text: string): (string | JSX.Element)[] =>
  text.split("`").map((part, index) => (index % 2 === 0 ? part : <code key={index}>{part}</code>));
