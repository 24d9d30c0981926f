// Starts a plan after a preview, and pauses, resumes, throttles or cancels it.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { get, query, reason, send } from "../api";
import { useLoaded } from "../load";
import { Change } from "../parts/changes";
import { FormDialog } from "../parts/dialog";
import { Field } from "../parts/field";
import { PlanDetails, type Plan } from "../parts/plan";
import { Select } from "../parts/small";
import { Show } from "../parts/state";
import { RateField } from "../parts/unit-field";
import { go } from "../route";
import { tell } from "../state";
import { parseSize } from "../units";

const GOALS = [
  ["balance", "Balance the cluster"],
  ["remove", "Remove a broker"],
  ["remove-role", "Remove a broker, keep its vote"],
  ["drain", "Drain a data directory"],
  ["replicate", "Change a replication factor"],
] as const;

type Wanted = Record<string, string | number | null>;

const number = (text: string): number | null => (text === "" ? null : Math.round(Number(text)));
const rateOf = (text: string): number | null => number(parseSize(text) ?? "");
const removes = (goal: unknown): boolean => goal === "remove" || goal === "remove-role";
const dropsReplicas = (plan: Plan): boolean => plan.moves.some((move) => move.to.length < move.from.length);
const RATE = { label: "Rate per node", placeholder: "cluster default" };

export function NewPlan(): JSX.Element {
  const [form, setForm] = useState({ goal: "balance", broker: "", directory: "", topic: "", factor: "", rate: "" });
  const [previewedAt, setPreviewedAt] = useState<number>();
  const field = (name: keyof typeof form): { value: string; onChange: (value: string) => void } => ({
    value: form[name],
    onChange: (value) => {
      setForm({ ...form, [name]: value });
      setPreviewedAt(undefined);
    },
  });
  const submit = (event: Event): void => {
    event.preventDefault();
    setPreviewedAt(Date.now());
  };
  const wanted = { ...form, broker: number(form.broker), factor: number(form.factor), rate: rateOf(form.rate) };
  return (
    <>
      <form class="plan-form" onSubmit={submit}>
        <Select<string> isField label="Goal" of={GOALS} {...field("goal")} />
        {(removes(form.goal) || form.goal === "drain") && <Field label="Broker id" required type="number" min={0} {...field("broker")} />}
        {form.goal === "drain" && <Field label="Directory" required {...field("directory")} />}
        {form.goal === "replicate" && <Field label="Topic" required {...field("topic")} />}
        {form.goal === "replicate" && <Field label="Replication factor" required type="number" min={1} {...field("factor")} />}
        <RateField {...RATE} {...field("rate")} />
        <button type="submit">Preview</button>
      </form>
      {previewedAt === undefined ? <p class="note">A preview changes nothing.</p> : <Preview at={previewedAt} wanted={wanted} />}
    </>
  );
}

function Preview({ at, wanted }: { at: number; wanted: Wanted }): JSX.Element {
  const loaded = useLoaded(`preview ${at}`, (signal) => get<Plan>(`api/plan/preview${query(wanted)}`, signal));
  const [isConfirming, setConfirming] = useState(false);
  const isRemoval = removes(wanted["goal"]);
  const execute = async (): Promise<void> => {
    await send("POST", "api/plan", wanted);
    go("#/balancing/plan");
  };
  return (
    <Show of={loaded}>
      {(plan) => (
        <>
          <header class="heading">
            <h2>Preview: {plan.goal}</h2>
            {(plan.movesTotal > 0 || isRemoval || wanted["goal"] === "drain") && <Change look="primary" onClick={() => setConfirming(true)}>Execute…</Change>}
          </header>
          <PlanDetails plan={plan} />
          {isConfirming && (
            <FormDialog title="Execute the plan" action="Execute" isDangerous={isRemoval || dropsReplicas(plan)} onSubmit={execute} onClose={() => setConfirming(false)}>
              <p>The controller will {plan.goal}, even if you close this page. The moves may differ if the cluster has changed.</p>
              {dropsReplicas(plan) && <p>The surplus replicas will be deleted, so the topic will survive fewer failures.</p>}
              {isRemoval && <p>A removed broker can only rejoin with an empty data directory.</p>}
            </FormDialog>
          )}
        </>
      )}
    </Show>
  );
}

export function PlanControls({ plan, onDone }: { plan: Plan; onDone: () => void }): JSX.Element {
  const [dialog, setDialog] = useState<"rate" | "cancel">();
  const [rate, setRate] = useState("");
  const control = async (action: string, rate?: number | null): Promise<void> => {
    await send("PATCH", "api/plan", { id: plan.id, action, rate });
    onDone();
  };
  const isPaused = plan.state === "paused";
  const toggle = (): void => void control(isPaused ? "resume" : "pause").catch((error) => tell(reason(error), true));
  const close = (): void => setDialog(undefined);
  return (
    <>
      <div class="bar">
        <Change onClick={toggle}>{isPaused ? "Resume" : "Pause"}</Change>
        <Change onClick={() => setDialog("rate")}>Change the rate…</Change>
        <Change onClick={() => setDialog("cancel")}>Cancel the plan…</Change>
      </div>
      {dialog === "rate" && (
        <FormDialog title="Change the rate" action="Save" onSubmit={() => control("rate", rateOf(rate))} onClose={close}>
          <RateField {...RATE} value={rate} onChange={setRate} />
        </FormDialog>
      )}
      {dialog === "cancel" && (
        <FormDialog title="Cancel the plan" action="Stop moving" isDangerous onSubmit={() => control("cancel")} onClose={close}>
          <p>Moves in progress are rolled back. Completed moves are kept.</p>
        </FormDialog>
      )}
    </>
  );
}
