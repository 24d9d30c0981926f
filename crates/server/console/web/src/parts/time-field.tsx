// Chooses a time in the zone in which all times are shown.

import type { JSX } from "preact";
import { zone } from "../state";
import { inputTime, readInputTime, startOfDay } from "../time";

interface Props {
  label?: string;
  value: number | null;
  onChange: (ms: number | null) => void;
}

const HOUR_MS = 3_600_000;

export function TimeField({ label, value, onChange }: Props): JSX.Element {
  const shortcuts: [string, () => number][] = [
    ["an hour ago", () => Date.now() - HOUR_MS],
    ["today", () => startOfDay(Date.now(), 0, zone.value)],
    ["yesterday", () => startOfDay(Date.now(), 1, zone.value)],
  ];
  return (
    <div class="field time-field">
      <label>
        <span>
          {label && `${label}, `}
          {zone.value === "utc" ? "UTC" : "local time"}
        </span>
        <input
          type="datetime-local"
          step="1"
          value={value === null ? "" : inputTime(value, zone.value)}
          onChange={(event) => onChange(readInputTime(event.currentTarget.value, zone.value))}
        />
      </label>
      <div class="shortcuts">
        {shortcuts.map(([name, at]) => (
          <button key={name} type="button" class="link" onClick={() => onChange(at())}>
            {name}
          </button>
        ))}
      </div>
    </div>
  );
}
