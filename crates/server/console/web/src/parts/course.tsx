// The last minute of the failure panel: records written, each node's state, and what was done.

import type { JSX } from "preact";
import { SPAN_MS, type Recent, type Sample } from "../failures";
import { axisTop, count } from "../numbers";
import type { Action, DevNode } from "../types";
import { TimeAxis, ValueAxis } from "./chart";

interface Props {
  recent: Recent;
  actions: Action[];
  nodes: DevNode[];
}

const WIDTH = 600;
const HEIGHT = 100;
/** Shorter pauses can't be told from the usual time between two acknowledgements. */
const GAP_MS = 100;

export function Course({ recent, actions, nodes }: Props): JSX.Element {
  const now = recent.samples.at(-1)?.at ?? 0;
  const begin = now - SPAN_MS;
  const percent = (at: number): string => `${(Math.min(Math.max(at - begin, 0), SPAN_MS) / SPAN_MS) * 100}%`;
  const top = axisTop(Math.max(0, ...recent.samples.map(({ rate }) => rate)));
  const marks = actions.filter(({ at }) => at >= begin && at <= now);
  return (
    <figure class="course">
      <figcaption>Records per second and node states, last minute</figcaption>
      <div class="lanes">
        <ValueAxis top={top} format={count} />
        <div class="lane rate">
          <Rate samples={recent.samples} begin={begin} top={top} />
        </div>
        {nodes.map(({ id }) => {
          const spans = recent.nodes.get(id) ?? [];
          return [
            <span key={`name ${id}`} class="lane-name">
              Node {id}
            </span>,
            <div key={id} class="lane">
              {spans.map(({ from, state }, index) => {
                const left = percent(from);
                const right = `${100 - parseFloat(percent(spans[index + 1]?.from ?? now))}%`;
                return <span key={from} class={`span ${state}`} style={{ left, right }} />;
              })}
            </div>,
          ];
        })}
        <TimeAxis from={begin} to={now} />
        <div class="marks" aria-hidden="true">
          {marks.map(({ at, text }) => (
            <span key={`${at} ${text}`} style={{ left: percent(at) }} title={text} />
          ))}
        </div>
      </div>
    </figure>
  );
}

function Rate({ samples, begin, top }: { samples: Sample[]; begin: number; top: number }): JSX.Element {
  const x = (at: number): string => (((at - begin) / SPAN_MS) * WIDTH).toFixed(1);
  const [first, last] = [samples[0], samples.at(-1)];
  const line = samples.map(({ at, rate }) => `${x(at)} ${(HEIGHT - (rate / top) * HEIGHT).toFixed(1)}`).join("L");
  const gaps = samples.filter(({ gap }) => gap >= GAP_MS);
  return (
    <svg viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" role="img" aria-label="Records written in the last minute">
      {first && last && <path class="area" d={`M${x(first.at)} ${HEIGHT}L${line}L${x(last.at)} ${HEIGHT}z`} />}
      {samples.length > 1 && <path class="line" d={`M${line}`} />}
      {gaps.map(({ at, gap }) => (
        <rect key={at} class="gap" x={x(Math.max(begin, at - gap))} width={Math.max(2, (gap / SPAN_MS) * WIDTH)} y="0" height={HEIGHT} />
      ))}
    </svg>
  );
}
