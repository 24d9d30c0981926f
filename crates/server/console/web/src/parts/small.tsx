// Small parts that many pages use.

import type { ComponentChildren, JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { tell } from "../state";

interface HeadingProps {
  /** The page that this one belongs to. */
  up?: "Topics" | "Groups" | "Cluster" | "Schemas";
  title: ComponentChildren;
  children?: ComponentChildren;
}

export function Heading({ up, title, children }: HeadingProps): JSX.Element {
  return (
    <>
      {up && (
        <p class="up">
          <a href={`#/${up.toLowerCase()}`}>{up}</a>
        </p>
      )}
      <header class="heading">
        <h1>{title}</h1>
        {children !== undefined && <div class="actions">{children}</div>}
      </header>
    </>
  );
}

export type Tone = "good" | "warning" | "bad" | "plain";

export function Badge({ tone, children }: { tone: Tone; children: ComponentChildren }): JSX.Element {
  return <span class={`badge ${tone}`}>{children}</span>;
}

/** A list of facts: names above or beside their values. */
export function Facts({ of }: { of: [string, ComponentChildren][] }): JSX.Element {
  return (
    <dl class="facts">
      {of.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

interface TabsProps {
  label: string;
  /** For each, the last part of its address and its name. */
  of: readonly (readonly [string, string])[];
  address: string;
  open: string;
}

export function Tabs({ label, of, address, open }: TabsProps): JSX.Element {
  const link = ([id, name]: readonly [string, string]): JSX.Element => (
    <a key={id} href={`${address}/${id}`} aria-current={id === open ? "page" : undefined}>
      {name}
    </a>
  );
  return (
    <>
      <nav class="tabs" aria-label={label}>
        {of.map(link)}
      </nav>
      <h2 class="hidden">{of.find(([id]) => id === open)?.[1]}</h2>
    </>
  );
}

/** Filters a list while somebody types. The key `/` leads here, Esc empties it. */
export function Filter(props: { label: string; value: string; onChange: (value: string) => void }): JSX.Element {
  return (
    <input
      type="search"
      class="filter"
      data-filter
      aria-label={props.label}
      placeholder={`${props.label}  /`}
      autocomplete="off"
      spellcheck={false}
      value={props.value}
      onInput={(event) => props.onChange(event.currentTarget.value)}
      onKeyDown={(event) => event.key === "Escape" && props.onChange("")}
    />
  );
}

/** Searches when Enter is pressed, since a search reads many records. */
export function Search({ label, filter, onSearch }: { label: string; filter: string; onSearch: (filter: string) => void }): JSX.Element {
  const [text, setText] = useState(filter);
  useEffect(() => setText(filter), [filter]);
  const submit = (event: Event): void => {
    event.preventDefault();
    onSearch(text);
  };
  return (
    <form role="search" class="search" onSubmit={submit}>
      <input
        type="search"
        data-filter
        aria-label={label}
        placeholder="Search  /"
        title="Searches keys, values and headers. You can also use key:TEXT, value:TEXT, header.NAME:TEXT, regex:PATTERN or cel:record.value.total > 100"
        spellcheck={false}
        autocomplete="off"
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
        // The small cross empties the field without Enter.
        onSearch={(event) => event.currentTarget.value === "" && filter !== "" && onSearch("")}
      />
      <button type="submit">Search</button>
    </form>
  );
}

export function Copy({ text, name = "Copy" }: { text: string; name?: string }): JSX.Element {
  const copy = (): void => {
    // The newer way, navigator.clipboard, works only with TLS and on this machine.
    const give = (event: ClipboardEvent): void => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };
    document.addEventListener("copy", give, { once: true });
    const isCopied = document.execCommand("copy");
    document.removeEventListener("copy", give);
    if (isCopied) tell("Copied.");
    else tell("The browser blocked copying. Select the text instead.", true);
  };
  return (
    <button type="button" class="small" onClick={copy}>
      {name}
    </button>
  );
}

interface SelectProps<T extends string> {
  label: string;
  value: T;
  of: readonly (readonly [T, string])[];
  onChange: (value: T) => void;
  /** In a form, with its name above it. */
  isField?: boolean;
}

export function Select<T extends string>({ label, value, of, onChange, isField }: SelectProps<T>): JSX.Element {
  return (
    <label class={isField ? "field" : "select"}>
      <span>{label}</span>
      <select value={value} onChange={(event) => onChange(event.currentTarget.value as T)}>
        {of.map(([value, name]) => (
          <option key={value} value={value}>
            {name}
          </option>
        ))}
      </select>
    </label>
  );
}

/** A button that opens a few others. */
export function Menu({ name, children }: { name: string; children: ComponentChildren }): JSX.Element {
  const element = useRef<HTMLDetailsElement>(null);
  const [isOpen, setOpen] = useState(false);
  useEffect(() => {
    if (!isOpen) return;
    const close = (event: Event): void => {
      const isEscape = event instanceof KeyboardEvent && event.key === "Escape";
      const isElsewhere = event.type === "click" && !element.current?.querySelector("summary")?.contains(event.target as Node);
      if (isEscape) element.current?.querySelector("summary")?.focus();
      if (isEscape || isElsewhere) setOpen(false);
    };
    document.addEventListener("click", close);
    document.addEventListener("keydown", close);
    return () => {
      document.removeEventListener("click", close);
      document.removeEventListener("keydown", close);
    };
  }, [isOpen]);
  return (
    <details ref={element} class="menu" open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary class="button">{name}</summary>
      <div class="items">{children}</div>
    </details>
  );
}
