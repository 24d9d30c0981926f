// What a page says while it loads, when there is nothing, and when something fails.

import type { ComponentChildren, JSX } from "preact";
import type { Loaded } from "../load";

export function Problem({ text }: { text: string }): JSX.Element {
  return (
    <p class="problem" role="alert">
      {text}
    </p>
  );
}

export function Empty({ title, children }: { title: string; children?: ComponentChildren }): JSX.Element {
  return (
    <div class="empty">
      <p class="title">{title}</p>
      {children !== undefined && <div>{children}</div>}
    </div>
  );
}

/** Shows loaded data. What was loaded before stays while the server can't be asked. */
export function Show<T>({ of, children }: { of: Loaded<T>; children: (data: T) => ComponentChildren }): JSX.Element {
  const { data, error, reload } = of;
  return (
    <>
      {error !== undefined && (
        <div class="problem with-action" role="alert">
          <span>{error}</span>
          <button type="button" onClick={reload}>
            Try again
          </button>
        </div>
      )}
      {data !== undefined ? children(data) : error === undefined && <Loading />}
    </>
  );
}

/** Appears late, so that a quick answer doesn't flicker. */
export function Loading(): JSX.Element {
  return (
    <p class="loading" role="status">
      Loading…
    </p>
  );
}
