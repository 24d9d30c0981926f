// Restore points and tiered sizes in the console.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { checkAccessOf, launch, problems, visit, visitor } from "./browser.mjs";
import { run, start } from "./cluster.mjs";

test("the console lists the restore points, and shows tiered sizes", async (context) => {
  const bucket = mkdtempSync(join(tmpdir(), "klamm-bucket-"));
  const cluster = await start({ nodes: 1, settings: [`bucket_url=file://${bucket}`, "tier_upload_interval_ms=100"] });
  context.after(() => cluster.stop().then(() => rmSync(bucket, { recursive: true })));
  const browser = await launch();
  context.after(() => browser.close());
  const page = await visitor(browser);
  const klamm = (line, input) => run(cluster, line.split(" "), input);
  klamm("topic create clicks remote.storage.enable=true");
  klamm("produce clicks", "hello\n");
  klamm("config alter --cluster klamm.backup.max.loss.ms=1h");
  const { round } = JSON.parse(klamm("backup now --output=json"));

  await visit(page, cluster.address, "storage/backups");
  await page.getByRole("table", { name: "Restore points" }).getByText(`--point ${round}`).waitFor();
  await checkAccessOf(page);
  await visit(page, cluster.address, "topics");
  await page.getByRole("row").filter({ hasText: /clicks.*\d+\sB tiered/ }).waitFor();
  assert.deepEqual(problems, []);
});
