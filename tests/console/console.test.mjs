// The console as its users see it: each page in a browser, with a cluster behind it.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { checkAccessOf, launch, problems, visit, visitor } from "./browser.mjs";
import { EVIL, RECORDS, fill, inSync, post, run, start } from "./cluster.mjs";

/** The controller watches a slow node for several seconds, and the list of problems waits for it too. */
const DEMOTION_MS = 45_000;

let cluster;
let browser;
let page;

before(async () => {
  cluster = await start();
  await fill(cluster);
  browser = await launch();
  page = await visitor(browser);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

const open = (hash) => visit(page, cluster.address, hash);
const checkAccess = () => checkAccessOf(page);
const press = (name) => page.getByRole("button", { name, exact: true }).click();
const row = (text) => page.getByRole("row").filter({ hasText: text });

/** The text and the place of everything in the navigation and the page. */
function picture() {
  const parts = document.querySelectorAll(":is(.side, main) :is(a, svg, h1, button, input, th, td, code, .check, .filter, .box, .total, .badge, .title)");
  const place = (part) => Object.values(part.getBoundingClientRect().toJSON()).map(Math.round);
  return [...parts].map((part) => [part.placeholder ?? part.textContent, part.getAttribute("href"), ...place(part)].join(" "));
}

/** What changes in the first view if it gets these styles, too. */
function changedBy(styles) {
  const parts = [...document.querySelectorAll("html, body, #first-view, #first-view *")];
  const ofPart = (part) => [...part.computedStyleMap()].map(([name, value]) => `${part.localName} ${part.classList}: ${name} ${value}`);
  const before = parts.flatMap(ofPart);
  const sheet = new CSSStyleSheet();
  sheet.replaceSync(styles);
  document.adoptedStyleSheets = [sheet];
  return parts.flatMap(ofPart).filter((style, at) => style !== before[at]);
}

test("the node lists the topics before the script comes, which changes nothing in the picture", async () => {
  for (const name of ["Order10", "order9"]) run(cluster, ["topic", "create", name]);
  await inSync(cluster);
  await open("topics");
  await page.locator("#app table").waitFor();
  const allStyles = await page.evaluate(() => [...document.adoptedStyleSheets[0].cssRules].map((rule) => rule.cssText).join(""));
  const visiting = await visitor(browser);
  await visiting.route("**/api/topics/sizes?*", (route) => route.fulfill({ json: { sizes: {} } }));
  let release;
  await visiting.route("**/console.js?*", (route) => release.then((isServed) => (isServed ? route.continue() : route.abort())));
  for (const [width, isServed] of [[1280, true], [360, true], [1280, false]]) {
    await visiting.setViewportSize({ width, height: 900 });
    let decide;
    release = new Promise((resolve) => (decide = resolve));
    // On a busy machine a page may come without the topics.
    for (let tries = 0; tries < 20 && (await visiting.locator("#first-view").count()) === 0; tries++) {
      await visiting.goto(cluster.address, { waitUntil: "domcontentloaded" });
    }
    const before = await visiting.evaluate(picture);
    assert.match(before.join("\n"), /^order9 #[^]*^Order10 #/m);
    await checkAccessOf(visiting);
    assert.deepEqual(await visiting.evaluate(changedBy, allStyles), []);
    decide(isServed);
    await (isServed ? visiting.locator("#app table") : visiting.getByRole("alert").filter({ hasText: "Reload" })).waitFor();
    if (isServed) assert.deepEqual(await visiting.evaluate(picture), before);
  }
  await visiting.context().close();
  for (const name of ["Order10", "order9"]) run(cluster, ["topic", "delete", name]);
});

test("a topic is created, found, deleted once its name is typed, restored and purged", async () => {
  await open("topics");
  await row("orders").first().waitFor();
  await checkAccess();
  await page.getByRole("button", { name: "Create a topic" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Name").fill("short-lived");
  await dialog.getByLabel("Partitions").fill("2");
  await checkAccess();
  await dialog.getByRole("button", { name: "Create" }).click();
  await page.getByRole("heading", { name: "short-lived" }).waitFor();
  await page.getByText("2 partitions").waitFor();
  await page.getByText("Actions", { exact: true }).click();
  await page.getByRole("button", { name: "Delete the topic…" }).click();
  const remove = dialog.getByRole("button", { name: "Delete" });
  assert.equal(await remove.isDisabled(), true);
  await dialog.getByRole("textbox").fill("short-lived");
  await remove.click();
  await page.getByRole("heading", { name: "Topics" }).waitFor();
  await page.keyboard.press("/");
  await page.keyboard.type("short");
  await page.getByText("No topic matches the filter").waitFor();
  await page.getByText("Deleted topics (").click();
  await row("short-lived").getByRole("button", { name: "Restore…" }).click();
  await dialog.getByLabel("Name").fill("short-again");
  await press("Restore");
  await page.getByRole("link", { name: "short-again" }).waitFor();
  run(cluster, ["topic", "delete", "short-again"]);
  await page.reload();
  await page.getByText("Deleted topics (").click();
  await checkAccess();
  await row("short-again").getByRole("button", { name: "Purge…" }).click();
  await confirm("short-again");
  await page.getByText("short-again has been purged.").waitFor();
});

/** Types what a dialog wants to be sure of, and deletes. */
async function confirm(text) {
  await page.getByRole("dialog").getByRole("textbox").fill(text);
  await page.getByRole("dialog").getByRole("button", { name: "Delete", exact: true }).click();
}

test("a topic is copied and created anew; several are emptied and deleted at once", async () => {
  run(cluster, ["topic", "create", "draft", "--partitions", "2", "--config", "retention.ms=7000000"]);
  run(cluster, ["produce", "draft"], "old\n");
  const choose = async (name) => {
    await page.getByText("Actions", { exact: true }).click();
    await press(name);
  };
  await open("topics/draft/messages");
  await row("old").waitFor();
  await choose("Recreate the topic…");
  await confirm("draft");
  await page.getByText("There are no records here yet").waitFor();
  await choose("Copy the topic…");
  assert.equal(await page.getByLabel("Settings, one per line").inputValue(), "retention.ms=7000000");
  await press("Create");
  await page.getByRole("heading", { name: "draft-copy" }).waitFor();
  await choose("Add partitions…");
  await press("Add");
  await page.getByText("3 partitions", { exact: true }).waitFor();
  run(cluster, ["produce", "draft-copy"], "new\n");
  await open("topics?filter=draft");
  for (const [button, told] of [["Empty 2 topics…", "2 topics emptied."], ["Delete 2 topics…", "2 topics deleted."]]) {
    for (const name of ["draft", "draft-copy"]) await page.getByLabel(`Select ${name}`, { exact: true }).check();
    await press(button);
    await confirm("2 topics");
    await page.getByText(told).waitFor();
    if (told.includes("emptied")) assert.equal(run(cluster, ["consume", "draft-copy", "--from", "beginning", "--stop-at-end"]), "");
  }
  await page.getByText("No topic matches the filter").waitFor();
});

test("a topic is counted, and the list is saved", async () => {
  await open("topics/orders/statistics");
  await press("Analyse");
  await page.locator(".facts").filter({ hasText: "Records20,000Distinct keys97Null keys0" }).waitFor();
  await row("99.9%").getByRole("cell", { name: "4 B", exact: true }).waitFor();
  await checkAccess();
  await open("topics?filter=orders");
  const [saved] = await Promise.all([page.waitForEvent("download"), press("Save as CSV")]);
  assert.match(readFileSync(await saved.path(), "utf8"), /^name,.*,records,bytes\r\norders,.*,20000,\d+\r\n/s);
});

test("a node shows its disk and its metrics, and a setting is changed for all", async () => {
  await open("cluster");
  await page.getByRole("table", { name: "Nodes" }).getByRole("link", { name: "1" }).click();
  await page.getByLabel("Filter settings").fill("num.partitions");
  await press("Edit num.partitions");
  await page.getByRole("dialog").getByLabel("Value").fill("4");
  await press("Save");
  await row("num.partitions").filter({ hasText: "4changed" }).waitFor();
  await page.getByRole("link", { name: "Disk" }).click();
  await row("orders").nth(2).waitFor();
  await checkAccess();
  // One node serves the page, whichever is asked about.
  let partitions = 0;
  for (const { id, http } of cluster.nodes) {
    await open(`cluster/${id}/metrics`);
    await page.getByLabel("Filter metrics").fill('klamm_partition_high_watermark topic="orders",');
    const own = await (await fetch(`http://${http}/metrics`)).text();
    for (const [, labels] of own.matchAll(/^klamm_partition_high_watermark\{(topic="orders",.*)\}/gm)) {
      await row(labels).waitFor();
      partitions += 1;
    }
  }
  assert.equal(partitions, 3);
  await checkAccess();
});

test("settings, partitions, groups and leaders of a topic", async () => {
  await open("topics/orders/settings");
  await page.getByRole("button", { name: "Edit retention.ms" }).click();
  const value = page.getByRole("dialog").getByLabel("Value");
  assert.equal(await value.inputValue(), "7 d");
  await value.fill("1 MiB");
  await press("Save");
  await page.getByText("Enter a duration such as").waitFor();
  await value.fill("1d 12h");
  await press("Save");
  await page.getByRole("row").nth(1).filter({ hasText: /^retention\.ms.*36 hchanged/ }).waitFor();
  assert.match(run(cluster, ["topic", "describe", "orders"]), /retention\.ms=129600000/);
  await page.getByRole("table", { name: "Settings: Storage" }).getByText("unlimited").first().waitFor();
  await checkAccess();
  await open("topics/orders/partitions");
  await row("node").nth(2).waitFor();
  await checkAccess();
  await open("topics/orders/groups");
  await row("reports").waitFor();
  await open("topics/orders/leaders");
  await page.getByText("No leader has changed yet").waitFor();
});

test("messages are browsed, searched and opened", async () => {
  await open("topics/orders/messages");
  const rows = page.locator("tr.record");
  await rows.nth(49).waitFor();
  await page.getByRole("button", { name: "Show 50 older records" }).click();
  await rows.nth(99).waitFor();
  const places = await rows.evaluateAll((rows) => rows.map((row) => `${row.cells[1].textContent}/${row.cells[2].textContent}`));
  assert.equal(new Set(places).size, 100, "no record is shown twice");
  await page.keyboard.press("/");
  await page.keyboard.type("xanadu\n");
  await page.getByText(`1 found`).waitFor();
  await rows.getByRole("button").click();
  // Larger than what a JavaScript number holds exactly.
  await page.getByText(String(9_007_199_254_740_993n + 1234n)).last().waitFor();
  await checkAccess();
  assert.ok(RECORDS > 1234);
  await open("topics/orders/messages");
  await page.getByLabel("Start from").selectOption("before-offset");
  await page.getByLabel("Offset", { exact: true }).fill("2");
  await page.keyboard.press("Tab");
  await page.getByText("2 records", { exact: true }).waitFor();
  assert.deepEqual(await rows.locator(".offset").allTextContents(), ["1", "0"]);
});

test("a filter is an expression, is kept under a name, and fields get columns", async () => {
  const menu = () => page.getByText("Filters", { exact: true }).click();
  const id = 9_007_199_254_740_993n + 1234n;
  await open("topics/orders/messages");
  await menu();
  await press("New filter…");
  await page.getByLabel("Search expression").fill(`cel:record.value.id == ${id}\n  && has(record.key)`);
  await page.getByLabel("Name (saves").fill("one order");
  await checkAccess();
  await press("Save and search");
  await page.getByText("1 found").waitFor();
  await open("topics/orders/messages?columns=value.id,city,value.none");
  await menu();
  await press("one order");
  await page.getByText("1 found").waitFor();
  assert.deepEqual(await page.locator("td.picked").allTextContents(), [String(id), "Xanadu", "–"]);
  await page.getByText("Export", { exact: true }).click();
  const [saved] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name: "CSV" }).click()]);
  assert.match(readFileSync(await saved.path(), "utf8"), new RegExp(`,value.id,city,value.none\r\n.*,${id},Xanadu,\r\n$`));
  await menu();
  await checkAccess();
  await press("Delete this filter");
  for (const [filter, told] of [["record.value.town == 'Chur'", "No such key: town"], ["record.offset >", "syntax error at character"]]) {
    await page.getByLabel("Search messages").fill(`cel:${filter}`);
    await press("Search");
    await page.getByRole("alert").filter({ hasText: told }).waitFor();
  }
  await menu();
  assert.deepEqual(await page.locator(".menu[open] button").allTextContents(), ["Edit or save this filter…"]);
});

test("what users stored stays text", async () => {
  await open("topics/payments/messages");
  await page.locator("tr.record").getByRole("button").click();
  await page.locator(".message code").filter({ hasText: EVIL }).first().waitFor();
  await page.locator("dt").filter({ hasText: EVIL }).waitFor();
  assert.equal(await page.evaluate("window.isHacked"), undefined);
  assert.equal(await page.locator("main img").count(), 0);
});

test("a message is sent again while somebody follows", async () => {
  await open("topics/payments/messages");
  const rows = page.locator("tr.record");
  await rows.getByRole("button").click();
  await page.getByRole("button", { name: "Send again…" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("textbox", { name: "Value", exact: true }).fill("a copy");
  await checkAccess();
  await dialog.getByRole("button", { name: "Send" }).click();
  await page.getByText(/Written to partition/).waitFor();
  await row("a copy").waitFor();
  await page.getByRole("button", { name: "Follow live" }).click();
  await page.getByText("Following live").waitFor();
  run(cluster, ["produce", "payments"], "one\ntwo\n");
  // Somebody reads the open record, so the new ones wait.
  await page.getByRole("button", { name: "Show 2 new records" }).click();
  await row("two").waitFor();
  await page.getByRole("button", { name: "Stop following" }).click();
  run(cluster, ["produce", "payments"], "three\n");
  await page.getByRole("button", { name: "Follow live" }).click();
  await page.getByRole("button", { name: "Show 1 new record" }).click();
  await row("three").waitFor();
  assert.equal(await row("two").count(), 1, "rows stay, and none comes twice");
});

test("offsets of a group are set after a preview", async () => {
  run(cluster, ["group", "reset-offsets", "reports", "--topic", "orders", "--to", "100", "--execute"]);
  run(cluster, ["group", "delete-offsets", "reports", "--topic", "orders", "--partition", "1", "--partition", "2"]);
  await open("groups");
  await row("reports").filter({ hasText: "at least" }).getByRole("link").click();
  await page.getByText(/excludes 2 partitions without a committed offset, with about [\d,]+ records/).waitFor();
  await page.getByText("rebalance ended").first().waitFor();
  await checkAccess();
  await page.getByRole("button", { name: "Reset offsets…" }).click();
  await page.getByRole("button", { name: "Preview" }).click();
  await page.getByRole("button", { name: "Reset 3 offsets" }).click();
  await page.getByText("3 offsets of reports reset.").waitFor();
  await row("orders").getByRole("cell", { name: "0", exact: true }).nth(2).waitFor();
  await press("Delete offsets…");
  await press("Delete");
  await page.getByText("3 offsets of reports deleted.").waitFor();
  run(cluster, ["consume", "orders", "--group", "reports", "--from", "beginning", "--max", "1"]);
});

test("schemas and their differences", async () => {
  await open("schemas");
  await page.getByRole("row", { name: "orders-value Avro backward 2 2" }).getByRole("link").click();
  await page.locator("pre").filter({ hasText: '"city"' }).waitFor();
  await page.getByLabel("Show").selectOption("changes");
  await page.locator(".added").filter({ hasText: '"city"' }).waitFor();
  await checkAccess();
});

test("a schema is registered, and a version that doesn't fit is refused with the reason", async () => {
  const record = (fields) => `{"type":"record","name":"Payment","fields":[${fields}]}`;
  const schema = page.getByRole("dialog").getByRole("textbox", { name: "Schema" });
  await open("schemas");
  await press("Register a schema");
  await page.getByRole("dialog").getByLabel("Subject").fill("payments-value");
  await schema.fill(record(""));
  await checkAccess();
  await press("Register");
  await page.getByRole("heading", { name: "payments-value" }).waitFor();
  await page.locator("pre").filter({ hasText: '"Payment"' }).waitFor();
  await press("New version…");
  await schema.fill(record('{"name":"total","type":"long"}'));
  await press("Register");
  await page.getByRole("alert").filter({ hasText: "total" }).first().waitFor();
  await schema.fill(record('{"name":"total","type":"long","default":0}'));
  await press("Register");
  await page.locator("pre").filter({ hasText: '"total"' }).waitFor();
});

test("a message is sent with the topic's schema by default, and its row shows the format", async () => {
  const value = page.getByRole("dialog").getByRole("group", { name: "Value" });
  for (const [schemaType, schema, format] of [
    ["AVRO", '{"type":"record","name":"Trip","fields":[{"name":"city","type":"string"}]}', "Avro"],
    ["PROTOBUF", 'syntax = "proto3"; message Trip { string city = 1; }', "Protobuf"],
    ["JSON", '{"type":"object"}', "JSON Schema"],
  ]) {
    const topic = `trips-${schemaType}`;
    run(cluster, ["topic", "create", topic, "--partitions", "1"]);
    const { id } = await post(cluster, `subjects/${topic}-value/versions`, { schemaType, schema });
    await open(`topics/${topic}/messages`);
    await press("Send…");
    await value.locator("textarea:focus").fill('{"city":"Chur"}');
    await press("Send");
    await row("Chur").getByRole("cell", { name: format, exact: true }).waitFor();
    const stored = Buffer.from(await (await fetch(`${cluster.address}/api/topics/${topic}/messages/0/0/value`)).arrayBuffer());
    assert.deepEqual([stored[0], stored.readUInt32BE(1)], [0, id]);
  }
  await press("Send…");
  await value.getByLabel("Format").selectOption("text");
  await value.getByText("This topic uses JSON Schema").waitFor();
  await value.locator("textarea").fill("plain");
  await press("Send");
  await row("plain").getByRole("cell", { name: "Text", exact: true }).waitFor();
});

test("JSON is coloured and folds", async () => {
  run(cluster, ["produce", "payments"], '{"to":{"city":"Bern {"},"total":1.10}\n');
  await open("topics/payments/messages");
  await row("Bern").getByRole("button").click();
  const colours = await page.locator(".json-line span").evaluateAll((spans) => spans.map((span) => getComputedStyle(span).color));
  assert.equal(new Set(colours).size, 3);
  await press('Collapse "to": {');
  assert.deepEqual(await page.locator(".json-line").allTextContents(), ["{", '  "to": { … },', '  "total": 1.10', "}"]);
  await press('Expand "to": {');
  await page.locator("pre").getByText("Bern").waitFor();
});

test("_schemas is an internal topic that can't be deleted or emptied", async () => {
  await open("topics");
  await page.locator("#app table").waitFor();
  assert.equal(await row("_schemas").count(), 0);
  await page.getByLabel("Internal topics").check();
  await row("_schemas").waitFor();
  assert.equal(await row("_schemas").getByRole("checkbox").count(), 0);
  await row("_schemas").getByRole("link").click();
  await page.getByText("internal", { exact: true }).waitFor();
  assert.equal(await page.locator("main button").filter({ hasText: /Delete|Recreate|Empty/ }).count(), 0);
});

test("the cluster's charts have axes, and count the traffic of every node", async () => {
  await open("cluster");
  const chart = page.getByRole("figure", { name: "Bytes in" });
  await chart.locator("strong").getByText("0 B/s", { exact: true }).waitFor();
  assert.match((await chart.locator(".axis span").allTextContents()).join(), /^2 B\/s,1 B\/s,0 B\/s(,\d\d:\d\d:\d\d){3}$/);
  // Each partition has a different leader.
  for (const partition of [0, 1, 2]) {
    await post(cluster, "api/topics/payments/messages", { partition, value: "x".repeat(50_000) });
    await chart.locator("strong").getByText("KiB/s").waitFor();
    await chart.locator("strong").getByText("0 B/s", { exact: true }).waitFor();
  }
  await page.getByRole("columnheader", { name: "Log size" }).waitFor();
});

test("dead letters say why, and go back", async () => {
  await open("dead-letters");
  await page.getByRole("row", { name: "orders.dlq 1" }).getByRole("link").click();
  await row("the total is negative").filter({ hasText: "orders-0" }).getByRole("button").click();
  await checkAccess();
  await page.getByRole("button", { name: "Replay…" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Replay" }).click();
  await page.getByText("1 record replayed.").waitFor();
  await open("topics/orders/messages");
  await row("broken").waitFor();
});

test("transactions and access", async () => {
  await open("transactions");
  await page.getByText(/There are no transactions|Transactional id/).waitFor();
  await open("access");
  await page.getByText("There are no users yet").waitFor();
  await checkAccess();
});

test("a plan is previewed, executed, paused, cancelled, and finished at a higher rate", async () => {
  const state = (name) => page.getByText(name, { exact: true }).waitFor();
  const execute = async () => {
    await open("balancing/new");
    await page.getByLabel("Goal").selectOption("replicate");
    await page.getByRole("textbox", { name: "Topic" }).fill("archive");
    await page.getByRole("spinbutton", { name: "Replication factor" }).fill("2");
    await page.getByLabel("Rate per node").fill("20kB");
    await press("Preview");
    await row("archive-0").waitFor();
    await press("Execute…");
    await press("Execute");
    await state("running");
  };
  await post(cluster, "api/topics", { name: "archive", partitions: 1, replicas: 1 });
  run(cluster, ["produce", "archive"], randomBytes(6e6).toString("base64").replace(/.{10000}/g, "$&\n"));
  await execute();
  await open("balancing/reassignments");
  await row("archive-0").waitFor();
  await open("topics/archive/partitions");
  await page.getByText("1 moving").waitFor();
  assert.equal(await page.getByText("under-replicated").count(), 0);
  await open("topics");
  assert.doesNotMatch(await row("archive").first().textContent(), /under-replicated/);
  await open("balancing");
  await press("Pause");
  await state("paused");
  await checkAccess();
  await press("Resume");
  await state("running");
  await press("Cancel the plan…");
  await press("Stop moving");
  await state("cancelled");
  await execute();
  await press("Change the rate…");
  await page.getByLabel("Rate per node").fill("100 MiB/s");
  await press("Save");
  await state("done");
  await open("balancing/decisions");
  await row("archive").first().waitFor();
  await page.evaluate(`fetch("api/topics/archive", { method: "DELETE" })`);
});

test("a node is cordoned in its settings", async () => {
  await open("cluster/2");
  await press("Edit cordoned.log.dirs");
  await page.getByRole("dialog").getByLabel("Value").fill("*");
  await press("Save");
  await row("cordoned.log.dirs").filter({ hasText: "*changed" }).waitFor();
  await open("cluster");
  await row(cluster.nodes[1].kafka).getByText("cordoned").waitFor();
  run(cluster, ["config", "alter", "--broker", "2", "--delete", "cordoned.log.dirs"]);
});

test("a quota is created, edited and deleted", async () => {
  await open("quotas");
  await press("Create a quota…");
  await page.getByLabel("Applies to").selectOption("user clientId");
  await page.getByLabel("User name").fill("User:alice");
  await page.getByLabel("Produce").fill("0");
  await press("Save");
  await page.getByRole("dialog").getByRole("alert").waitFor();
  await page.getByLabel("Produce").fill("20MiB");
  await checkAccess();
  await press("Save");
  await press("Edit the quota of user alice, default client id");
  assert.equal(await page.getByLabel("Produce").inputValue(), "20 MiB/s");
  assert.match(run(cluster, ["quota", "list"]), /user=alice.* 20 MiB\/s/);
  await page.getByLabel("Request time").fill("50");
  await press("Save");
  await row("Produce 20 MiB/s · Request time 50%").waitFor();
  await press("Delete the quota of user alice, default client id");
  await press("Delete");
  await page.getByText("There are no quotas yet").waitFor();
});

test("a mirror is paused and throttled, and shows that its source is gone", async (context) => {
  await open("mirrors");
  await page.getByText("There are no mirrors").waitFor();
  const source = await start({ nodes: 1 });
  context.after(source.stop);
  for (const topic of ["shipments", "payments"]) run(source, ["topic", "create", topic]);
  run(source, ["produce", "shipments"], "one\n");
  run(cluster, ["mirror", "create", "old", "--from", source.bootstrap]);
  await open("mirrors");
  await press("Change the rate…");
  await page.getByLabel("Rate limit").fill("2MiB");
  await press("Save");
  await page.getByText("2 MiB/s", { exact: true }).waitFor();
  await row("shipments").getByRole("cell", { name: "0", exact: true }).waitFor();
  // This cluster has its own topic with that name.
  await row("topic payments").waitFor();
  await press("Promote…");
  const promote = page.getByRole("dialog").getByRole("button", { name: "Promote" });
  assert.ok(await promote.isDisabled());
  await page.getByLabel("Accept the omissions").check();
  assert.ok(await promote.isEnabled());
  await press("Cancel");
  await press("Pause");
  await row("shipments").getByText("paused").waitFor();
  await press("Resume");
  await row("shipments").getByText("copying").waitFor();
  await open("topics");
  await row("shipments").filter({ hasText: "read-only mirror" }).getByRole("link").click();
  await page.getByText("copied by the mirror old").waitFor();
  assert.equal(await page.getByRole("button", { name: "Send…" }).count(), 0);
  await page.getByRole("link", { name: "old", exact: true }).click();
  await source.stop();
  await row("shipments").getByText("stalled").waitFor();
  await checkAccess();
  run(cluster, ["mirror", "failover", "old"]);
  await open("mirrors/old");
  await row("shipments").getByText("failed over").waitFor();
  run(cluster, ["topic", "delete", "shipments"]);
});

test("5,000 topics", async () => {
  const topic = (_, index) => ({ name: `topic-${index}`, internal: false, partitions: 1, replicas: 3, offline: 0, outOfSync: 0 });
  const topics = Array.from({ length: 5000 }, topic);
  const asked = [];
  await page.route("**/api/topics", (route) => route.fulfill({ json: { topics } }));
  await page.route("**/api/topics/sizes?*", (route) => {
    asked.push(...new URL(route.request().url()).searchParams.getAll("name"));
    return route.fulfill({ json: { sizes: {} } });
  });
  await open("topics");
  await row("topic-0").waitFor();
  await page.evaluate("scrollTo(0, document.body.scrollHeight)");
  await row("topic-4999").waitFor();
  assert.ok((await page.getByRole("row").count()) < 150, "only rows near the screen are in the page");
  await page.keyboard.press("/");
  await page.keyboard.type("4321");
  await row("topic-4321").waitFor();
  assert.ok(asked.length < 500, "sizes are loaded for visible rows only");
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("a node is killed while records are written", async () => {
  await open("failures");
  await page.getByRole("button", { name: "Start writing" }).click();
  await page.getByText(/[1-9][\d,]* acknowledged/).waitFor();
  await page.getByRole("button", { name: "Kill node 2" }).click();
  const node = page.getByRole("listitem").filter({ hasText: "Node 2" });
  await node.getByText("down (killed)").waitFor();
  await checkAccess();
  const banner = page.getByRole("status", { name: "Cluster state" }).getByText("Node 2 is down.");
  for (const [hash, detail] of [
    ["topics", page.getByText("3 under-replicated")],
    ["topics/orders/partitions", page.getByTitle("Node 2 is down")],
    ["cluster", page.getByRole("table", { name: "Quorum voters" }).getByText("down")],
    ["cluster/2", page.getByText("This node is down")],
    ...["groups", "schemas", "dead-letters", "transactions", "access", "failures"].map((hash) => [hash]),
  ]) {
    await open(hash);
    await banner.waitFor();
    await detail?.first().waitFor();
  }
  await page.getByRole("button", { name: "Start node 2" }).click();
  await banner.waitFor({ state: "detached" });
  await node.getByText("up", { exact: true }).waitFor();
  await page.getByRole("button", { name: "Stop writing" }).click();
  await page.getByText(/records were acknowledged/).waitFor();
  const verdict = await page.getByRole("region", { name: "Verdict" }).textContent();
  assert.match(verdict, /Lost0Duplicated0Reordered0/);
  await open("cluster");
  await page.getByText("node 2 is down (fenced)").waitFor();
  await page.getByRole("table", { name: "Nodes" }).getByRole("row").nth(3).waitFor();
  await checkAccess();
});

test("a node is cut off, and the other nodes' disks are filled, while records are written", async () => {
  const node = (id) => page.getByRole("listitem").filter({ hasText: `Node ${id}` });
  const writesGoOn = () => page.getByText(/^last write \d+ ms ago$/).waitFor();
  await inSync(cluster);
  await open("failures");
  await press("Start writing");
  await writesGoOn();
  await press("Cut off node 1");
  await node(1).getByText("no traffic passes").waitFor();
  // The pages are now served by a node that has noticed it.
  await open("cluster");
  await row(cluster.nodes[0].kafka).getByText("down").waitFor();
  await open("failures");
  await writesGoOn();
  await press("Reconnect node 1");
  await inSync(cluster);
  await press("Slow the disk of node 1");
  await node(1).getByText("each of its syncs is delayed").waitFor();
  await open("cluster");
  const latencies = page.getByRole("table", { name: "Latencies" }).getByRole("row");
  await latencies.filter({ hasText: /^1\s*slow\s*demoted.*\d{3} ms/ }).waitFor({ timeout: DEMOTION_MS });
  await page.getByRole("list", { name: "Problems" }).getByText(/node 1: it is slow: /).waitFor({ timeout: DEMOTION_MS });
  assert.equal(await latencies.filter({ hasText: /slow|demoted/ }).count(), 1);
  await checkAccess();
  await open("failures");
  await press("Speed up the disk of node 1");
  await open("cluster");
  await latencies.filter({ hasText: /^1\s*demoted/ }).waitFor({ timeout: DEMOTION_MS });
  run(cluster, ["cluster", "undemote", "1"]);
  await open("failures");
  await inSync(cluster);
  // Writes stop only when too few replicas have space.
  await press("Fill the disk of node 3");
  await press("Fill the disk of node 2");
  await page.getByText("Producers retry until space is freed").waitFor();
  await checkAccess();
  await press("Free the disk of node 2");
  await writesGoOn();
  await open("cluster");
  await row(cluster.nodes[2].kafka).getByText("disk full").waitFor();
  await open("failures");
  await press("Free the disk of node 3");
  await press("Stop writing");
  await page.getByText(/records were acknowledged/).waitFor();
  assert.match(await page.getByRole("region", { name: "Verdict" }).textContent(), /Lost0Duplicated0Reordered0/);
  await row("cut off node 1").waitFor();
});

test("a phone's width is enough", async () => {
  await page.setViewportSize({ width: 360, height: 740 });
  for (const hash of ["topics", "topics/orders/messages?columns=id,city", "topics/orders/partitions", "groups", "groups/reports", "cluster", "cluster/1/disk", "cluster/1/metrics", "storage", "storage/scrub", "storage/backups", "topics/orders/tiers", "failures", "access", "balancing", "balancing/new", "balancing/decisions", "mirrors", "quotas"]) {
    await open(hash);
    await page.locator("#app h1").waitFor();
    await page.locator(".loading").first().waitFor({ state: "hidden" });
    const tooWide = await page.evaluate("document.documentElement.scrollWidth - innerWidth");
    assert.ok(tooWide <= 0, `${hash} is ${tooWide} pixels too wide`);
  }
});

test("dead nodes are named when no controller is left to fence them", async () => {
  await open("schemas");
  for (const id of [2, 3]) await post(cluster, `api/dev/nodes/${id}/kill`, {});
  await page.getByText("Nodes 2 and 3 are down. There is no active controller").waitFor({ timeout: 30_000 });
});

test("nothing went wrong meanwhile", () => assert.deepEqual(problems, []));
