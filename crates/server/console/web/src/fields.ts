// Parts of a message that are shown in columns of their own, such as `value.customer.name`.

import { jsonTokens } from "./text";
import type { Message } from "./types";

export interface FieldPath {
  /** As it was written. */
  name: string;
  part: "key" | "value" | "header";
  /** Names of members and numbers of items; for a header, its name. */
  steps: string[];
}

const FIELDS_MAX = 6;

/** Reads `value.items[0].sku, key.id, header.trace`. A path that names no part, such as `$.total`, is in the value. */
export function readFields(text: string): FieldPath[] {
  const names = new Set(text.split(",").map((name) => name.trim()));
  names.delete("");
  return [...names].slice(0, FIELDS_MAX).map((name): FieldPath => {
    if (name.startsWith("header.")) return { name, part: "header", steps: [name.slice("header.".length)] };
    const steps = name.split(/[.[\]]/).filter((step) => step !== "");
    const [first] = steps;
    const namesPart = first === "key" || first === "value" || first === "$";
    return { name, part: first === "key" ? "key" : "value", steps: steps.slice(namesPart ? 1 : 0) };
  });
}

/** What a column shows. Undefined if the message has no such field, null if it may lie in what was cut off. */
export function fieldOf(message: Pick<Message, "key" | "value" | "headers">, { part, steps }: FieldPath): string | null | undefined {
  if (part === "header") {
    const found = message.headers.filter(({ name }) => name === steps[0]).at(-1);
    return found && (found.value?.text ?? "null");
  }
  const shown = message[part];
  if (shown === null) return undefined;
  if (steps.length === 0) return shown.text;
  return pick(jsonTokens(shown.text), steps, shown.truncated) ?? (shown.truncated ? null : undefined);
}

/** Numbers are copied as they stand, because `JSON.parse` would round large ones. */
function pick(tokens: string[], steps: string[], isCut: boolean): string | undefined {
  let at = 0;
  for (const step of steps) {
    const isObject = tokens[at] === "{";
    if (!isObject && tokens[at] !== "[") return undefined;
    for (let index = 0; ; index++) {
      const name = isObject ? unquoted(tokens[at + 1] ?? "") : String(index);
      if (tokens[at + 1] === "}" || tokens[at + 1] === "]") return undefined;
      at += isObject ? 3 : 1;
      if (name === step) break;
      at = endOf(tokens, at);
      if (tokens[at] !== ",") return undefined;
    }
  }
  const end = endOf(tokens, at);
  // A number that lacks its last digits would be a wrong one.
  if (at >= tokens.length || (isCut && end >= tokens.length)) return undefined;
  return unquoted(tokens.slice(at, end).join(""));
}

/** Where the value that begins at `at` has ended. */
function endOf(tokens: string[], at: number): number {
  let depth = 0;
  do {
    const token = tokens[at++];
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
  } while (depth > 0 && at < tokens.length);
  return at;
}

function unquoted(json: string): string {
  try {
    return json.startsWith('"') ? (JSON.parse(json) as string) : json;
  } catch {
    return json;
  }
}
