// Saves a list as a file for spreadsheets.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { reason } from "../api";
import { tell } from "../state";
import { csv, type Cells } from "../text";

/** `rows`: all of them, also those whose figures are not loaded yet. */
export function SaveCsv({ name, rows }: { name: string; rows: () => Cells[] | Promise<Cells[]> }): JSX.Element {
  const [isBusy, setBusy] = useState(false);
  const save = async (): Promise<void> => {
    setBusy(true);
    try {
      const href = URL.createObjectURL(new Blob([csv(await rows())], { type: "text/csv" }));
      Object.assign(document.createElement("a"), { href, download: `${name}.csv` }).click();
      URL.revokeObjectURL(href);
    } catch (error) {
      tell(reason(error), true);
    }
    setBusy(false);
  };
  return (
    <button type="button" class="small" disabled={isBusy} onClick={save}>
      Save as CSV
    </button>
  );
}

/** How many names the server takes in one request. */
const NAMES_MAX = 100;

/** Loads the values of all these names, a part after another. */
export async function loadAll<T>(names: string[], load: (names: string[]) => Promise<Record<string, T>>): Promise<Map<string, T>> {
  const all = new Map<string, T>();
  for (let at = 0; at < names.length; at += NAMES_MAX) {
    for (const [name, value] of Object.entries(await load(names.slice(at, at + NAMES_MAX)))) all.set(name, value);
  }
  return all;
}
