import { render } from "preact";
import { App } from "./app";
import { keep } from "./load";
import { session } from "./state";
import type { Session } from "./types";

/** Set by the build. The document has only the styles of the first view. */
declare const STYLES: string;

/** What the node has sent with the page. If it is missing, it is asked for like everything else. */
function sentAlong(key: string): unknown {
  const json = document.getElementById(`first-${key}`)?.textContent;
  if (!json) return null;
  const data: unknown = JSON.parse(json);
  keep(key, data);
  return data;
}

function begin(): void {
  session.value = sentAlong("session") as Session | null;
  sentAlong("topics");
  document.getElementById("first-view")?.remove();
  const styles = new CSSStyleSheet();
  styles.replaceSync(STYLES);
  document.adoptedStyleSheets = [styles];
  const root = document.getElementById("app");
  if (root !== null) render(<App />, root);
}

if (document.readyState === "loading") document.addEventListener("DOMContentLoaded", begin);
else begin();
