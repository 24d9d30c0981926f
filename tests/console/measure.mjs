// What `measure` prints. Times are taken in the browser or by the load of `klamm dev`; the browser shares the machine with
// the nodes.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { launch, visit, visitor } from "./browser.mjs";
import { inSync, post, run, start } from "./cluster.mjs";
import { launchViewer, rest, watchFor } from "./viewer.mjs";

const share = Number(process.argv[2]) / 100;
if (!(share > 0 && share <= 1)) throw new Error("PERCENT must lie between 1 and 100");
const part = (whole, least) => Math.max(least, Math.round(whole * share));
const [TOPICS, MESSAGES, VIEWS, KILLS] = [part(5000, 1), part(1_000_000, 100), part(15, 3), part(15, 2)];
const PATIENCE_MS = 60_000;
const NEWLINE = 10;
const AT_ONCE = 32;
/** So many records are acknowledged before and after a kill: those of a second. */
const RECORDS_AROUND = 1000;

function tell(name, values, unit = "ms") {
  const sorted = values.map(Math.round).sort((a, b) => a - b);
  const spread = sorted.length > 1 ? ` (median of ${sorted.length}, ${sorted[0]} to ${sorted.at(-1)})` : "";
  console.log(`${name}: ${sorted[sorted.length >> 1]} ${unit}${spread}`);
}

async function repeat(times, measure) {
  const values = [];
  for (let turn = 0; turn < times; turn++) values.push(await measure(turn));
  return values;
}

/** Follows the failure panel until its load is as expected. */
async function loadIs(cluster, isExpected) {
  const { body } = await fetch(`${cluster.address}/api/dev/state`, { signal: AbortSignal.timeout(PATIENCE_MS) });
  let unread = "";
  for await (const text of body.pipeThrough(new TextDecoderStream())) {
    const events = (unread + text).split("\n\n");
    unread = events.pop();
    const found = events.map((event) => JSON.parse(event.slice("data: ".length)).load).find(isExpected);
    if (found) return found;
  }
  throw new Error("klamm dev has ended");
}

/** A load can start once the one before has read its records. */
async function startLoad(cluster) {
  const until = Date.now() + PATIENCE_MS;
  for (;;) {
    try {
      return await post(cluster, "api/dev/load", { running: true });
    } catch (error) {
      if (!error.message.includes("still ending") || Date.now() > until) throw error;
      await setTimeout(50);
    }
  }
}

/** In MiB: all of the node's memory, and the part that is not pages of the program's file. */
function memoryOf({ folder }, id) {
  const pid = readFileSync(join(folder, `node-${id}`, "klamm.pid"), "utf8").trim();
  const status = readFileSync(`/proc/${pid}/status`, "utf8");
  const [whole, own] = [/VmRSS:\s+(\d+)/, /RssAnon:\s+(\d+)/].map((line) => Number(line.exec(status)[1]) / 1024);
  return { whole, own };
}

/**
 * Follows the load's messages as the page does, but doesn't draw them: people's browsers don't run on a node's cores. Returns
 * what ends it.
 */
async function follow(address) {
  const stop = new AbortController();
  const answer = await fetch(`${address}/api/topics/klamm-dev-load/messages?follow=true`, { signal: stop.signal });
  if (!answer.ok) throw new Error(await answer.text());
  let lines = 0;
  const counter = new WritableStream({ write: (bytes) => void (lines += bytes.filter((byte) => byte === NEWLINE).length) });
  answer.body.pipeTo(counter).catch(() => {});
  return () => {
    stop.abort();
    if (lines < RECORDS_AROUND) throw new Error(`the console has followed only ${lines} lines`);
  };
}

/** Kills node 2 or 3, each of which leads a third of the load's partitions. Node 1 serves the console. */
async function kill(cluster, turn, watch = () => () => {}) {
  const node = `api/dev/nodes/${2 + (turn % 2)}`;
  await startLoad(cluster);
  const first = await loadIs(cluster, (load) => load.acknowledged > 0);
  const endWatching = await watch();
  const before = await loadIs(cluster, (load) => load.acknowledged > first.acknowledged + RECORDS_AROUND);
  const memory = memoryOf(cluster, 1);
  await post(cluster, `${node}/kill`);
  const after = await loadIs(cluster, (load) => load.acknowledged > before.acknowledged + RECORDS_AROUND && load.gapNow < 50);
  if (after.lost + after.duplicated + after.reordered > 0) throw new Error(`records were harmed: ${JSON.stringify(after)}`);
  endWatching();
  await post(cluster, `${node}/start`);
  await inSync(cluster);
  await post(cluster, "api/dev/load", { running: false });
  return { gap: after.gapLongest, ...memory };
}

