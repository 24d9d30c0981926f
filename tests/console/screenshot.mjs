// What `screenshot` does: kills a node under the failure panel's load, and saves a picture of the panel.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { launch, problems, visit, visitor } from "./browser.mjs";
import { start } from "./cluster.mjs";

const ATTEMPTS = 8;
const TIMEOUT_MS = 60_000;
/** The load writes 1,000 records per second. */
const [RECORDS_BEFORE, RECORDS_AROUND, RECORDS_AFTER] = [8_000, 1_500, 5_000];

/** Waits until the load has written this many more records. Returns the longest pause so far, as the page shows it. */
async function longestPauseAfter(page, records) {
  const shown = page.getByText(/^[\d,]+ acknowledged$/);
  const target = Number((await shown.textContent()).replace(/\D/g, "")) + records;
  const isReached = ([element, count]) => Number(element.textContent.replace(/\D/g, "")) >= count;
  await page.waitForFunction(isReached, [await shown.elementHandle(), target], { polling: 100, timeout: TIMEOUT_MS });
  return page.locator(".longest dd").evaluate((element) => element.firstChild.textContent);
}

/** The panel shows only the longest pause, so there is no picture if that pause came before or after the kill. */
async function attempt(page, cluster) {
  // The first writes to a new cluster pause for longer than a failover does.
  execFileSync(process.env.KLAMM, ["--bootstrap", cluster.bootstrap, "verify", "--duration", "3s"], { stdio: "ignore" });
  await page.setViewportSize({ width: 1280, height: 1010 });
  await visit(page, cluster.address, "failures");
  await page.getByRole("button", { name: "Start writing" }).click();
  const before = await longestPauseAfter(page, RECORDS_BEFORE);
  await page.getByRole("button", { name: "Kill node 2" }).click();
  await page.mouse.move(0, 0);
  const kill = await longestPauseAfter(page, RECORDS_AROUND);
  await page.getByText("Node 2 is down.").waitFor();
  await longestPauseAfter(page, RECORDS_AFTER);
  const picture = await page.screenshot();
  const after = await longestPauseAfter(page, 0);
  await page.getByText("Every acknowledged record is stored exactly once and in order.").waitFor();
  const row = await page.getByRole("row").filter({ hasText: "kill node 2" }).getByRole("cell").last().textContent();
  console.log(`longest pause: ${before} before the kill, ${kill} right after it, ${after} at the end`);
  return kill !== before && kill === after && kill === row ? picture : undefined;
}

const browser = await launch();
let picture;
try {
  for (let count = 0; count < ATTEMPTS && !picture; count++) {
    const page = await visitor(browser);
    const cluster = await start();
    picture = await attempt(page, cluster).finally(cluster.stop);
    await page.close();
  }
} finally {
  await browser.close();
}
assert.deepEqual(problems, []);
assert.ok(picture, `in ${ATTEMPTS} attempts, the kill never caused the longest pause: is the machine idle?`);
writeFileSync(process.argv[2], picture);
