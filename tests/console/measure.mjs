// What `measure` prints. Times are taken in the browser or by the load of `klamm dev`; the browser shares the machine with
// the nodes.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { launch, visit, visitor } from "./browser.mjs";
import { inSync, post, run, start } from "./cluster.mjs";
import { launchViewer, watchFor } from "./viewer.mjs";

const share = Number(process.argv[2]) / 100;
if (!(share > 0 && share <= 1)) throw new Error("PERCENT must lie between 1 and 100");
const part = (whole, least) => Math.max(least, Math.round(whole * share));
const [TOPICS, MESSAGES, VIEWS, KILLS] = [part(5000, 1), part(1_000_000, 100), part(9, 3), part(7, 2)];
const PATIENCE_MS = 60_000;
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
  let rest = "";
  for await (const text of body.pipeThrough(new TextDecoderStream())) {
    const events = (rest + text).split("\n\n");
    rest = events.pop();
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

function memoryMib({ folder }, id) {
  const pid = readFileSync(join(folder, `node-${id}`, "klamm.pid"), "utf8").trim();
  return Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))[1]) / 1024;
}

/** Kills node 2 or 3, each of which leads a third of the load's partitions. Node 1 serves the console. */
async function kill(cluster, turn, whenWriting) {
  const node = `api/dev/nodes/${2 + (turn % 2)}`;
  await startLoad(cluster);
  await whenWriting();
  const first = await loadIs(cluster, () => true);
  const before = await loadIs(cluster, (load) => load.acknowledged > first.acknowledged + RECORDS_AROUND);
  const memory = cluster.nodes.map(({ id }) => memoryMib(cluster, id));
  await post(cluster, `${node}/kill`);
  const after = await loadIs(cluster, (load) => load.acknowledged > before.acknowledged + RECORDS_AROUND && load.gapNow < 50);
  if (after.lost + after.duplicated + after.reordered > 0) throw new Error(`records were harmed: ${JSON.stringify(after)}`);
  await post(cluster, `${node}/start`);
  await inSync(cluster);
  await post(cluster, "api/dev/load", { running: false });
  return { gap: after.gapLongest, memory };
}

async function failovers(cluster, name, whenWriting) {
  const kills = await repeat(KILLS, (turn) => kill(cluster, turn, whenWriting));
  tell(`${name}: longest pause in writes around a killed leader`, kills.map(({ gap }) => gap));
  tell(`${name}: memory of the node that serves the console`, kills.map(({ memory }) => memory[0]), "MiB");
  tell(`${name}: memory of all three nodes`, kills.map(({ memory }) => memory.reduce((a, b) => a + b)), "MiB");
}

async function withAndWithout(cluster, browser, address) {
  await failovers(cluster, "no console", async () => {});
  const page = await visitor(browser);
  await failovers(cluster, "console open at the cluster's page", async () => {
    await visit(page, address, "cluster");
    await page.getByRole("table", { name: "Nodes" }).waitFor();
  });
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
    await page.locator("a.name").first().waitFor();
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
  await manyMessages(cluster, view);
  await manyTopics(cluster, browser, address, view);
} finally {
  await viewer?.close();
  await browser?.close();
  await cluster.stop();
}
