// A cluster of `klamm dev` in a temporary folder, filled with data.

import { spawn, spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";

const klamm = process.env.KLAMM;

/** Somebody could store this, hoping that a page runs it. */
export const EVIL = '<img src=x onerror="window.isHacked = true">';
export const RECORDS = 20_000;
const IN_SYNC_MS = 30_000;

/** `settings`: of every node, each as KEY=VALUE. */
export async function start({ nodes = 3, settings = [] } = {}) {
  const folder = mkdtempSync(join(tmpdir(), "klamm-console-"));
  const own = join(folder, "cluster");
  const args = ["dev", "--nodes", nodes, "--port", "0", "--console-port", "0", "--in", own, ...settings.flatMap((one) => ["--set", one])];
  const seed = globalThis.process.env.TEST_SEED;
  if (seed) args.push("--thread-seed", seed);
  const process = spawn(klamm, args, { stdio: ["ignore", "pipe", "ignore"] });
  const ended = new Promise((resolve) => process.once("exit", resolve));
  const stop = async () => {
    process.kill();
    await ended;
    rmSync(folder, { recursive: true, force: true });
  };
  let bootstrap;
  for await (const line of createInterface({ input: process.stdout })) {
    const [word, told] = line.split(" ");
    if (word === "ready") bootstrap = told;
    if (word === "console") {
      // What is not read would block it.
      process.stdout.resume();
      const { nodes } = JSON.parse(readFileSync(join(own, "cluster.json"), "utf8"));
      return { bootstrap, address: told, folder: own, nodes, stop };
    }
  }
  await stop();
  throw new Error("klamm dev did not start");
}

/** Waits until all replicas of all nodes are in sync. */
export async function inSync({ nodes }) {
  const until = Date.now() + IN_SYNC_MS;
  for (const { id, http } of nodes) {
    while (!(await fetch(`http://${http}/in-sync`)).ok) {
      if (Date.now() > until) throw new Error(`node ${id} is not in sync`);
      await setTimeout(50);
    }
  }
}

/** Runs a command of `klamm`, and returns what it prints. */
export function run({ bootstrap }, args, input = "") {
  const { status, stdout, stderr } = spawnSync(klamm, ["--bootstrap", bootstrap, ...args], { input, encoding: "utf8" });
  if (status !== 0) throw new Error(`klamm ${args.join(" ")}: ${stderr}`);
  return stdout;
}

/** Asks the console's server, as its pages do. */
export async function post(cluster, path, body, type = "application/json") {
  const headers = { "content-type": type };
  const answer = await fetch(`${cluster.address}/${path}`, { method: "POST", headers, body: JSON.stringify(body) });
  if (!answer.ok) throw new Error(`${path}: ${await answer.text()}`);
  return answer.status === 204 ? undefined : answer.json();
}

export async function fill(cluster) {
  for (const name of ["orders", "payments", "orders.dlq"]) run(cluster, ["topic", "create", name, "--partitions", "3"]);
  const order = (id) => `c-${id % 97}\t{"id":${9_007_199_254_740_993n + BigInt(id)},"city":"${id === 1234 ? "Xanadu" : "Chur"}"}`;
  const orders = Array.from({ length: RECORDS }, (_, id) => order(id));
  run(cluster, ["produce", "orders", "--key-separator", "\t"], `${orders.join("\n")}\n`);
  const evil = { key: EVIL, value: EVIL, headers: [{ name: EVIL, value: EVIL }] };
  await post(cluster, "api/topics/payments/messages", evil);
  run(cluster, ["consume", "orders", "--group", "reports", "--from", "beginning", "--max", "100"]);
  const cause = { topic: "orders", partition: "0", offset: "0", "exception.message": "the total is negative" };
  const headers = Object.entries(cause).map(([name, value]) => ({ name: `__connect.errors.${name}`, value }));
  await post(cluster, "api/topics/orders.dlq/messages", { key: "c-1", value: "broken", headers });
  for (const fields of ['{"name":"id","type":"long"}', '{"name":"id","type":"long"},{"name":"city","type":"string","default":""}']) {
    const schema = `{"type":"record","name":"Order","fields":[${fields}]}`;
    await post(cluster, "subjects/orders-value/versions", { schema });
  }
}
