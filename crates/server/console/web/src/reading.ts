// What the page of messages shows, as values: what was asked for, and how arriving lines change what is shown.

import type { Message, MessageLine, Progress } from "./types";
import { partitionList } from "./numbers";

/** Where to read. It stands in the page's address, so that it can be kept and sent to others. */
export interface Wish {
  /** `newest`, `oldest`, `time:MS`, `offset:N`, `before-time:MS` or `before-offset:N`. */
  from: string;
  /** Such as `0, 2-5`; empty for all. */
  partitions: string;
  filter: string;
  /** The formats in which keys and values are shown. */
  key: string;
  value: string;
}

/** The formats that need no schema. */
export const PLAIN_FORMATS = [
  ["text", "Text"],
  ["json", "JSON"],
  ["hex", "Hex"],
  ["base64", "Base64"],
  ["short", "Short"],
  ["int", "Integer"],
  ["long", "Long"],
  ["float", "Float"],
  ["double", "Double"],
] as const;

export const ALL_FORMATS = [...PLAIN_FORMATS, ["avro", "Avro"], ["protobuf", "Protobuf"], ["json-schema", "JSON Schema"]] as const;

export const formatName = (format: string): string => ALL_FORMATS.find(([id]) => id === format)?.[1] ?? format;

/** Whether newer records come first. */
export const goesBack = ({ from }: Wish): boolean => from === "newest" || from.startsWith("before-");

export function readWish(query: URLSearchParams): Wish {
  const of = (name: string, otherwise = ""): string => query.get(name) ?? otherwise;
  return {
    from: of("from", "newest"),
    partitions: of("partition"),
    filter: of("filter"),
    key: of("key", "auto"),
    value: of("value", "auto"),
  };
}

/** The address's query; what is as usual is left out. */
export function wishQuery({ from, partitions, filter, key, value }: Wish): Record<string, string> {
  const unless = (usual: string, text: string): string => (text === usual ? "" : text);
  return {
    from: unless("newest", from),
    partition: partitions,
    filter,
    key: unless("auto", key),
    value: unless("auto", value),
  };
}

/** What the server is asked, or what is still missing. */
export function asked(wish: Wish): { values: Record<string, string | number[]> } | { missing: string } {
  const partitions = partitionList(wish.partitions);
  if (partitions === null) return { missing: "Enter partitions in the form 0, 2-5." };
  if (wish.from.endsWith("time:")) return { missing: "Choose a time." };
  if (wish.from.includes("offset:")) {
    if (partitions.length !== 1) return { missing: "To seek to an offset, enter exactly one partition." };
    if (!/offset:\d+$/.test(wish.from)) return { missing: "Enter an offset." };
  }
  return { values: { ...wishQuery(wish), partition: partitions } };
}

export interface Reading {
  records: Message[];
  /** Of the search that runs or ran last. */
  progress: Progress | null;
  problems: string[];
  /** Where the next page begins. */
  cursor: string | null;
  /** Whether there is nothing more that way. */
  isAtEnd: boolean;
}

export const NOTHING: Reading = { records: [], progress: null, problems: [], cursor: null, isAtEnd: false };

const PROBLEMS_MAX = 5;

/** Adds what arrived. `scannedBefore`: the records that earlier requests of the same search have looked at. */
export function take(reading: Reading, lines: MessageLine[], scannedBefore = 0): Reading {
  const next = { ...reading, records: [...reading.records] };
  for (const line of lines) {
    if ("record" in line) next.records.push(line.record);
    else if ("progress" in line) {
      next.progress = { ...line.progress, scanned: scannedBefore + Number(line.progress.scanned) };
    } else if ("problem" in line) next.problems = [...new Set([...next.problems, line.problem])].slice(-PROBLEMS_MAX);
    else {
      next.cursor = line.end.cursor ?? next.cursor;
      next.isAtEnd = line.end.reached;
    }
  }
  return next;
}

export const placeOf = ({ partition, offset }: Message): string => `${partition}/${offset}`;

/** Puts live records, which arrive oldest first, above the others. Those shown already are left out. */
export function putAbove(shown: Message[], arrived: Message[], max: number): Message[] {
  const known = new Set(shown.map(placeOf));
  const fresh = arrived.filter((record) => !known.has(placeOf(record))).reverse();
  return [...fresh, ...shown].slice(0, max);
}