/** Two clusters take turns, so that both have the same past and meet the same machine. Only one is looked at. */
async function withAndWithout(watched, browser, address) {
  const [page, plain] = [await visitor(browser), await start()];
  const both = async (turn) => {
    await page.goto("about:blank");
    await rest();
    const without = await kill(plain, turn);
    await visit(page, address, "cluster");
    await page.getByRole("table", { name: "Nodes" }).waitFor();
    await rest();
    return { "no console": without, "cluster's page open, messages followed": await kill(watched, turn, () => follow(address)) };
  };
  run(plain, ["topic", "create", "first"]);
  const turns = await repeat(KILLS, both).finally(plain.stop);
  for (const name of Object.keys(turns[0])) {
    const kills = turns.map((turn) => turn[name]);
    tell(`${name}: longest pause in writes around a killed leader`, kills.map(({ gap }) => gap));
    tell(`${name}: memory of node 1`, kills.map(({ whole }) => whole), "MiB");
    tell(`${name}: the same without pages of the program`, kills.map(({ own }) => own), "MiB");
  }
  await page.context().close();
}

async function manyMessages(cluster, view) {
  run(cluster, ["topic", "create", "orders", "--partitions", "6"]);
  const order = (_, id) => `c-${id % 9973}\t{"id":${id},"city":"${id === 0 ? "Xanadu" : "Chur"}","total":${id % 500}.5}\n`;
  run(cluster, ["produce", "orders", "--key-separator", "\t"], Array.from({ length: MESSAGES }, order).join(""));
  const views = (times, query) => repeat(times, () => view(`#/topics/orders/messages${query}`, "tr.record"));
  tell(`${MESSAGES} messages: page of the newest`, await views(VIEWS, ""));
  tell(`${MESSAGES} messages: search, first match of many`, await views(3, "?filter=key:c-42"));
  tell(`${MESSAGES} messages: search through all of them`, await views(3, "?filter=xanadu"));
}

async function manyTopics(cluster, browser, address, view) {
  const names = Array.from({ length: TOPICS }, (_, index) => `topic-${index}`);
  const create = async () => {
    while (names.length > 0) await post({ address }, "api/topics", { name: names.pop(), partitions: 1, replicas: 1 });
  };
  await Promise.all(Array.from({ length: AT_ONCE }, create));
  await inSync(cluster);
  const name = `${TOPICS} topics of one replica`;
  tell(`${name}: list`, await repeat(VIEWS, () => view("#/topics", "a.name")));
  const page = await visitor(browser);
  const filter = async () => {
    await visit(page, address, "topics");
    await page.locator("#app a.name").first().waitFor();
    await page.evaluate(watchFor, `table[aria-rowcount="2"]`);
    await page.evaluate(`addEventListener("input", () => (window.typed = performance.now()), true)`);
    await page.getByLabel("Filter topics").fill(`topic-${TOPICS - 1}`);
    return page.evaluate("window.shown.then((at) => at - window.typed)");
  };
  tell(`${name}: filter`, await repeat(3, filter));
  await page.context().close();
}

const cluster = await start();
let browser, viewer;
try {
  browser = await launch();
  const address = `http://${cluster.nodes[0].http}`;
  run(cluster, ["topic", "create", "first"]);
  await withAndWithout(cluster, browser, address);
  viewer = launchViewer();
  const view = (path, selector) => viewer.view(address, path, selector);
  tell("a page of two letters, for comparison", await repeat(VIEWS, () => view("readyz", "pre")));
  tell("first view, until the topics are listed", await repeat(VIEWS, () => view("#/topics", "a.name")));
  tell("first view, until its buttons work", await repeat(VIEWS, () => view("#/topics", "#app a.name")));
  await manyMessages(cluster, view);
  await manyTopics(cluster, browser, address, view);
} finally {
  await viewer?.close();
  await browser?.close();
  await cluster.stop();
}
