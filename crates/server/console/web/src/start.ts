// Runs before anything is shown: sets the colours, and loads the script of the pages. The node sends the list of topics as
// HTML (first_view.rs), but can't know whether that page is asked for: it doesn't see the address after `#`.

import { readStored, THEME } from "./storage";

/** Set by the build. */
declare const SCRIPT_ADDRESS: string;
const DRAWING_MAX_MS = 200;

function load(): void {
  const script = Object.assign(document.createElement("script"), { type: "module", src: SCRIPT_ADDRESS });
  script.addEventListener("error", () => (document.documentElement.dataset.start = "failed"));
  document.head.append(script);
}

/** The script would hold up the list by as long again as the list takes. */
async function loadAfterDrawing(): Promise<void> {
  await new Promise((resolve) => {
    new PerformanceObserver(resolve).observe({ type: "paint", buffered: true });
    // A hidden page draws nothing.
    setTimeout(resolve, document.getElementById("first-view") === null ? 0 : DRAWING_MAX_MS);
  });
  load();
}

document.documentElement.dataset.theme = readStored(THEME) ?? "system";
if (/^(#\/?(topics\/?)?)?$/.test(location.hash)) {
  document.addEventListener("DOMContentLoaded", loadAfterDrawing);
} else {
  document.documentElement.dataset.start = "elsewhere";
  load();
}
