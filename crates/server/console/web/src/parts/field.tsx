// The fields of forms, each with its name above it.

import type { InputHTMLAttributes, JSX, TextareaHTMLAttributes } from "preact";

interface Typed {
  label: string | JSX.Element;
  value: string;
  onChange: (value: string) => void;
}

/** One line. What is typed here is a name or a number, which the browser neither corrects nor completes. */
export function Field({ label, onChange, ...rest }: Typed & Omit<InputHTMLAttributes<HTMLInputElement>, keyof Typed>): JSX.Element {
  const attributes = { autocomplete: "off", spellcheck: false, ...rest } as InputHTMLAttributes<HTMLInputElement>;
  return (
    <label class="field">
      <span>{label}</span>
      <input {...attributes} onInput={(event) => onChange(event.currentTarget.value)} />
    </label>
  );
}

export function Lines({ label, onChange, ...rest }: Typed & Omit<TextareaHTMLAttributes<HTMLTextAreaElement>, keyof Typed>): JSX.Element {
  return (
    <label class="field">
      <span>{label}</span>
      <textarea spellcheck={false} {...rest} onInput={(event) => onChange(event.currentTarget.value)} />
    </label>
  );
}
