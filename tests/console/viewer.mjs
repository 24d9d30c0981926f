// Times how long Chromium takes to show a page. Playwright is not used here: it watches every request and script, which
// makes a view slower than it is for people.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { cpus, tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { FLAGS, browserOnPath } from "./browser.mjs";

const PATIENCE_MS = 60_000;
const REST_MS = 400;
const IDLE_SHARE_MIN = 0.85;

/** Runs in a page: notes the time of the first frame with such an element. */
export function watchFor(selector) {
  window.shown = new Promise((resolve) => {
    const look = () => (document.querySelector(selector) ? resolve(performance.now()) : requestAnimationFrame(look));
    look();
  });
}

/** Waits until the machine is quiet: for its own toolbar, a new window of Chromium keeps two cores busy for seconds. */
export async function rest() {
  const idleMs = () => cpus().reduce((sum, { times }) => sum + times.idle, 0) / cpus().length;
  for (const until = Date.now() + PATIENCE_MS; Date.now() < until; ) {
    const before = idleMs();
    await setTimeout(REST_MS);
    if (idleMs() - before >= REST_MS * IDLE_SHARE_MIN) return;
  }
  throw new Error("this machine is too busy to measure anything");
}

/** Returns what sends a command of the DevTools protocol, and gives its result. */
function connect([, , , commands, answers]) {
  const waiting = new Map();
  let [id, unread] = [0, ""];
  answers.setEncoding("utf8").on("data", (text) => {
    const messages = (unread + text).split("\0");
    unread = messages.pop();
    for (const message of messages.map((json) => JSON.parse(json))) waiting.get(message.id)?.(message);
  });
  return async (method, params, sessionId) => {
    const answered = new Promise((resolve) => waiting.set(++id, resolve));
    commands.write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    const late = setTimeout(PATIENCE_MS, { error: { message: "no answer" } }, { ref: false });
    const { result, error } = await Promise.race([answered, late]);
    if (error) throw new Error(`${method}: ${error.message}`);
    return result;
  };
}

/** Runs in a page. The first frame is on the screen later than its elements are in the page. */
async function timeOfView() {
  const shown = await window.shown;
  const painted = await new Promise((resolve) => {
    const look = (found) => found.getEntriesByName("first-contentful-paint").forEach(({ startTime }) => resolve(startTime));
    new PerformanceObserver(look).observe({ type: "paint", buffered: true });
  });
  return Math.max(shown, painted);
}

export function launchViewer() {
  const profile = mkdtempSync(join(tmpdir(), "klamm-viewer-"));
  const flags = [...FLAGS, "--headless", "--no-sandbox", "--remote-debugging-pipe", `--user-data-dir=${profile}`];
  const browser = spawn(browserOnPath(), [...flags, "about:blank"], { stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"] });
  const ended = once(browser, "exit");
  const send = connect(browser.stdio);
  return {
    /** Milliseconds from the request for a page until it shows such an element, with nothing in the browser's cache. */
    async view(address, path, selector) {
      const context = await send("Target.createBrowserContext");
      const target = await send("Target.createTarget", { ...context, url: "about:blank", width: 1280, height: 900 });
      const { sessionId } = await send("Target.attachToTarget", { ...target, flatten: true });
      const tell = (method, params) => send(method, params, sessionId);
      await tell("Page.enable");
      await tell("Page.addScriptToEvaluateOnNewDocument", { source: `(${watchFor})(${JSON.stringify(selector)})` });
      // Starts the browser's process for this site, which is no part of the page's time.
      await tell("Page.navigate", { url: `${address}/healthz` });
      await rest();
      await tell("Page.navigate", { url: `${address}/${path}` });
      // The question for the time would disturb a quick view.
      await setTimeout(REST_MS);
      const { result } = await tell("Runtime.evaluate", { expression: `(${timeOfView})()`, awaitPromise: true });
      await send("Target.disposeBrowserContext", context);
      return result.value;
    },
    async close() {
      browser.kill();
      await ended;
      rmSync(profile, { recursive: true, force: true, maxRetries: 5 });
    },
  };
}
