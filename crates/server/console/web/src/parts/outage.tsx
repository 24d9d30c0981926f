// The banner that names the nodes that are down, on every page.

import { signal } from "@preact/signals";
import type { JSX } from "preact";
import { get } from "../api";
import { useLoaded } from "../load";
import { Badge } from "./small";

/** Older nodes send only `brokers`. */
interface Liveness {
  brokers: { id: number; fenced: boolean }[];
  /** Nodes that are down without being fenced. */
  unreachable?: number[];
  lacksController?: boolean;
}

const REFRESH_MS = 2000;

export const downNodes = signal<number[]>([]);
export const hasController = signal(true);

/** Updates the signals, and returns the banner's text, which is empty for a healthy cluster. */
async function check(signal: AbortSignal): Promise<string> {
  const { brokers, unreachable = [], lacksController } = await get<Liveness>("api/cluster?liveness=true", signal);
  const down = [...brokers.filter(({ fenced }) => fenced).map(({ id }) => id), ...unreachable].sort((a, b) => a - b);
  if (down.join() !== downNodes.value.join()) downNodes.value = down;
  hasController.value = !lacksController;
  const sentences = [
    down.length === 1 && `Node ${down[0]} is down.`,
    down.length > 1 && `Nodes ${down.slice(0, -1).join(", ")} and ${down.at(-1)} are down.`,
    lacksController && "There is no active controller, so leaders and ISRs can't change.",
  ];
  return sentences.filter(Boolean).join(" ");
}

export function Outage(): JSX.Element {
  const { data, error } = useLoaded("liveness", check, REFRESH_MS);
  const text = error === undefined ? data : `The cluster's state is unknown. ${error}`;
  return (
    <div role="status" aria-label="Cluster state">
      {text && (
        <p class="problem with-action outage">
          <strong>{text}</strong> <a href="#/cluster">View the cluster</a>
        </p>
      )}
    </div>
  );
}

export function DownBadge({ node }: { node: number }): JSX.Element | null {
  return downNodes.value.includes(node) ? <Badge tone="bad">down</Badge> : null;
}
