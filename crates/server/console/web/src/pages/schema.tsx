// One subject: its versions, and in what they differ.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { get, path, send } from "../api";
import { useLoaded } from "../load";
import { Change } from "../parts/changes";
import { DeleteDialog } from "../parts/dialog";
import { Json } from "../parts/json";
import { Copy, Facts, Heading, Select } from "../parts/small";
import { Show } from "../parts/state";
import { go, route, setQuery } from "../route";
import { tell } from "../state";
import { diff, indentJson } from "../text";
import { Level, Register, type Version } from "./schemas";

export function SchemaPage({ subject }: { subject: string }): JSX.Element {
  const loaded = useLoaded(`versions of ${subject}`, (signal) => get<number[]>(path`subjects/${subject}/versions`, signal));
  return (
    <>
      <p class="up">
        <a href="#/schemas">Schemas</a>
      </p>
      <Show of={loaded}>
        {(versions) => <Versions subject={subject} versions={[...versions].sort((a, b) => b - a)} onChange={loaded.reload} />}
      </Show>
    </>
  );
}

/** `versions`: the latest first. */
function Versions({ subject, versions, onChange }: { subject: string; versions: number[]; onChange: () => void }): JSX.Element {
  const wanted = Number(route.value.query.get("version"));
  const version = versions.includes(wanted) ? wanted : (versions[0] ?? 1);
  const before = versions.find((other) => other < version);
  const load = (version: number) => (signal: AbortSignal) =>
    get<Version>(path`subjects/${subject}/versions/${version}`, signal);
  const shown = useLoaded(`schema ${subject} ${version}`, load(version));
  const previous = useLoaded(before === undefined ? null : `schema ${subject} ${before}`, load(before ?? 0));
  const [question, setQuestion] = useState<"register" | "delete">();
  const [shows, setShows] = useState<"all" | "changes">("all");
  const views = [["all", "the schema"], ["changes", `changes since version ${before}`]] as const;
  const remove = async (): Promise<void> => {
    await send("DELETE", path`subjects/${subject}`);
    tell(`The subject ${subject} has been deleted.`);
    go("#/schemas");
  };
  return (
    <>
      <Heading title={<span class="name">{subject}</span>}>
        <Change onClick={() => setQuestion("register")}>New version…</Change>
        <Change look="danger" onClick={() => setQuestion("delete")}>Delete…</Change>
      </Heading>
      <div class="bar">
        <Select
          label="Version"
          value={String(version)}
          onChange={(version) => setQuery(`?version=${version}`)}
          of={versions.map((one, index) => [String(one), index === 0 ? `${one} (latest)` : String(one)])}
        />
        {before !== undefined && <Select label="Show" value={shows} onChange={setShows} of={views} />}
        <Level subject={subject} />
      </div>
      <Show of={shown}>
        {(schema) => <Schema of={schema} before={shows === "changes" ? previous.data : undefined} />}
      </Show>
      {question === "register" && shown.data && (
        <Register
          latest={{ ...shown.data, schema: readable(shown.data) }}
          onClose={() => setQuestion(undefined)}
          onDone={onChange}
        />
      )}
      {question === "delete" && (
        <DeleteDialog what="subject" name={subject} onDelete={remove} onClose={() => setQuestion(undefined)}>
          <p>Serialisers will no longer find this subject. Existing records can still be read.</p>
        </DeleteDialog>
      )}
    </>
  );
}

const readable = ({ schema, schemaType }: Version): string => (schemaType === "PROTOBUF" ? schema : indentJson(schema));

function Schema({ of, before }: { of: Version; before: Version | undefined }): JSX.Element {
  const text = readable(of);
  const topic = /^(.+)-(?:key|value)$/.exec(of.subject)?.[1];
  const lines = before === undefined ? [] : diff(readable(before), text);
  const signs = { same: " ", added: "+", removed: "−" };
  return (
    <>
      <Facts
        of={[
          ["Type", of.schemaType ?? "AVRO"],
          ["Id", of.id],
          ...(topic === undefined ? [] : [["Topic", <a href={path`#/topics/${topic}/messages`}>{topic}</a>] as [string, JSX.Element]]),
          ...(of.references?.length
            ? [["References", of.references.map(({ subject, version }) => `${subject} ${version}`).join(", ")] as [string, string]]
            : []),
        ]}
      />
      {before === undefined ? (
        <div class="code">
          <Copy text={text} />
          <pre tabIndex={0} aria-label="Schema">
            {of.schemaType === "PROTOBUF" ? text : <Json key={of.id} text={text} />}
          </pre>
        </div>
      ) : (
        <pre tabIndex={0} class="diff" aria-label="Changes">
          {lines.map(({ kind, text }, index) => (
            <span key={index} class={kind}>
              {signs[kind]} {text}
              {"\n"}
            </span>
          ))}
        </pre>
      )}
    </>
  );
}
