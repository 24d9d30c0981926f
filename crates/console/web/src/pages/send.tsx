// Sends a message: a new one, or one that begins as a copy of another.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ask, path, reason, send } from "../api";
import { count } from "../numbers";
import { FormDialog } from "../parts/dialog";
import { Field } from "../parts/field";
import { Select } from "../parts/small";
import { Problem } from "../parts/state";
import { PLAIN_FORMATS } from "../reading";
import { tell } from "../state";
import type { Message, Shown } from "../types";

interface Props {
  topic: string;
  /** The message to begin with. */
  from: Message | undefined;
  onClose: () => void;
  onSent: () => void;
}

/** A key or a value as somebody types it. */
interface Typed {
  text: string;
  format: string;
  isNull: boolean;
  /** The subject in the schema registry, for formats that need a schema. */
  subject: string;
}

const FORMATS = [
  ...PLAIN_FORMATS,
  ["avro", "Avro, by its schema"],
  ["protobuf", "Protobuf, by its schema"],
  ["json-schema", "JSON, by its schema"],
] as const;
const WITH_SCHEMA = new Set(["avro", "protobuf", "json-schema"]);

interface Draft {
  partition: string;
  key: Typed;
  value: Typed;
  headers: { name: string; value: string | null; format: string }[];
}

const typed = (subject: string, isNull = false): Typed => ({ text: "", format: "text", isNull, subject });

function empty(topic: string): Draft {
  return { partition: "", key: typed(`${topic}-key`, true), value: typed(`${topic}-value`), headers: [] };
}

/** What is shown of a key or value, with its whole text if that was cut. */
async function copy(shown: Shown | null, address: string, subject: string): Promise<Typed> {
  if (shown === null) return typed(subject, true);
  const { format, truncated } = shown;
  const text = truncated ? await (await ask("GET", `${address}?format=${format}`)).text() : shown.text;
  return { ...typed(subject), text, format };
}

