// All topics. Their names come at once; sizes are loaded for the rows on the screen.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { get, path, query } from "../api";
import { useLoaded, useValues } from "../load";
import { bytes, compareNames, compareNumbers, count, plural } from "../numbers";
import { Change } from "../parts/changes";
import { Problems } from "../parts/problems";
import { SaveCsv, loadAll } from "../parts/save";
import { Badge, Filter, Heading } from "../parts/small";
import { Empty, Show } from "../parts/state";
import { Table, type Column, type Sort } from "../parts/table";
import { route, setQuery } from "../route";
import { mayChange, showTime } from "../state";
import type { Cells } from "../text";
import type { TopicRow, TopicSize } from "../types";
import { DeletedTopics, loadDeleted } from "./deleted-topics";
import { CreateTopic, DeleteMany } from "./topic-changes";

const REFRESH_MS = 5000;

export const loadTopics = (signal?: AbortSignal): Promise<{ topics: TopicRow[] }> => get("api/topics", signal);

export function Topics(): JSX.Element {
  const loaded = useLoaded("topics", loadTopics, REFRESH_MS);
  const deleted = useLoaded("deleted topics", loadDeleted, REFRESH_MS);
  const reload = (): void => {
    loaded.reload();
    deleted.reload();
  };
  const [isCreating, setCreating] = useState(false);
  return (
    <>
      <Heading title="Topics">
        <Change look="primary" onClick={() => setCreating(true)}>Create a topic</Change>
      </Heading>
      <Problems isBrief />
      <Show of={loaded}>{({ topics }) => <List topics={topics} onDone={reload} />}</Show>
      <DeletedTopics topics={deleted.data?.topics ?? []} onDone={reload} />
      {isCreating && <CreateTopic onClose={() => setCreating(false)} onDone={loaded.reload} />}
    </>
  );
}

export const loadSizes = async (names: string[], signal?: AbortSignal): Promise<Record<string, TopicSize>> =>
  (await get<{ sizes: Record<string, TopicSize> }>(`api/topics/sizes${query({ name: names })}`, signal)).sizes;

const NONE: string[] = [];

async function cellsOf(topics: TopicRow[]): Promise<Cells[]> {
  const sizes = await loadAll(topics.map(({ name }) => name), loadSizes);
  return topics.map(({ name, outOfSync, ...rest }) => {
    const { newest, records, bytes } = sizes.get(name) ?? {};
    return { name, ...rest, underReplicated: outOfSync, newest: newest && new Date(newest).toISOString(), records, bytes };
  });
}

function List({ topics, onDone }: { topics: TopicRow[]; onDone: () => void }): JSX.Element {
  const asked = route.value.query;
  const [filter, hasInternal] = [asked.get("filter") ?? "", asked.get("internal") === "true"];
  const change = (values: { filter?: string; internal?: boolean }): void =>
    setQuery(query({ filter, internal: hasInternal, ...values }));
  const [sort, setSort] = useState<Sort>({ by: "name", isDown: false });
  const [visible, setVisible] = useState(NONE);
  const found = useMemo(() => {
    const part = filter.trim().toLowerCase();
    return topics.filter(({ name, internal }) => (hasInternal || !internal) && name.toLowerCase().includes(part));
  }, [topics, filter, hasInternal]);
  // Only who sorts by size needs the sizes of all topics.
  const needsAll = sort.by === "records" || sort.by === "bytes" || sort.by === "newest";
  const all = useMemo(() => (needsAll ? found.map(({ name }) => name) : NONE), [needsAll, found]);
  const sizes = useValues(visible, all, loadSizes);
  // The order is that of the moment when it was asked for, so that rows don't jump as sizes change.
  const sorted = useMemo(() => order(found, sort, sizes.of), [found, sort, sizes.missing === 0]);
  const [ticks, ticked] = useTicks(found, onDone);
  const internal = topics.filter((topic) => topic.internal).length;
  return (
    <>
      <div class="bar">
        <Filter label="Filter topics" value={filter} onChange={(filter) => change({ filter })} />
        {internal > 0 && (
          <label class="check">
            <input type="checkbox" checked={hasInternal} onChange={() => change({ internal: !hasInternal })} />
            Internal topics
          </label>
        )}
        {ticked}
        <span class="total">
          {sizes.missing > 0 ? `Loading ${plural(sizes.missing, "size")}…` : plural(found.length, "topic")}
        </span>
        <SaveCsv name="topics" rows={() => cellsOf(sorted)} />
      </div>
      {found.length > 0 ? (
        <Table
          label="Topics"
          columns={[...ticks, ...columns(sizes.of)]}
          rows={sorted}
          keyOf={({ name }) => name}
          sort={sort}
          onSort={setSort}
          onVisible={(rows) => setVisible(rows.map(({ name }) => name))}
        />
      ) : (
        <NoTopics isFiltered={filter.trim() !== ""} />
      )}
    </>
  );
}

