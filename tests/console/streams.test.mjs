// A streams group in the console, and the same facts in `klamm group`.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { checkAccessOf, launch, problems, visit, visitor } from "./browser.mjs";
import { run, start } from "./cluster.mjs";

const MEMBER = fileURLToPath(new URL("../lib/streams_member.py", import.meta.url));

test("a streams group shows why it is not ready, and then its tasks", async (context) => {
  const cluster = await start({ nodes: 1 });
  context.after(() => cluster.stop());
  const browser = await launch();
  context.after(() => browser.close());
  const page = await visitor(browser);
  const klamm = (line) => run(cluster, line.split(" "));
  const row = (name) => page.getByRole("row", { name });
  klamm("config alter --group app streams.num.standby.replicas=1");
  for (const name of ["a", "b"]) {
    const member = spawn("python3", [MEMBER, cluster.bootstrap, "app", "lines", name], { stdio: "ignore" });
    context.after(() => member.kill("SIGKILL"));
  }
  await visit(page, cluster.address, "groups");
  await row(/^app not ready 2 .* streams$/).getByRole("link").click();
  await page.getByText(/The application is not running: .*lines/).waitFor();
  await row("1 app-words-repartition none app-counts-changelog").waitFor();
  assert.match(klamm("group describe app"), /state NotReady.*not running: [^\n]*lines/s);
  const doctor = spawnSync(process.env.KLAMM, ["-b", cluster.bootstrap, "doctor"], { encoding: "utf8" });
  assert.match(doctor.stdout, /BAD +streams group app: not ready: .*lines/);

  klamm("topic create lines --partitions 2");
  await row(/^client-b process-b .* 0: \d 1: \d 0: \d 1: \d$/).waitFor();
  await row(/^lines 1 none 0 no commit client-/).waitFor();
  await page.getByRole("row").filter({ hasText: /^streams\.num\.standby\.replicas/ }).waitFor();
  await checkAccessOf(page);
  assert.match(klamm("group members app"), /process-b +\d+ +0_\d,1_\d +0_\d,1_\d/);
  assert.deepEqual(problems, []);
});
