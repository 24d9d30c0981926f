// The console where not everybody may do everything: with logins and ACLs, and one that only reads. The browser asks
// the nodes themselves, as it does in a real cluster.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { checkAccessOf, launch, problems, visit, visitor } from "./browser.mjs";
import { run, start } from "./cluster.mjs";

const ADMIN = { username: "admin", password: "a long password" };
const ALICE = { username: "alice", password: "grüne Äpfel: süß" };

let browser;
// If no test is selected, `after` runs without waiting for `before`, so the first test starts the browser.
after(() => browser?.close());

/** One node with the topics orders and salaries, each with a record and a group. */
async function nodeWith(context, settings) {
  const cluster = await start({ nodes: 1, settings });
  context.after(cluster.stop);
  for (const name of ["orders", "salaries"]) {
    run(cluster, ["topic", "create", name]);
    run(cluster, ["produce", name], `one of the ${name}\n`);
    run(cluster, ["consume", name, "--group", `${name}-readers`, "--from", "beginning", "--max", "1"]);
  }
  return { ...cluster, address: `http://${cluster.nodes[0].http}` };
}

/** Somebody at the console, with the steps that such a person takes. */
async function person(context, { address }, login) {
  const page = await visitor((browser ??= await launch()), login);
  context.after(() => page.context().close());
  return {
    page,
    open: (hash) => visit(page, address, hash),
    press: (name) => page.getByRole("button", { name, exact: true }).click(),
    row: (text) => page.getByRole("row").filter({ hasText: text }),
    dialog: page.getByRole("dialog"),
  };
}

async function admitAlice({ page, open, press, row, dialog }) {
  await open("access");
  await press("Create a user…");
  await dialog.getByLabel("Name").fill(ALICE.username);
  await dialog.getByLabel("Password").fill(ALICE.password);
  await press("Create");
  await row("alice").filter({ hasText: "SCRAM-SHA-256" }).waitFor();
  await open("topics/orders/access");
  await press("Create an ACL…");
  await dialog.getByLabel("Principal").fill("User:alice");
  await checkAccessOf(page);
  await press("Create");
  await row("User:alice").filter({ hasText: "topic orders" }).waitFor();
  await open("topics/salaries/access");
  await page.getByText("There are no ACLs yet").waitFor();
  // Names that consist of several words must be spelt as the server expects.
  await open("access");
  await press("Create an ACL…");
  await dialog.getByLabel("Principal").fill("User:bob");
  await dialog.getByLabel("Resource type").selectOption("TransactionalId");
  await dialog.getByLabel("Resource name").fill("transfers");
  await press("Create");
  await press("Delete an ACL for User:bob");
  await press("Delete");
  await row("User:bob").waitFor({ state: "detached" });
}

async function findLimits({ page, open, press, row, dialog }) {
  await open("topics");
  await row("orders").waitFor();
  await page.getByText(/^alice · Klamm/).waitFor();
  assert.equal(await row("salaries").count(), 0);
  await row("orders").getByRole("link").click();
  await row("one of the orders").waitFor();
  await press("Send…");
  await press("Send");
  await dialog.getByRole("alert").filter({ hasText: /write permission/i }).waitFor();
  await open("topics/salaries/messages");
  await page.getByRole("alert").first().waitFor();
  assert.equal(await page.getByText("one of the salaries").count(), 0);
  await open("groups");
  await page.getByText("There are no groups yet").waitFor();
  await open("cluster");
  await page.getByRole("table", { name: "Nodes" }).waitFor();
  await page.getByRole("alert").filter({ hasText: /describe/i }).waitFor();
  await open("access");
  await page.getByRole("alert").filter({ hasText: /describe/i }).nth(1).waitFor();
  for (const hash of ["balancing", "balancing/reassignments", "balancing/decisions", "storage", "storage/scrub", "storage/backups", "mirrors", "quotas"]) {
    await open(hash);
    await page.getByRole("alert").filter({ hasText: /requires the Describe/ }).waitFor();
  }
}

test("an administrator admits a user, who then may do only what the rules say", async (context) => {
  // Commands come in by the plain listener, as the anonymous user.
  const cluster = await nodeWith(context, ["http_login=true", "authorization=on", "super_users=User:ANONYMOUS;User:admin"]);
  run(cluster, ["user", "create", ADMIN.username], `${ADMIN.password}\n`);
  const status = async (login) => {
    const { page } = await person(context, cluster, login);
    const [answer] = await Promise.all([page.waitForResponse(`${cluster.address}/`), page.goto(cluster.address).catch(() => {})]);
    return answer.status();
  };
  assert.equal(await status({ ...ADMIN, password: "a guess" }), 401);
  const admin = await person(context, cluster, ADMIN);
  await admitAlice(admin);
  const alice = await person(context, cluster, ALICE);
  await findLimits(alice);

  await admin.open("access");
  await admin.press("Delete an ACL for User:alice");
  await admin.press("Delete");
  await admin.page.getByText("There are no ACLs yet").waitFor();
  await alice.open("topics");
  await alice.page.getByText("There are no topics yet").waitFor();
  await admin.press("Delete the user alice");
  await admin.dialog.getByRole("textbox").fill("alice");
  await admin.press("Delete");
  await admin.row("SCRAM").filter({ hasText: "alice" }).waitFor({ state: "detached" });
  assert.equal(await status(ALICE), 401);
});

test("a console that only reads offers no change, and one without a registry no schemas", async (context) => {
  const cluster = await nodeWith(context, ["http_console=read-only", "http_schema_registry=false"]);
  const { page, open, press, row } = await person(context, cluster);
  await open("balancing/new");
  await press("Preview");
  await page.getByText("Preview: balance the cluster").waitFor();
  await checkAccessOf(page);
  assert.equal(await page.evaluate(`fetch("api/plan", { method: "POST" }).then(({ status }) => status)`), 403);
  await open("quotas");
  await page.getByText("There are no quotas yet").waitFor();
  assert.equal(await page.locator("main button").count(), 0);
  const pages = [
    ["topics", "salaries"],
    ["topics/orders/messages", "one of the orders"],
    ["topics/orders/settings", "retention.ms"],
    ["groups/orders-readers", "orders"],
    ["cluster/1", "num.partitions"],
    ["dead-letters/orders", "one of the orders"],
  ];
  for (const [hash, text] of pages) {
    await open(hash);
    await row(text).first().waitFor();
    const offered = await page.locator("main").locator("button, summary").allTextContents();
    assert.deepEqual(offered.filter((name) => /^(Actions|Create|Change|Delete|Edit|Replay|Reset|Send)/.test(name)), [], hash);
  }
  await page.getByText("read-only").waitFor();
  assert.equal(await page.evaluate(`fetch("api/topics/orders", { method: "DELETE" }).then(({ status }) => status)`), 403);
  assert.equal(await page.getByRole("link", { name: "Schemas" }).count(), 0);
  await open("schemas");
  await page.getByText("The schema registry is disabled").waitFor();
});

test("nothing went wrong for those with limits", () => assert.deepEqual(problems, []));
