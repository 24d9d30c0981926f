// A table that stays fast with many thousands of rows: only those near the screen are in the page.

import type { ComponentChildren, JSX } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

export interface Column<Row> {
  id: string;
  name: ComponentChildren;
  cell: (row: Row) => ComponentChildren;
  /** Numbers stand at the right. */
  isNumber?: boolean;
  /** Left out on narrow screens. */
  isExtra?: boolean;
  /** A part of the width, in percent or `em`. */
  width?: string;
  sort?: boolean;
}

export interface Sort {
  by: string;
  isDown: boolean;
}

interface Props<Row> {
  /** What the table shows, for screen readers. */
  label: string;
  columns: Column<Row>[];
  rows: readonly Row[];
  keyOf: (row: Row) => string;
  sort?: Sort;
  onSort?: (sort: Sort) => void;
  /** Told which rows are on the screen. */
  onVisible?: (rows: readonly Row[]) => void;
  rowClass?: (row: Row) => string;
  /** Its rows differ in height, so all are in the page however many they are. */
  isUneven?: boolean;
}

/** Matches the height of rows in table.css. */
const ROW_HEIGHT = 40;
/** Shorter tables are in the page as a whole, and their rows may have any height. */
const WHOLE_MAX = 100;
/** Rows beyond the screen's edges, so that scrolling and the Tab key find them. */
const SPARE = 12;

/** The rows to keep in the page. `above`: how much of the table has been scrolled past. */
export function windowOf(above: number, view: number, count: number): [number, number] {
  if (count <= WHOLE_MAX) return [0, count];
  const first = Math.floor(above / ROW_HEIGHT) - SPARE;
  // In steps, so that not every movement changes the page.
  const start = Math.min(Math.max(0, first - (first % SPARE)), count);
  return [start, Math.min(count, start + Math.ceil(view / ROW_HEIGHT) + 3 * SPARE)];
}

export function Table<Row>(props: Props<Row>): JSX.Element {
  const { label, columns, rows, keyOf, sort, onVisible, rowClass } = props;
  const body = useRef<HTMLTableSectionElement>(null);
  const [range, setRange] = useState<[number, number]>([0, Math.min(rows.length, 40)]);
  useLayoutEffect(() => {
    const look = (): void => {
      const top = body.current?.getBoundingClientRect().top ?? 0;
      const next = windowOf(-top, innerHeight, rows.length);
      setRange((range) => (range[0] === next[0] && range[1] === next[1] ? range : next));
    };
    look();
    addEventListener("scroll", look, { passive: true });
    addEventListener("resize", look);
    return () => {
      removeEventListener("scroll", look);
      removeEventListener("resize", look);
    };
  }, [rows.length]);
  const [start, end] = props.isUneven ? [0, rows.length] : range;
  const shown = rows.slice(start, end);
  useEffect(() => onVisible?.(shown), [rows, start, end]);
  const isWhole = props.isUneven || rows.length <= WHOLE_MAX;
  return (
    <table class={isWhole ? "rows" : "rows many"} aria-label={label} aria-rowcount={rows.length + 1}>
      <thead>
        <tr aria-rowindex={1}>
          {columns.map((column) => (
            <Head key={column.id} column={column} sort={sort} onSort={props.onSort} />
          ))}
        </tr>
      </thead>
      <tbody ref={body} onMouseOver={revealAbbreviated}>
        <Space rows={start} columns={columns.length} />
        {shown.map((row, index) => (
          <tr key={keyOf(row)} aria-rowindex={start + index + 2} class={rowClass?.(row)}>
            {columns.map((column) => (
              <td key={column.id} class={classOf(column)}>
                {column.cell(row)}
              </td>
            ))}
          </tr>
        ))}
        <Space rows={rows.length - end} columns={columns.length} />
      </tbody>
    </table>
  );
}

/** Gives text that ends in an ellipsis a tooltip. */
function revealAbbreviated({ target }: MouseEvent): void {
  if (target instanceof HTMLElement && target.scrollWidth > target.clientWidth) target.title = target.innerText;
}

const classOf = <Row,>({ isNumber, isExtra }: Column<Row>): string =>
  [isNumber && "number", isExtra && "extra"].filter(Boolean).join(" ");

/** Stands for rows that are not in the page. */
function Space({ rows, columns }: { rows: number; columns: number }): JSX.Element | null {
  if (rows <= 0) return null;
  return (
    <tr aria-hidden="true" class="space">
      <td colSpan={columns} style={{ height: `${rows * ROW_HEIGHT}px` }} />
    </tr>
  );
}

interface HeadProps<Row> {
  column: Column<Row>;
  sort: Sort | undefined;
  onSort: ((sort: Sort) => void) | undefined;
}

function Head<Row>({ column, sort, onSort }: HeadProps<Row>): JSX.Element {
  const isSorted = sort?.by === column.id;
  const direction = isSorted ? (sort.isDown ? "descending" : "ascending") : undefined;
  const style = column.width === undefined ? undefined : { width: column.width };
  // Of numbers, the largest are asked for most.
  const isDown = isSorted ? !sort.isDown : column.isNumber === true;
  return (
    <th scope="col" class={classOf(column)} aria-sort={direction} style={style}>
      {column.sort && onSort ? (
        <button type="button" class="sort" onClick={() => onSort({ by: column.id, isDown })}>
          {column.name}
          <span aria-hidden="true" class="arrow">
            {isSorted ? (sort.isDown ? "↓" : "↑") : ""}
          </span>
        </button>
      ) : (
        column.name
      )}
    </th>
  );
}

/** The head of a table whose rows are not made from columns: the name of each column, and its classes. */
export function Heads({ of }: { of: [string, string][] }): JSX.Element {
  const heads = of.map(([name, classes]) => <th scope="col" class={classes}>{name}</th>);
  return (
    <thead>
      <tr>{heads}</tr>
    </thead>
  );
}
