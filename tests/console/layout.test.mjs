// Every page at 1,280 pixels, with long names and large numbers. SCREENSHOTS names a folder for a picture of each page.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { launch, problems, visit, visitor } from "./browser.mjs";
import { clippedText } from "./clipping.mjs";
import { post, run, start } from "./cluster.mjs";

const MEMBER = fileURLToPath(new URL("../lib/streams_member.py", import.meta.url));
const long = (name) => `prod.eu_central_1.payments.settlement_reconciliation.${name}.enriched_with_customer.v12`;
const [ORDERS, WIDE, JOBS, BILLING, WORKERS, APP] = ["orders", "wide", "jobs", "billing", "workers", "app"].map(long);
const KEY = "tenant_0f8fad5b_d9cb_469f_a165_70867728950e/customer_7c9e6679_7425_40de_944b";
const MIRROR = "legacy_datacenter_frankfurt_kafka_3_9";
/** A response may lead to another request after the next frame. */
const CALM_FRAMES = 5;
const PAGES = [
  ...["topics", "groups", "cluster", "storage", "storage/scrub", "storage/backups", "mirrors", "schemas"],
  ...[`schemas/${ORDERS}-value`, "dead-letters", `dead-letters/${ORDERS}.dlq`, "transactions", "access", "quotas", "failures"],
  ...["messages", "partitions", "tiers", "settings", "validation", "groups", "leaders", "statistics", "access"].map((tab) => `topics/${ORDERS}/${tab}`),
  ...["plan", "new", "reassignments", "decisions"].map((tab) => `balancing/${tab}`),
  ...["settings", "disk", "metrics"].map((tab) => `cluster/1/${tab}`),
  ...[BILLING, long("wide_readers"), WORKERS, APP].map((group) => `groups/${group}`),
  `topics/${WIDE}/partitions`,
];

async function fill(context, cluster, source) {
  const klamm = (line, input) => run(cluster, line.split(" "), input);
  const keep = (program, line) => {
    const child = spawn(program, line.split(" "));
    context.after(() => child.kill("SIGKILL"));
    return child;
  };
  klamm(`topic create ${ORDERS} --partitions 3 remote.storage.enable=true retention.bytes=987654321098765`);
  klamm(`topic create ${WIDE} --partitions 120`);
  for (const topic of [JOBS, `${ORDERS}.dlq`, long("deleted")]) klamm(`topic create ${topic}`);
  for (const topic of [ORDERS, WIDE, `${ORDERS}.dlq`, long("deleted")]) {
    klamm(`produce ${topic} --key ${KEY}`, `{"customer":"${KEY}"}\n`.repeat(3));
  }
  klamm(`topic delete ${long("deleted")}`);
  klamm(`config alter --group ${WORKERS} share.auto.offset.reset=earliest klamm.share.key.order.enable=true share.record.lock.duration.ms=10m`);
  // The first record fills the pipe, so the worker keeps its lock.
  klamm(`produce ${JOBS} --key ${KEY}`, `${"x".repeat(900_000)}\n${"job\n".repeat(200)}`);
  const readers = [`${JOBS} --share-group ${WORKERS}`, `${ORDERS} --group ${BILLING} --from beginning`, `${WIDE} --group ${long("wide_readers")} --from beginning`];
  await Promise.all(readers.map((line) => once(keep(process.env.KLAMM, `-b ${cluster.bootstrap} consume ${line}`).stdout, "readable")));
  keep("python3", `${MEMBER} ${cluster.bootstrap} ${APP} ${ORDERS} ${long("thread")}`);
  klamm(`quota set --user ${long("user")} producer_byte_rate=987MiB consumer_byte_rate=987MiB`);
  klamm(`acl create --allow-principal User:${long("user")} --consumer --topic ${ORDERS} --group ${BILLING}`);
  const cause = { topic: ORDERS, partition: "0", offset: "0", "exception.message": `no account for ${KEY}` };
  const headers = Object.entries(cause).map(([name, value]) => ({ name: `__connect.errors.${name}`, value }));
  await post(cluster, `api/topics/${ORDERS}.dlq/messages`, { key: KEY, value: "broken", headers });
  const schema = JSON.stringify({ type: "record", name: long("Order"), fields: [{ name: "id", type: "long" }] });
  await post(cluster, `subjects/${ORDERS}-value/versions`, { schema });
  klamm(`config alter --topic ${ORDERS} confluent.value.schema.validation=true klamm.schema.validation.mode=report`);
  // The value starts with an unknown schema id.
  await post(cluster, `topics/${ORDERS}`, { records: [{ value: "AAAAMDk=" }] }, "application/vnd.kafka.binary.v2+json");
  klamm("config alter --cluster klamm.backup.max.loss.ms=1h");
  klamm("backup now");
  run(source, ["topic", "create", long("mirrored")]);
  run(source, ["produce", long("mirrored")], "old\n");
  klamm(`mirror create ${MIRROR} --from ${source.bootstrap}`);
}

/** No test can write a trillion records. The server sends offsets, counts and sizes as strings, which get more digits. */
async function enlargeNumbers(route) {
  const response = await route.fetch();
  const enlarge = (field, name, digits) => (/value|default|id$|Ms$/i.test(name) ? field : `"${name}":"${digits.padStart(12, "8")}"`);
  await route.fulfill({ response, body: (await response.text()).replace(/"([\w.]+)":"(\d{1,11})"/g, enlarge) });
}

test("no page clips long names or large numbers", async (context) => {
  const bucket = mkdtempSync(join(tmpdir(), "klamm-bucket-"));
  const settings = [`bucket_url=file://${bucket}`, "tier_upload_interval_ms=100", "authorization=on", "super_users=User:ANONYMOUS"];
  // The rows of a long table have one line.
  settings.push(`initial_topics=${Array.from({ length: 100 }, (_, number) => `test-${number}:1:1`).join(";")}`);
  const [cluster, source] = await Promise.all([start({ nodes: 1, settings }), start({ nodes: 1 })]);
  context.after(() => Promise.all([cluster.stop(), source.stop()]).then(() => rmSync(bucket, { recursive: true })));
  await fill(context, cluster, source);
  const browser = await launch();
  context.after(() => browser.close());
  const page = await visitor(browser);
  let pending = 0;
  await page.route(/\/(api(?!\/dev)|why|subjects|cluster)\b/, async (route) => {
    pending += 1;
    // A request fails here if its page has been left.
    await enlargeNumbers(route).catch(() => {});
    pending -= 1;
  });
  const clipped = [];
  for (const [index, hash] of PAGES.entries()) {
    await visit(page, cluster.address, hash);
    await page.locator("main h1").waitFor();
    await page.getByText("Loading…").first().waitFor({ state: "detached" });
    if (hash.endsWith("/validation")) await page.getByRole("cell", { name: "klamm-rest" }).waitFor();
    if (hash.endsWith("/statistics")) await page.getByRole("button", { name: "Analyse" }).click();
    if (hash === "topics" || hash === "groups") await page.getByText("888,888").first().waitFor();
    for (let calm = 0; calm < CALM_FRAMES; calm = pending > 0 ? 0 : calm + 1) await page.evaluate(() => new Promise(requestAnimationFrame));
    await page.locator("main details:not(.menu)").evaluateAll((all) => all.forEach((one) => (one.open = true)));
    clipped.push(...(await clippedText(page)).map((text) => `${hash}: ${text}`));
    if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, `${String(index).padStart(2, "0")}.png`) });
  }
  assert.deepEqual([...clipped, ...problems], []);
});