/** A column in which topics are ticked, and the buttons for them. Only those count that the filter shows. */
function useTicks(rows: TopicRow[], onDone: () => void): [Column<TopicRow>[], JSX.Element | null] {
  const [ticked, setTicked] = useState<ReadonlySet<string>>(new Set());
  const [what, setWhat] = useState<"topics" | "records">();
  if (!mayChange.value) return [[], null];
  const toggle = (name: string): void => {
    const next = new Set(ticked);
    if (!next.delete(name)) next.add(name);
    setTicked(next);
  };
  const cell = ({ name, internal }: TopicRow): JSX.Element | false =>
    !internal && <input type="checkbox" aria-label={`Select ${name}`} checked={ticked.has(name)} onChange={() => toggle(name)} />;
  const names = rows.map(({ name }) => name).filter((name) => ticked.has(name));
  const done = (): void => {
    setTicked(new Set());
    onDone();
  };
  const buttons = (
    <>
      <Change onClick={() => setWhat("records")}>{`Empty ${plural(names.length, "topic")}…`}</Change>
      <Change look="danger" onClick={() => setWhat("topics")}>{`Delete ${plural(names.length, "topic")}…`}</Change>
      {what && <DeleteMany names={names} what={what} onClose={() => setWhat(undefined)} onDone={done} />}
    </>
  );
  return [[{ id: "tick", name: <span class="hidden">Selected</span>, width: "2.4em", cell }], names.length > 0 || what ? buttons : null];
}

function NoTopics({ isFiltered }: { isFiltered: boolean }): JSX.Element {
  if (isFiltered) return <Empty title="No topic matches the filter">Change the filter, or show internal topics.</Empty>;
  return (
    <Empty title="There are no topics yet">
      Create one here, or with <code>klamm topic create orders --partitions 6</code>.
    </Empty>
  );
}

export function order(rows: TopicRow[], { by, isDown }: Sort, sizes: ReadonlyMap<string, TopicSize>): TopicRow[] {
  const compare = (a: TopicRow, b: TopicRow): number => {
    const [left, right] = [sizes.get(a.name), sizes.get(b.name)];
    if (by === "partitions" || by === "replicas") return a[by] - b[by];
    if (by === "newest") return (left?.newest ?? 0) - (right?.newest ?? 0);
    if (by === "records" || by === "bytes") return compareNumbers(left?.[by], right?.[by]);
    return 0;
  };
  const down = isDown ? -1 : 1;
  return [...rows].sort((a, b) => down * compare(a, b) || (by === "name" ? down : 1) * compareNames(a.name, b.name));
}

function Tiered({ size }: { size: string | null | undefined }): JSX.Element | null {
  return size && size !== "0" ? <Badge tone="plain">{bytes(size)} tiered</Badge> : null;
}

function columns(sizes: ReadonlyMap<string, TopicSize>): Column<TopicRow>[] {
  const size = (show: (size: TopicSize) => string) => (row: TopicRow) => {
    const known = sizes.get(row.name);
    return known === undefined ? "" : show(known);
  };
  return [
    {
      id: "name",
      name: "Name",
      sort: true,
      width: "36%",
      cell: (row) => (
        <span class="with-badges">
          <a class="name" href={path`#/topics/${row.name}/messages`}>
            {row.name}
          </a>
          {sizes.get(row.name)?.mirror && <Badge tone="plain">read-only mirror</Badge>}
          <Tiered size={sizes.get(row.name)?.tieredBytes} />
          <Health of={row} />
        </span>
      ),
    },
    { id: "partitions", name: "Partitions", sort: true, isNumber: true, isExtra: true, cell: (row) => row.partitions },
    { id: "replicas", name: "Replication factor", sort: true, isNumber: true, isExtra: true, cell: (row) => row.replicas },
    {
      id: "records",
      name: <span title="Compaction and transactions leave gaps between offsets, so this is not exact">Records (approx.)</span>,
      sort: true,
      isNumber: true,
      cell: size(({ records }) => (records === null ? "–" : count(records))),
    },
    {
      id: "bytes",
      name: "Size",
      sort: true,
      isNumber: true,
      cell: size((size) => (size.bytes === null ? "–" : bytes(size.bytes))),
    },
    {
      id: "newest",
      name: "Newest record",
      sort: true,
      isNumber: true,
      isExtra: true,
      width: "13.5em",
      cell: size(({ newest }) => showTime(newest)),
    },
  ];
}

export function Health({ of }: { of: { offline: number; outOfSync: number } }): JSX.Element | null {
  if (of.offline > 0) return <Badge tone="bad">{of.offline} offline</Badge>;
  if (of.outOfSync > 0) return <Badge tone="warning">{of.outOfSync} under-replicated</Badge>;
  return null;
}
