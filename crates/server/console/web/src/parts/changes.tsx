// Buttons that change something. A console that only reads shows none of them.

import type { JSX } from "preact";
import { mayChange } from "../state";
import type { Column } from "./table";

interface Props {
  look?: "primary" | "danger" | "small";
  onClick: () => void;
  children: string;
}

export function Change({ look, onClick, children }: Props): JSX.Element | null {
  return mayChange.value ? (
    <button type="button" class={look} onClick={onClick}>
      {children}
    </button>
  ) : null;
}

/** The last column of a table, with a button in each row. `told`: what it does to this row; null if it has none. */
export function changeColumn<Row>(name: string, told: (row: Row) => string | null, onClick: (row: Row) => void): Column<Row>[] {
  const cell = (row: Row): JSX.Element | null => {
    const label = told(row);
    return label === null ? null : (
      <button type="button" class="small" aria-label={label} onClick={() => onClick(row)}>
        {name}
      </button>
    );
  };
  const width = `${Math.ceil(name.length / 2) + 4}em`;
  return mayChange.value ? [{ id: name, name: <span class="hidden">Change</span>, isNumber: true, width, cell }] : [];
}
