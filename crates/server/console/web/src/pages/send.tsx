// Sends a message: a new one, or one that begins as a copy of another.

import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError, ask, get, path, reason, send } from "../api";
import { count } from "../numbers";
import { FormDialog } from "../parts/dialog";
import { Field } from "../parts/field";
import { Select } from "../parts/small";
import { Loading, Problem } from "../parts/state";
import { ALL_FORMATS, formatName } from "../reading";
import { session, tell } from "../state";
import type { Message, Shown } from "../types";
import type { Version } from "./schemas";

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
  /** The format of the topic's schema, if it has one. */
  topicFormat?: string | undefined;
  /** The bytes of a copy's original in hexadecimal, until the copy is edited. They keep the schema id and unknown fields. */
  original?: string | undefined;
}

const FORMAT_OF_TYPE: Record<string, string> = { AVRO: "avro", PROTOBUF: "protobuf", JSON: "json-schema" };
const WITH_SCHEMA = new Set(Object.values(FORMAT_OF_TYPE));

interface Draft {
  partition: string;
  key: Typed;
  value: Typed;
  headers: { name: string; value: string | null; format: string }[];
}

type Part = "key" | "value";

const schemaHeader = (headers: Draft["headers"], part: Part): Draft["headers"][number] | undefined =>
  headers.filter(({ name }) => name === `__${part}_schema_id`).pop();

const typed = (subject: string, isNull = false): Typed => ({ text: "", format: "text", isNull, subject });

function empty(topic: string): Draft {
  return { partition: "", key: typed(`${topic}-key`, true), value: typed(`${topic}-value`), headers: [] };
}

/** What is shown of a key or value, with its whole text if that was cut. */
async function copy(shown: Shown | null, address: string, subject: string): Promise<Typed> {
  if (shown === null) return typed(subject, true);
  const { format, truncated } = shown;
  const text = truncated ? await (await ask("GET", `${address}?format=${format}`)).text() : shown.text;
  const original = WITH_SCHEMA.has(format) ? await wholeBytes("hex", address) : undefined;
  return { ...typed(subject), text, format, original };
}

/** The bytes at an address, in hexadecimal or as text. */
async function wholeBytes(format: string, address: string): Promise<string> {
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
    const text = value?.truncated ? await wholeBytes(value.format, `${address}/headers/${index}`) : value?.text;
    return { name, value: text ?? null, format: value?.format ?? "text" };
  });
  return { partition: String(from.partition), key, value, headers: await Promise.all(headers) };
}

/** The format of a subject's latest version, or undefined if the subject doesn't exist. */
async function registeredFormat(subject: string): Promise<string | undefined> {
  if (!session.value?.schemas) return undefined;
  try {
    return FORMAT_OF_TYPE[(await get<Version>(path`subjects/${subject}/versions/latest`)).schemaType ?? "AVRO"];
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return undefined;
    throw error;
  }
}

/** New keys and values default to the topic's schema. A copy keeps the format of its original. */
async function firstDraft(topic: string, from: Message | undefined, warn: (text: string) => void): Promise<Draft> {
  const draft = from === undefined ? empty(topic) : await draftOf(topic, from);
  const withSchema = async (part: Typed): Promise<Typed> => {
    const topicFormat = await registeredFormat(part.subject).catch((error) => {
      warn(`Looking up the topic's schema failed, so check the format. ${reason(error)}`);
      return undefined;
    });
    const isNew = from === undefined || part.isNull;
    return { ...part, topicFormat, format: (isNew && topicFormat) || part.format };
  };
  const [key, value] = await Promise.all([withSchema(draft.key), withSchema(draft.value)]);
  return { ...draft, key, value };
}

export function SendDialog({ topic, from, onClose, onSent }: Props): JSX.Element {
  const [draft, setDraft] = useState<Draft>();
  const [problem, setProblem] = useState<string>();
  useEffect(() => {
    firstDraft(topic, from, setProblem).then(setDraft, (error) => setProblem(reason(error)));
  }, []);
  const change = (part: Partial<Draft>): void => setDraft((draft) => draft && { ...draft, ...part });
  const edit = (name: Part) => (part: Partial<Typed>) => change(draft ? { [name]: { ...draft[name], ...part, original: undefined } } : {});
  const editHeaders = (headers: Draft["headers"]): void => {
    change({ headers });
    for (const name of ["key", "value"] as const) {
      // The original bytes fit only the original framing.
      if (draft && schemaHeader(headers, name) !== schemaHeader(draft.headers, name)) edit(name)({});
    }
  };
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
      {draft === undefined && problem === undefined && <Loading />}
      {draft && (
        <>
          <Text name="Key" rows={1} of={draft.key} hasHeader={!!schemaHeader(draft.headers, "key")} change={edit("key")} />
          <Text name="Value" rows={8} isFirst of={draft.value} hasHeader={!!schemaHeader(draft.headers, "value")} change={edit("value")} />
          <Headers of={draft.headers} onChange={editHeaders} />
          <Field
            label="Partition"
            inputMode="numeric"
            placeholder="automatic"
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
  if (partition !== "" && !/^\d{1,9}$/.test(partition)) throw new Error("The partition must be a number, or empty.");
  return {
    partition: partition === "" ? undefined : Number(partition),
    key: key.isNull ? null : (key.original ?? key.text),
    keyFormat: key.original === undefined ? key.format : "hex",
    keySchema: subject(key),
    value: value.isNull ? null : (value.original ?? value.text),
    valueFormat: value.original === undefined ? value.format : "hex",
    valueSchema: subject(value),
    headers: headers.filter(({ name }) => name !== ""),
  };
}

interface TextProps {
  name: string;
  rows: number;
  isFirst?: boolean;
  /** Whether a header names the schema. */
  hasHeader: boolean;
  of: Typed;
  change: (part: Partial<Typed>) => void;
}

function Text({ name, rows, isFirst, hasHeader, of, change }: TextProps): JSX.Element {
  const field = useRef<HTMLTextAreaElement>(null);
  // The field appears after the dialog has opened, which is too late for `autofocus`.
  useEffect(() => void (isFirst && field.current?.focus()), []);
  return (
    <fieldset>
      <legend>{name}</legend>
      <div class="bar">
        <Select label="Format" value={of.format} of={ALL_FORMATS} onChange={(format) => change({ format })} />
        {WITH_SCHEMA.has(of.format) && hasHeader && <span>The header names the schema.</span>}
        {WITH_SCHEMA.has(of.format) && !hasHeader && (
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
      {of.topicFormat && !of.isNull && !WITH_SCHEMA.has(of.format) && (
        <Problem text={`This topic uses ${formatName(of.topicFormat)}. Its consumers may fail on a ${name.toLowerCase()} sent without the schema.`} />
      )}
      <textarea
        aria-label={name}
        ref={field}
        placeholder={WITH_SCHEMA.has(of.format) && !of.isNull && !hasHeader ? "JSON, to be serialised with the subject's latest schema" : ""}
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
            aria-label="Header name"
            placeholder="name"
            value={name}
            onInput={(event) => change(index, { name: event.currentTarget.value })}
          />
          <input
            aria-label="Header value"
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
