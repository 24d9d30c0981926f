// The last minute of the failure panel, as values: which node was in which state, how fast records were written, and how long
// writes paused after each action.

import type { Action, DevNode, DevState } from "./types";

export const SPAN_MS = 60_000;

export interface Span {
  from: number;
  state: DevNode["state"];
}

export interface Sample {
  at: number;
  rate: number;
  gap: number;
}

export interface Recent {
  /** The changes of each node's state, oldest first. The last one that is older than the span stays. */
  nodes: Map<number, Span[]>;
  samples: Sample[];
  /** The longest pause as it was at some moments: it only grows while a load runs. */
  longest: { at: number; ms: number }[];
}

export const NO_PAST: Recent = { nodes: new Map(), samples: [], longest: [] };

export function remember({ nodes, samples, longest }: Recent, { nodes: now, load }: DevState, at: number): Recent {
  const begin = at - SPAN_MS;
  const spans = now.map(({ id, state }): [number, Span[]] => {
    const known = nodes.get(id) ?? [];
    const next = known.at(-1)?.state === state ? known : [...known, { from: at, state }];
    const old = next.filter(({ from }) => from < begin).length;
    return [id, next.slice(Math.max(0, old - 1))];
  });
  const last = longest.at(-1)?.ms ?? 0;
  // A new load begins at zero.
  const before = load.gapLongest < last ? [] : longest;
  return {
    nodes: new Map(spans),
    samples: [...samples.filter((sample) => sample.at >= begin), { at, rate: load.rate, gap: load.gapNow }],
    longest: load.gapLongest === last && before.length > 0 ? before : [...before, { at, ms: load.gapLongest }],
  };
}

export interface Pause {
  ms: number;
  /** False: it was shorter than an earlier one, so only this bound is known. */
  isExact: boolean;
}

/** How long writes paused between an action and the next one. */
export function pauseAfter(action: Action, next: Action | undefined, longest: Recent["longest"]): Pause | null {
  const until = next?.at ?? Infinity;
  const known = longest.filter(({ at }) => at < until);
  const [before, after] = [known.filter(({ at }) => at < action.at).at(-1), known.at(-1)];
  if (before === undefined || after === undefined) return null;
  return { ms: after.ms, isExact: after.ms > before.ms };
}