/** The bytes of a header as text, in one of the two formats in which headers are shown. */
async function wholeHeader(format: string, address: string): Promise<string> {
  const answer = await ask("GET", address);
  if (format !== "hex") return answer.text();
  const bytes = new Uint8Array(await answer.arrayBuffer());
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

async function draftOf(topic: string, from: Message): Promise<Draft> {
  const address = path`api/topics/${topic}/messages/${from.partition}/${from.offset}`;
  const [key, value] = await Promise.all([
    copy(from.key, `${address}/key`, `${topic}-key`),
    copy(from.value, `${address}/value`, `${topic}-value`),
  ]);
  const headers = from.headers.map(async ({ name, value }, index) => {
    const text = value?.truncated ? await wholeHeader(value.format, `${address}/headers/${index}`) : value?.text;
    return { name, value: text ?? null, format: value?.format ?? "text" };
  });
  return { partition: String(from.partition), key, value, headers: await Promise.all(headers) };
}

export function SendDialog({ topic, from, onClose, onSent }: Props): JSX.Element {
  const [draft, setDraft] = useState<Draft | undefined>(from === undefined ? empty(topic) : undefined);
  const [problem, setProblem] = useState<string>();
  useEffect(() => {
    if (from === undefined) return;
    draftOf(topic, from).then(setDraft, (error) => setProblem(reason(error)));
  }, []);
  const change = (part: Partial<Draft>): void => setDraft((draft) => draft && { ...draft, ...part });
  const submit = async (): Promise<void> => {
    if (draft === undefined) return;
    const place = await send<{ partition: number; offset: string }>("POST", path`api/topics/${topic}/messages`, body(draft));
    tell(`Written to partition ${place.partition} at offset ${count(place.offset)}.`);
    onSent();
  };
  return (
    <FormDialog
      title={from === undefined ? `Send a message to ${topic}` : `Send a copy to ${topic}`}
      action="Send"
      isWide
      isReady={draft !== undefined}
      onSubmit={submit}
      onClose={onClose}
    >
      {problem !== undefined && <Problem text={problem} />}
      {draft && (
        <>
          <Text name="Key" rows={1} of={draft.key} change={(part) => change({ key: { ...draft.key, ...part } })} />
          <Text name="Value" rows={8} isFirst of={draft.value} change={(part) => change({ value: { ...draft.value, ...part } })} />
          <Headers of={draft.headers} onChange={(headers) => change({ headers })} />
          <Field
            label="Partition"
            inputMode="numeric"
            placeholder="chosen by the key"
            value={draft.partition}
            onChange={(text) => change({ partition: text.trim() })}
          />
        </>
      )}
    </FormDialog>
  );
}

function body({ partition, key, value, headers }: Draft): Record<string, unknown> {
  const subject = ({ format, isNull, subject }: Typed): string | undefined =>
    !isNull && WITH_SCHEMA.has(format) ? subject : undefined;
  if (partition !== "" && !/^\d{1,9}$/.test(partition)) throw new Error("A partition is a number, or empty.");
  return {
    partition: partition === "" ? undefined : Number(partition),
    key: key.isNull ? null : key.text,
    keyFormat: key.format,
    keySchema: subject(key),
    value: value.isNull ? null : value.text,
    valueFormat: value.format,
    valueSchema: subject(value),
    headers: headers.filter(({ name }) => name !== ""),
  };
}

interface TextProps {
  name: string;
  rows: number;
  isFirst?: boolean;
  of: Typed;
  change: (part: Partial<Typed>) => void;
}

function Text({ name, rows, isFirst, of, change }: TextProps): JSX.Element {
  return (
    <fieldset>
      <legend>{name}</legend>
      <div class="bar">
        <Select label="Format" value={of.format} of={FORMATS} onChange={(format) => change({ format })} />
        {WITH_SCHEMA.has(of.format) && (
          <label class="select">
            <span>Subject</span>
            <input value={of.subject} spellcheck={false} onInput={(event) => change({ subject: event.currentTarget.value })} />
          </label>
        )}
        <label class="check">
          <input type="checkbox" checked={of.isNull} onChange={() => change({ isNull: !of.isNull })} />
          null
        </label>
      </div>
      <textarea
        aria-label={name}
        autoFocus={isFirst}
        rows={rows}
        spellcheck={false}
        disabled={of.isNull}
        value={of.isNull ? "" : of.text}
        onInput={(event) => change({ text: event.currentTarget.value })}
      />
    </fieldset>
  );
}

interface HeadersProps {
  of: Draft["headers"];
  onChange: (headers: Draft["headers"]) => void;
}

function Headers({ of, onChange }: HeadersProps): JSX.Element {
  const change = (at: number, part: Partial<Draft["headers"][number]>): void =>
    onChange(of.map((header, index) => (index === at ? { ...header, ...part } : header)));
  return (
    <fieldset>
      <legend>Headers</legend>
      {of.map(({ name, value }, index) => (
        <div key={index} class="header">
          <input
            aria-label="Name of the header"
            placeholder="name"
            value={name}
            onInput={(event) => change(index, { name: event.currentTarget.value })}
          />
          <input
            aria-label="Value of the header"
            placeholder={value === null ? "null" : "value"}
            value={value ?? ""}
            onInput={(event) => change(index, { value: event.currentTarget.value })}
          />
          <button
            type="button"
            class="quiet icon"
            aria-label={`Remove the header ${name}`}
            onClick={() => onChange(of.filter((_, at) => at !== index))}
          >
            ✕
          </button>
        </div>
      ))}
      <p class="actions">
        <button type="button" class="small" onClick={() => onChange([...of, { name: "", value: "", format: "text" }])}>
          Add a header
        </button>
        {of.length > 1 && (
          <button type="button" class="small" onClick={() => onChange([])}>
            Remove all
          </button>
        )}
      </p>
    </fieldset>
  );
}
