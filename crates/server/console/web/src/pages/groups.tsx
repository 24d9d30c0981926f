// All consumer groups. Their lag is loaded for the rows on the screen.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { get, path, query } from "../api";
import { useLoaded, useValues } from "../load";
import { compareNames, compareNumbers, count, plural } from "../numbers";
import { SaveCsv, loadAll } from "../parts/save";
import { Badge, Filter, Heading, type Tone } from "../parts/small";
import { Empty, Show } from "../parts/state";
import { Table, type Column, type Sort } from "../parts/table";
import { route, setQuery } from "../route";
import type { Cells } from "../text";
import type { GroupRow } from "../types";

const REFRESH_MS = 5000;

export function Groups(): JSX.Element {
  const loaded = useLoaded("groups", (signal) => get<{ groups: GroupRow[] }>("api/groups", signal), REFRESH_MS);
  return (
    <>
      <Heading title="Consumer groups" />
      <Show of={loaded}>{({ groups }) => <List groups={groups} />}</Show>
    </>
  );
}

/** The groups whose lag excludes unavailable or uncommitted partitions, and the share groups that are stalled. */
export interface Marks {
  partial?: string[];
  uncommitted?: string[];
  stalled?: string[];
}

interface Progress {
  lag: string | null;
  isPartial: boolean;
  hasUncommitted: boolean;
  isStalled: boolean;
}

async function loadLags(ids: string[], signal?: AbortSignal): Promise<Record<string, Progress>> {
  type Lags = Marks & { lags: Record<string, string | null> };
  const { lags, partial = [], uncommitted = [], stalled = [] } = await get<Lags>(`api/groups/lags${query({ id: ids })}`, signal);
  const marks = (id: string) => ({ isPartial: partial.includes(id), hasUncommitted: uncommitted.includes(id), isStalled: stalled.includes(id) });
  return Object.fromEntries(Object.entries(lags).map(([id, lag]) => [id, { lag, ...marks(id) }]));
}

const NONE: string[] = [];

async function cellsOf(groups: GroupRow[]): Promise<Cells[]> {
  const lags = await loadAll(groups.map(({ id }) => id), loadLags);
  return groups.map(({ id, ...rest }) => ({ id, ...rest, lag: lags.get(id)?.isPartial ? null : lags.get(id)?.lag }));
}

function List({ groups }: { groups: GroupRow[] }): JSX.Element {
  const filter = route.value.query.get("filter") ?? "";
  const [sort, setSort] = useState<Sort>({ by: "id", isDown: false });
  const [visible, setVisible] = useState(NONE);
  const found = useMemo(() => {
    const part = filter.trim().toLowerCase();
    return groups.filter(({ id }) => id.toLowerCase().includes(part));
  }, [groups, filter]);
  const all = useMemo(() => (sort.by === "lag" ? found.map(({ id }) => id) : NONE), [sort.by, found]);
  const lags = useValues(visible, all, loadLags);
  // As with topics, rows keep their order while the lag changes.
  const sorted = useMemo(() => order(found, sort, lags.of), [found, sort, lags.missing === 0]);
  if (groups.length === 0) {
    return <Empty title="There are no groups yet">A group appears as soon as a consumer with a group.id connects.</Empty>;
  }
  return (
    <>
      <div class="bar">
        <Filter label="Filter groups" value={filter} onChange={(filter) => setQuery(query({ filter }))} />
        <span class="total">
          {lags.missing > 0 ? `Loading the lag of ${plural(lags.missing, "group")}…` : plural(found.length, "group")}
        </span>
        <SaveCsv name="groups" rows={() => cellsOf(sorted)} />
      </div>
      {found.length === 0 && <Empty title="No group matches the filter" />}
      {found.length > 0 && (
        <Table
          label="Groups"
          columns={columns(lags.of)}
          rows={sorted}
          keyOf={({ id }) => id}
          sort={sort}
          onSort={setSort}
          onVisible={(rows) => setVisible(rows.map(({ id }) => id))}
        />
      )}
    </>
  );
}

function order(rows: GroupRow[], { by, isDown }: Sort, lags: ReadonlyMap<string, Progress>): GroupRow[] {
  const compare = (a: GroupRow, b: GroupRow): number => {
    if (by === "lag") return compareNumbers(lags.get(a.id)?.lag, lags.get(b.id)?.lag);
    if (by === "members") return (a.members ?? 0) - (b.members ?? 0);
    return by === "state" ? compareNames(a.state, b.state) : 0;
  };
  const down = isDown ? -1 : 1;
  return [...rows].sort((a, b) => down * compare(a, b) || (by === "id" ? down : 1) * compareNames(a.id, b.id));
}

function columns(lags: ReadonlyMap<string, Progress>): Column<GroupRow>[] {
  return [
    {
      id: "id",
      name: "Group",
      sort: true,
      width: "45%",
      cell: ({ id }) => (
        <a class="name" href={path`#/groups/${id}`}>
          {id}
        </a>
      ),
    },
    { id: "state", name: "State", sort: true, cell: ({ id, state }) => <State of={lags.get(id)?.isStalled ? "stalled" : state} /> },
    { id: "members", name: "Members", sort: true, isNumber: true, isExtra: true, cell: ({ members }) => members ?? "–" },
    {
      id: "lag",
      name: "Lag",
      sort: true,
      isNumber: true,
      cell: ({ id }) => {
        const known = lags.get(id);
        return known && <Lag of={known.lag} isPartial={known.isPartial} hasUncommitted={known.hasUncommitted} />;
      },
    },
    { id: "type", name: "Protocol", isExtra: true, cell: ({ type }) => type },
  ];
}

interface LagProps {
  of: string | null | undefined;
  isPartial: boolean | undefined;
  hasUncommitted?: boolean | undefined;
}

/** How far a group is behind. Without a committed offset nobody knows. */
export function Lag({ of, isPartial, hasUncommitted }: LagProps): JSX.Element {
  if (of === null || of === undefined) return <span class="faint">{isPartial ? "unavailable" : "no commit"}</span>;
  const reason = isPartial ? "Some partitions are unavailable" : hasUncommitted && "Some partitions have records, but no committed offset";
  return reason ? <span title={reason}>at least {count(of)}</span> : <>{count(of)}</>;
}

const TONES: Record<string, Tone> = { stable: "good", empty: "plain", dead: "bad", stalled: "bad", "not ready": "bad" };

export function State({ of }: { of: string }): JSX.Element {
  const words = of.replace(/([a-z])([A-Z])/g, "$1 $2").toLowerCase();
  return <Badge tone={TONES[words] ?? "warning"}>{words}</Badge>;
}
