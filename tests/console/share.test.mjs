// A share group in the console, and the same figures in `klamm group`.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { test } from "node:test";
import { checkAccessOf, launch, problems, visit, visitor } from "./browser.mjs";
import { run, start } from "./cluster.mjs";

/** A record of this size fills a pipe, so a consumer whose output is not read keeps its lock. */
const LARGE = "x".repeat(900_000);

test("a share group shows its deliveries, and is reset and deleted", async (context) => {
  const cluster = await start({ nodes: 1 });
  context.after(() => cluster.stop());
  const browser = await launch();
  context.after(() => browser.close());
  const page = await visitor(browser);
  const klamm = (line, input) => run(cluster, line.split(" "), input);
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  const row = (name) => page.getByRole("row", { name, exact: true });
  const hold = () => {
    const member = spawn(process.env.KLAMM, `-b ${cluster.bootstrap} consume jobs --share-group workers --max 1`.split(" "));
    context.after(() => member.kill("SIGKILL"));
    return member;
  };
  klamm("topic create jobs --partitions 1");
  klamm("config alter --group workers share.record.lock.duration.ms=10m");
  klamm("produce jobs", `skipped\n${LARGE}\nthird\nfourth\n`);
  klamm("group reset-offsets workers --share --topic jobs --to 1 --execute");
  await visit(page, cluster.address, "topics/jobs/groups");
  await row("workers empty 3").waitFor();
  await visit(page, cluster.address, "groups");
  await row("workers empty 0 3 share").getByRole("link").click();

  // The columns are topic, partition, start, end, lag, in flight, redeliveries and consumers.
  const first = hold();
  await row("jobs 0 1 4 3 1 0 1").waitFor();
  first.stdout.destroy();
  await once(first, "exit");
  const second = hold();
  await row("jobs 0 1 4 3 1 1 1").waitFor();
  await checkAccessOf(page);
  assert.match(klamm("group lag workers"), /total lag 3, in flight 1, redeliveries 1/);
  assert.throws(() => klamm("group reset-offsets workers --topic jobs --to end --execute"), /workers is active/);
  second.stdout.resume();
  await once(second, "exit");

  await press("Reset offsets…");
  await press("Preview");
  await page.getByText("rewinds 2").waitFor();
  await press("Reset 1 offset");
  await page.getByRole("row", { name: "jobs 0 0 4 4 0" }).waitFor();
  await press("Undo reset…");
  await page.getByRole("dialog").getByRole("row", { name: "jobs 0 0 0 2" }).waitFor();
  await press("Undo");
  await page.getByRole("row", { name: "jobs 0 2 4" }).waitFor();

  const tools = mkdtempSync(`${tmpdir()}/klamm-tools-`);
  context.after(() => rmSync(tools, { recursive: true }));
  klamm(`install-kafka-commands ${tools}`);
  await page.getByRole("row").filter({ hasText: /^share\.record\.lock\.duration\.ms.*10 minchanged/ }).waitFor();
  klamm("topic create dlq.jobs errors.deadletterqueue.group.enable=true");
  await press("Edit errors.deadletterqueue.topic.name");
  for (const [name, fault] of [["jobs-dlq", "must start with"], ["dlq.absent", "does not exist"]]) {
    await page.getByRole("dialog").getByLabel("Value").fill(name);
    await press("Save");
    await page.getByRole("dialog").getByText(fault).waitFor();
  }
  await page.getByRole("dialog").getByLabel("Value").fill("dlq.jobs");
  await press("Save");
  await page.getByRole("link", { name: "dlq.jobs" }).waitFor();
  klamm("topic delete dlq.jobs");
  await page.getByText("The first rejected record will stall the queue").waitFor();
  const reject = `--bootstrap-server ${cluster.bootstrap} --topic jobs --group workers --max-messages 1 --reject`;
  execFileSync(`${tools}/kafka-console-share-consumer`, reject.split(" "), { stdio: "ignore" });
  await visit(page, cluster.address, "groups");
  await row("workers stalled 0 2 share").waitFor();
  await visit(page, cluster.address, "cluster");
  await page.getByText("stalled in jobs-0").waitFor();
  await checkAccessOf(page);
  await page.getByRole("link", { name: "queue workers" }).click();
  await page.getByText("The queue is stalled in 1 partition: the dead-letter topic dlq.jobs is unusable").waitFor();

  await press("Delete offsets…");
  await press("Delete");
  await page.getByText("The group has no assigned partitions").waitFor();
  await press("Delete…");
  await page.getByRole("dialog").getByRole("textbox").fill("workers");
  await page.keyboard.press("Enter");
  await page.getByText("There are no groups yet").waitFor();
  assert.deepEqual(problems, []);
});

test("a share group shows a hot key and an absent member", async (context) => {
  const cluster = await start({ nodes: 1 });
  context.after(() => cluster.stop());
  const browser = await launch();
  context.after(() => browser.close());
  const page = await visitor(browser);
  const klamm = (line, input) => run(cluster, line.split(" "), input);
  klamm("topic create jobs --partitions 1");
  klamm("config alter --group workers share.auto.offset.reset=earliest share.release.backoff.mode=fixed share.release.backoff.ms=1m");
  klamm("config alter --group workers klamm.share.key.order.enable=true klamm.share.partition.max.waiting.records=100");
  klamm("produce jobs --key hot", `${LARGE}\n${"job\n".repeat(200)}`);
  const member = spawn(process.env.KLAMM, `-b ${cluster.bootstrap} consume jobs --share-group workers`.split(" "));
  context.after(() => member.kill("SIGKILL"));
  await once(member.stdout, "readable");
  member.kill("SIGKILL");

  await visit(page, cluster.address, "groups/workers");
  await page.getByText("1 member disconnected or missed a heartbeat").waitFor();
  await page.getByText("The queue is slowed in jobs-0: the key at offset 0").waitFor();
  await page.getByRole("row", { name: / hot 10\d$/ }).waitFor();
  await checkAccessOf(page);
  await page.getByRole("link", { name: "hot", exact: true }).click();
  await page.getByRole("table", { name: "Messages" }).getByText("xxxx").first().waitFor();
  assert.deepEqual(problems, []);
});
