// The settings of a topic or a broker. Those that differ from the default come first.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { get, send } from "../api";
import { useLoaded } from "../load";
import { compareNames } from "../numbers";
import { changeColumn } from "../parts/changes";
import { FormDialog, type Done } from "../parts/dialog";
import { Field } from "../parts/field";
import { Badge, Filter, Select } from "../parts/small";
import { Empty, Show } from "../parts/state";
import { Table, type Column } from "../parts/table";
import { tell } from "../state";
import type { Setting } from "../types";

interface Props {
  /** Where the settings are read and changed. */
  address: string;
  /** Where they are changed for all nodes. */
  sharedAt?: string;
}

export function Settings({ address, sharedAt }: Props): JSX.Element {
  const loaded = useLoaded(address, (signal) => get<{ settings: Setting[] }>(address, signal));
  const [filter, setFilter] = useState("");
  const [edited, setEdited] = useState<Setting>();
  const close = (): void => setEdited(undefined);
  return (
    <>
      <div class="bar">
        <Filter label="Filter settings" value={filter} onChange={setFilter} />
      </div>
      <Show of={loaded}>{({ settings }) => <List settings={settings} filter={filter} onEdit={setEdited} />}</Show>
      {edited && <EditSetting address={address} sharedAt={sharedAt} setting={edited} onClose={close} onDone={loaded.reload} />}
    </>
  );
}

interface ListProps {
  settings: Setting[];
  filter: string;
  onEdit: (setting: Setting) => void;
}

function List({ settings, filter, onEdit }: ListProps): JSX.Element {
  const rows = useMemo(() => {
    const part = filter.trim().toLowerCase();
    const found = settings.filter(({ name, description }) => `${name} ${description ?? ""}`.toLowerCase().includes(part));
    return found.sort((a, b) => Number(a.isDefault) - Number(b.isDefault) || compareNames(a.name, b.name));
  }, [settings, filter]);
  if (rows.length === 0) return <Empty title="No setting matches the filter" />;
  const columns: Column<Setting>[] = [
    {
      id: "name",
      name: "Setting",
      width: "55%",
      cell: ({ name, description }) => (
        <>
          <code>{name}</code>
          {description && <p class="explanation">{description}</p>}
        </>
      ),
    },
    {
      id: "value",
      name: "Value",
      cell: ({ value, isDefault, sensitive }) => (
        <>
          <span class={isDefault ? "value" : "value changed"}>{sensitive ? "hidden" : value === null ? "(not set)" : value || "(empty)"}</span>
          {!isDefault && <Badge tone="plain">changed</Badge>}
        </>
      ),
    },
  ];
  columns.push(...changeColumn("Edit", ({ name, readOnly }: Setting) => (readOnly ? null : `Edit ${name}`), onEdit));
  return <Table isUneven label="Settings" columns={columns} rows={rows} keyOf={({ name }) => name} />;
}

interface EditProps extends Done {
  address: string;
  sharedAt: string | undefined;
  setting: Setting;
}

function EditSetting({ address, sharedAt, setting, onClose, onDone }: EditProps): JSX.Element {
  const { name, description, isDefault } = setting;
  const [value, setValue] = useState(setting.value ?? "");
  const [isReset, setReset] = useState(false);
  const [target, setTarget] = useState(setting.source === "broker" || name === "cordoned.log.dirs" ? address : (sharedAt ?? address));
  const save = async (): Promise<void> => {
    await send("PATCH", target, isReset ? { set: {}, reset: [name] } : { set: { [name]: value }, reset: [] });
    tell(isReset ? `${name} has been reset to its default.` : `${name} is now ${value}.`);
    onDone();
  };
  return (
    <FormDialog title={name} action="Save" onSubmit={save} onClose={onClose}>
      {description && <p>{description}</p>}
      {sharedAt && <Select isField label="Apply to" value={target} of={[[sharedAt, "All nodes"], [address, "This node only"]]} onChange={setTarget} />}
      <Field label="Value" autoFocus disabled={isReset} value={value} onChange={setValue} />
      {!isDefault && (
        <label class="check">
          <input type="checkbox" checked={isReset} onChange={() => setReset(!isReset)} />
          Reset to the default
        </label>
      )}
    </FormDialog>
  );
}
