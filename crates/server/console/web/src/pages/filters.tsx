// Filters for messages that this browser keeps under a name, and the dialog in which they are written.

import { signal } from "@preact/signals";
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { FormDialog } from "../parts/dialog";
import { Field, Lines } from "../parts/field";
import { Menu } from "../parts/small";
import { readStored, store } from "../storage";

const STORED_AS = "klamm-filters";

/** Each filter by its name. */
function readSaved(): Map<string, string> {
  try {
    const pairs = Object.entries(JSON.parse(readStored(STORED_AS) ?? "{}") as Record<string, unknown>);
    return new Map(pairs.map(([name, filter]) => [name, String(filter)]));
  } catch {
    return new Map();
  }
}

const saved = signal(readSaved());
// Another tab has saved one.
addEventListener("storage", () => (saved.value = readSaved()));

function change(edit: (filters: Map<string, string>) => void): void {
  const filters = new Map(saved.value);
  edit(filters);
  saved.value = filters;
  store(STORED_AS, JSON.stringify(Object.fromEntries(filters)));
}

interface Props {
  filter: string;
  onSearch: (filter: string) => void;
}

export function Filters({ filter, onSearch }: Props): JSX.Element {
  const [isWriting, setWriting] = useState(false);
  const name = [...saved.value].find(([, one]) => one === filter)?.[0];
  return (
    <>
      <Menu name="Filters">
        {[...saved.value].map(([name, one]) => (
          <button key={name} type="button" title={one} aria-current={one === filter} onClick={() => onSearch(one)}>
            {name}
          </button>
        ))}
        <button type="button" onClick={() => setWriting(true)}>
          {filter === "" ? "New filter…" : "Edit or save this filter…"}
        </button>
        {name !== undefined && (
          <button type="button" class="danger" onClick={() => change((filters) => filters.delete(name))}>
            Delete this filter
          </button>
        )}
      </Menu>
      {isWriting && <WriteFilter filter={filter} name={name} onSearch={onSearch} onClose={() => setWriting(false)} />}
    </>
  );
}

const EXAMPLES = [
  ["key:c-42", "text in the key; also value: and header.NAME:"],
  ["value:regex:^\\d+$", "a regular expression"],
  ["cel:record.value.total > 100 && record.partition == 0", "a CEL expression, as in Kafka UI"],
  ["cel:record.value.items.exists(item, item.sku == 'a')", "any item of an array"],
  ["cel:has(record.key) && record.headers['trace'].startsWith('ab')", "only records with a key"],
];

function WriteFilter(props: Props & { name: string | undefined; onClose: () => void }): JSX.Element {
  const [text, setText] = useState(props.filter || "cel:");
  const [name, setName] = useState(props.name ?? "");
  const submit = async (): Promise<void> => {
    // The field for searches has one line.
    const filter = text.trim().replace(/\s*\n\s*/g, " ");
    if (name.trim() !== "") change((filters) => filters.set(name.trim(), filter));
    props.onSearch(filter);
  };
  const action = name.trim() === "" ? "Search" : "Save and search";
  return (
    <FormDialog title="Filter" isWide action={action} isReady={text.trim() !== ""} onSubmit={submit} onClose={props.onClose}>
      <Lines label="Search expression" rows={4} autoFocus value={text} onChange={setText} />
      <ul class="examples">
        {EXAMPLES.map(([example, meaning]) => (
          <li key={example}>
            <code>{example}</code> <span class="faint">{meaning}</span>
          </li>
        ))}
      </ul>
      <p class="note">
        A record has partition, offset, timestampMs, headers, keyAsText and valueAsText; key and value are parsed as JSON where possible.
      </p>
      <Field label="Name (saves the filter in this browser)" maxLength={40} value={name} onChange={setName} />
    </FormDialog>
  );
}
