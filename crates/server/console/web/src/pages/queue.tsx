// The parts of a share group's page that show backoff, key order and absent members.

import type { JSX } from "preact";
import { path } from "../api";
import { count, plural, sum } from "../numbers";
import type { Column } from "../parts/table";
import type { Group, GroupPartition } from "../types";

const SLOWDOWNS_MAX = 5;

/** Only groups with backoff or key order report waiting records. */
export const hasWaits = ({ partitions }: Group): boolean => partitions.some(({ waiting }) => typeof waiting === "string");

export function waitFacts(group: Group): [string, string][] {
  if (!hasWaits(group)) return [];
  return [
    ["Waiting for a backoff", count(sum(group.partitions.map(({ waiting }) => waiting ?? null)))],
    ["Blocked by their key", count(sum(group.partitions.map(({ blocked }) => blocked ?? null)))],
  ];
}

export const WAIT_COLUMNS: Column<GroupPartition>[] = [
  { id: "waiting", name: "Waiting", isNumber: true, isExtra: true, cell: ({ waiting }) => (waiting ? count(waiting) : "–") },
  { id: "blocked", name: "Blocked", isNumber: true, isExtra: true, cell: ({ blocked }) => (blocked ? count(blocked) : "–") },
  {
    id: "hotKey",
    name: "Hottest key",
    width: "30%",
    cell: ({ topic, partition, hotKey, hotKeyOffset }) =>
      hotKeyOffset ? (
        <a class="name" href={path`#/topics/${topic}/messages?partition=${partition}&from=offset:${hotKeyOffset}`}>
          {hotKey || `the key at offset ${hotKeyOffset}`}
        </a>
      ) : (
        "–"
      ),
  },
  { id: "hotKeyRecords", name: "Records with that key", isNumber: true, cell: ({ hotKeyRecords }) => (hotKeyRecords ? count(hotKeyRecords) : "–") },
];

export function QueueNotes({ group }: { group: Group }): JSX.Element {
  const slowed = group.partitions.filter(({ slowdown, stall }) => slowdown && !stall).slice(0, SLOWDOWNS_MAX);
  const absent = group.members.filter(({ id }) => group.absentMembers?.includes(id));
  return (
    <>
      {slowed.map(({ topic, partition, slowdown }) => (
        <p key={`${topic}/${partition}`} class="problem">
          The queue is slowed in {topic}-{partition}: {slowdown}
        </p>
      ))}
      {absent.length > 0 && (
        <p class="note">
          {plural(absent.length, "member")} disconnected or missed a heartbeat: {absent.map(({ id }) => id).join(", ")}. The other members
          take over the partitions.
        </p>
      )}
    </>
  );
}
