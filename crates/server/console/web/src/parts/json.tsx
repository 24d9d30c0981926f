// JSON with syntax colours and foldable blocks. The text is never parsed, so numbers stay exact and truncated JSON works.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { indentJson } from "../text";

/** Longer JSON is shown as plain text, because its elements would slow the page down. */
const LINES_MAX = 5000;
const VALUES = /("[^"\\]*(?:\\[^][^"\\]*)*(?:"|\\?$)|[^\s"{}[\],:]+)/;

export function Coloured({ text }: { text: string }): JSX.Element {
  return useMemo(() => {
    // Even indexes hold the punctuation between values.
    const parts = text.split(VALUES);
    const kind = (part: string, next = ""): string => (!part.startsWith('"') ? "literal" : /^\s*:/.test(next) ? "key" : "string");
    return <>{parts.map((part, at) => (at % 2 === 0 ? part : <span class={`json-${kind(part, parts[at + 1])}`}>{part}</span>))}</>;
  }, [text]);
}

/** Maps each line that opens a block to the line that closes it. A truncated block ends after the last line. */
function blockEnds(lines: string[]): Map<number, number> {
  const ends = new Map<number, number>();
  const open: number[] = [];
  lines.forEach((line, at) => {
    const start = /^\s*[}\]]/.test(line) ? open.pop() : undefined;
    if (start !== undefined) ends.set(start, at);
    if (/[{[]$/.test(line) && at < lines.length - 1) open.push(at);
  });
  for (const start of open) ends.set(start, lines.length);
  return ends;
}

/** Belongs inside a `pre`. */
export function Json({ text }: { text: string }): JSX.Element {
  const lines = useMemo(() => indentJson(text).split("\n"), [text]);
  const ends = useMemo(() => blockEnds(lines), [lines]);
  const [folded, setFolded] = useState<ReadonlySet<number>>(new Set());
  if (lines.length > LINES_MAX) return <>{lines.join("\n")}</>;
  const toggle = (at: number) => (): void => {
    const next = new Set(folded);
    if (!next.delete(at)) next.add(at);
    setFolded(next);
  };
  const rows: JSX.Element[] = [];
  for (let at = 0; at < lines.length; at++) {
    const [line = "", end] = [lines[at], ends.get(at)];
    const isFolded = end !== undefined && folded.has(at);
    const label = `${isFolded ? "Expand" : "Collapse"} ${line.trim()}`;
    rows.push(
      <span key={at} class="json-line">
        {end !== undefined && <button type="button" class="expand" aria-label={label} aria-expanded={!isFolded} onClick={toggle(at)} />}
        <Coloured text={line} />
        {isFolded && ` … ${lines[end]?.trim() ?? ""}`}
      </span>,
    );
    if (isFolded) at = end;
  }
  return <>{rows}</>;
}
