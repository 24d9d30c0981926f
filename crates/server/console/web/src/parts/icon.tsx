// Drawings of 24 by 24 units: the logo, and one for each area of the navigation.

import type { JSX } from "preact";
import { areas, logo } from "../navigation.json";

export function Icon({ name }: { name: string }): JSX.Element {
  return (
    <svg class={`drawing ${name}`} viewBox="0 0 24 24" aria-hidden="true">
      <path d={areas.find(({ id }) => id === name)?.drawing ?? logo} />
    </svg>
  );
}
