// Chromium without a window, and what all tests check in it.

import assert from "node:assert/strict";
import { accessSync, constants, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { delimiter, join } from "node:path";

const require = createRequire(process.env.PACKAGES);
const { chromium } = require("playwright-core");
const axe = readFileSync(require.resolve("axe-core/axe.min.js"), "utf8");

export const FLAGS = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  // Chromium would ask its maker what the fields of a page are for.
  "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
];
const WAIT_MS = 15_000;

/** Errors of the pages' scripts, and what their policy has refused. */
export const problems = [];

export function browserOnPath() {
  const isThere = (path) => {
    try {
      accessSync(path, constants.X_OK);
      return true;
    } catch {
      return false;
    }
  };
  const names = ["chromium", "chromium-browser", "google-chrome"];
  const paths = process.env.PATH.split(delimiter).flatMap((folder) => names.map((name) => join(folder, name)));
  const found = process.env.CHROMIUM ?? paths.find(isThere);
  assert.ok(found, "no Chromium on PATH: name one in CHROMIUM");
  return found;
}

export const launch = () => chromium.launch({ executablePath: browserOnPath(), args: FLAGS });

/** A page of somebody who has not been here before. `login`: what that person answers when the browser asks. */
export async function visitor(browser, login) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 900 }, httpCredentials: login });
  context.setDefaultTimeout(WAIT_MS);
  const page = await context.newPage();
  page.on("pageerror", (error) => problems.push(String(error)));
  // A node that was killed answers nothing; that is no fault of the pages.
  page.on("console", (message) => message.text().includes("Content Security Policy") && problems.push(message.text()));
  return page;
}

export async function visit(page, address, hash) {
  // From elsewhere, so that the page begins anew.
  await page.goto("about:blank");
  await page.goto(`${address}/#/${hash}`);
}

/** Looks for faults that keep people out, in light and in dark colours. */
export async function checkAccessOf(page) {
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    // Run outside the page, whose policy forbids scripts from elsewhere.
    const found = await page.evaluate(`${axe}; axe.run({ resultTypes: ["violations"] })`);
    const serious = found.violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    const told = serious.map(({ id, nodes }) => `${id}: ${nodes.map(({ html, failureSummary }) => `${html} ${failureSummary}`).join("\n")}`);
    assert.deepEqual(told, [], `${page.url()} in ${colorScheme}`);
  }
}
