// Dialogs: a question, a form, and a deletion that needs a name to be typed. The browser keeps the focus inside and closes
// them with Esc.

import type { ComponentChildren, JSX } from "preact";
import { useEffect, useId, useRef, useState } from "preact/hooks";
import { reason } from "../api";
import { Field } from "./field";
import { Problem } from "./state";

/** What a dialog that changes something tells its page. */
export interface Done {
  onClose: () => void;
  onDone: () => void;
}

interface Props {
  title: string;
  onClose: () => void;
  isWide?: boolean;
  children: ComponentChildren;
}

export function Dialog({ title, onClose, isWide, children }: Props): JSX.Element {
  const element = useRef<HTMLDialogElement>(null);
  const id = useId();
  const latest = useRef(onClose);
  latest.current = onClose;
  useEffect(() => {
    const dialog = element.current;
    if (dialog === null) return;
    const before = document.activeElement;
    const closed = (): void => latest.current();
    dialog.showModal();
    dialog.addEventListener("close", closed);
    return () => {
      dialog.removeEventListener("close", closed);
      dialog.close();
      // The browser gives the focus back only if the dialog is closed before it leaves the page.
      if (before instanceof HTMLElement) before.focus();
    };
  }, []);
  return (
    <dialog ref={element} class={isWide ? "wide" : ""} aria-labelledby={id}>
      <header>
        <h2 id={id}>{title}</h2>
        <button type="button" class="quiet icon" aria-label="Close" onClick={onClose}>
          ✕
        </button>
      </header>
      {children}
    </dialog>
  );
}

interface FormProps extends Props {
  /** The name of the button that does it. */
  action: string;
  isDangerous?: boolean;
  isReady?: boolean;
  /** The dialog closes when this has worked, and otherwise says why not. */
  onSubmit: () => Promise<void>;
}

export function FormDialog(props: FormProps): JSX.Element {
  const { action, isDangerous, isReady = true, onSubmit, onClose, children } = props;
  const [error, setError] = useState<string>();
  const [isBusy, setBusy] = useState(false);
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    if (isBusy || !isReady) return;
    setBusy(true);
    setError(undefined);
    try {
      await onSubmit();
      onClose();
    } catch (error) {
      setError(reason(error));
      setBusy(false);
    }
  };
  return (
    <Dialog {...props}>
      <form onSubmit={submit}>
        <div class="body">{children}</div>
        {error !== undefined && <Problem text={error} />}
        <footer>
          <button type="button" onClick={onClose}>
            Cancel
          </button>
          <button type="submit" class={isDangerous ? "danger" : "primary"} disabled={!isReady || isBusy}>
            {action}
          </button>
        </footer>
      </form>
    </Dialog>
  );
}

interface DeleteProps {
  /** What is deleted, such as `topic`. */
  what: string;
  name: string;
  onDelete: () => Promise<void>;
  onClose: () => void;
  children?: ComponentChildren;
}

/** Deletes something for ever, once its name has been typed. */
export function DeleteDialog({ what, name, onDelete, onClose, children }: DeleteProps): JSX.Element {
  const [typed, setTyped] = useState("");
  const title = `Delete the ${what}`;
  const label = (
    <>
      Type <strong class="name">{name}</strong> to confirm
    </>
  );
  return (
    <FormDialog
      title={title}
      action="Delete"
      isDangerous
      isReady={typed === name}
      onSubmit={onDelete}
      onClose={onClose}
    >
      {children}
      <Field label={label} autoFocus value={typed} onChange={setTyped} />
    </FormDialog>
  );
}
