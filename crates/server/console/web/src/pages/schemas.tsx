// The subjects of the schema registry, and the compatibility that new versions must have.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { get, path, query, reason, send } from "../api";
import { useLoaded, useValues } from "../load";
import { compareNames, plural } from "../numbers";
import { Change } from "../parts/changes";
import { FormDialog } from "../parts/dialog";
import { Field, Lines } from "../parts/field";
import { Filter, Heading, Select } from "../parts/small";
import { Empty, Problem, Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { go, route, setQuery } from "../route";
import { mayChange, tell } from "../state";

export interface Version {
  subject: string;
  id: number;
  version: number;
  /** Missing if it is Avro. */
  schemaType?: string;
  schema: string;
  references?: { name: string; subject: string; version: number }[];
}

/** A subject's latest version and its compatibility level. */
interface Summary {
  latest: Version;
  level: string | undefined;
}

/** Each row takes two requests, and schemas seldom change. */
const SUMMARY_AGE_MS = 60_000;
const NONE: string[] = [];

const levelName = (level: string): string => level.toLowerCase().replace("_", " ");

/** A subject that was deleted meanwhile, or that the user may not read, is left out. */
async function loadSummaries(subjects: string[], signal: AbortSignal): Promise<Record<string, Summary>> {
  const load = async (subject: string): Promise<[string, Summary][]> => {
    const [latest, config] = await Promise.allSettled([
      get<Version>(path`subjects/${subject}/versions/latest`, signal),
      get<{ compatibilityLevel: string }>(path`config/${subject}?defaultToGlobal=true`, signal),
    ]);
    if (latest.status === "rejected") return [];
    return [[subject, { latest: latest.value, level: config.status === "fulfilled" ? config.value.compatibilityLevel : undefined }]];
  };
  return Object.fromEntries((await Promise.all(subjects.map(load))).flat());
}

function Subjects({ subjects }: { subjects: string[] }): JSX.Element {
  const [visible, setVisible] = useState(NONE);
  const summaries = useValues(visible, NONE, loadSummaries, SUMMARY_AGE_MS).of;
  const summary = (show: (summary: Summary) => string | number | undefined) => (subject: string) => {
    const known = summaries.get(subject);
    return known && show(known);
  };
  const typeName = ({ latest: { schemaType = "AVRO" } }: Summary): string => TYPES.find(([id]) => id === schemaType)?.[1] ?? schemaType;
  const columns: Column<string>[] = [
    { id: "subject", name: "Subject", width: "40%", cell: (subject) => <a class="name" href={path`#/schemas/${subject}`}>{subject}</a> },
    { id: "type", name: "Type", cell: summary(typeName) },
    { id: "level", name: "Compatibility", isExtra: true, cell: summary(({ level }) => level && levelName(level)) },
    { id: "version", name: "Latest version", isNumber: true, cell: summary(({ latest }) => latest.version) },
    { id: "id", name: "Schema id", isNumber: true, isExtra: true, cell: summary(({ latest }) => latest.id) },
  ];
  return <Table label="Subjects" columns={columns} rows={subjects} keyOf={(subject) => subject} onVisible={(rows) => setVisible([...rows])} />;
}

export function Schemas(): JSX.Element {
  const loaded = useLoaded("subjects", (signal) => get<string[]>("subjects", signal), 10_000);
  const [isCreating, setCreating] = useState(false);
  const [levelChanges, setLevelChanges] = useState(0);
  const filter = route.value.query.get("filter") ?? "";
  const found = useMemo(() => {
    const part = filter.trim().toLowerCase();
    return (loaded.data ?? []).filter((subject) => subject.toLowerCase().includes(part)).sort(compareNames);
  }, [loaded.data, filter]);
  return (
    <>
      <Heading title="Schemas">
        <Change look="primary" onClick={() => setCreating(true)}>Register a schema</Change>
      </Heading>
      <Show of={loaded}>
        {(subjects) => (
          <>
            <div class="bar">
              <Filter label="Filter subjects" value={filter} onChange={(filter) => setQuery(query({ filter }))} />
              <Level subject={null} onChange={() => setLevelChanges(levelChanges + 1)} />
              <span class="total">{plural(found.length, "subject")}</span>
            </div>
            {found.length > 0 && <Subjects key={levelChanges} subjects={found} />}
            {found.length === 0 && subjects.length > 0 && <Empty title="No subject matches the filter" />}
            {subjects.length === 0 && (
              <Empty title="There are no schemas yet">
                Serialisers register schemas automatically. Set <code>schema.registry.url</code> to{" "}
                <code>{location.origin}</code>
              </Empty>
            )}
          </>
        )}
      </Show>
      {isCreating && <Register onClose={() => setCreating(false)} />}
    </>
  );
}

const LEVELS = [
  ["BACKWARD", "Backward: new readers read old records"],
  ["BACKWARD_TRANSITIVE", "Backward transitive"],
  ["FORWARD", "Forward: old readers read new records"],
  ["FORWARD_TRANSITIVE", "Forward transitive"],
  ["FULL", "Full: backward and forward"],
  ["FULL_TRANSITIVE", "Full transitive"],
  ["NONE", "None: no checks"],
] as const;

/** The compatibility level of a subject, or that of all which have none of their own. */
export function Level({ subject, onChange }: { subject: string | null; onChange?: () => void }): JSX.Element | null {
  const address = subject === null ? "config" : path`config/${subject}`;
  const load = (signal: AbortSignal): Promise<{ compatibilityLevel: string }> =>
    get(address + query({ defaultToGlobal: subject !== null }), signal);
  const loaded = useLoaded(address, load);
  const level = loaded.data?.compatibilityLevel;
  const set = async (compatibility: string): Promise<void> => {
    try {
      await send("PUT", address, { compatibility });
      tell("The compatibility level has been changed.");
    } catch (error) {
      tell(reason(error), true);
    }
    loaded.reload();
    onChange?.();
  };
  if (level === undefined) return null;
  if (!mayChange.value) return <span>Compatibility: {levelName(level)}</span>;
  return <Select label="Compatibility" value={level} of={LEVELS as readonly (readonly [string, string])[]} onChange={set} />;
}

const TYPES = [
  ["AVRO", "Avro"],
  ["JSON", "JSON Schema"],
  ["PROTOBUF", "Protobuf"],
] as const;

/** Registers the first version of a subject, or the next one after `latest`. */
export function Register({ latest, onClose, onDone }: { latest?: Version; onClose: () => void; onDone?: () => void }): JSX.Element {
  const [subject, setSubject] = useState(latest?.subject ?? "");
  const [schemaType, setType] = useState(latest?.schemaType ?? "AVRO");
  const [schema, setSchema] = useState(latest?.schema ?? "");
  const [problems, setProblems] = useState<string[]>([]);
  const register = async (): Promise<void> => {
    setProblems([]);
    const body = { schema, schemaType, references: latest?.references };
    if (latest !== undefined) {
      // The answer to the registration itself names no reasons.
      type Tested = { is_compatible: boolean; messages?: string[] };
      const address = path`compatibility/subjects/${subject}/versions/latest` + query({ verbose: true });
      const tested = await send<Tested>("POST", address, body);
      if (!tested.is_compatible) setProblems(tested.messages ?? []);
    }
    const { warnings } = await send<{ warnings?: string[] }>("POST", path`subjects/${subject}/versions`, body);
    tell("The schema has been registered.");
    if (warnings) tell(`Warning: ${warnings.join("; ")}`, true);
    onDone?.();
    go(path`#/schemas/${subject}`);
  };
  return (
    <FormDialog
      title={latest === undefined ? "Register a schema" : `New version of ${subject}`}
      action="Register"
      isWide
      isReady={subject !== "" && schema.trim() !== ""}
      onSubmit={register}
      onClose={onClose}
    >
      {latest === undefined && (
        <div class="pair">
          <Field label="Subject" autoFocus placeholder="orders-value" value={subject} onChange={setSubject} />
          <Select<string> isField label="Type" value={schemaType} of={TYPES} onChange={setType} />
        </div>
      )}
      <Lines label="Schema" rows={14} value={schema} onChange={setSchema} />
      {problems.map((text) => (
        <Problem key={text} text={text} />
      ))}
    </FormDialog>
  );
}
