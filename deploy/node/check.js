// Runs `klamm check`, which tests whether a program loses, repeats or reorders records.
"use strict";

const { launch } = require("./binary.js");
const { toFlags } = require("./values.js");

async function check(command, { binary, cwd, env, idleTimeoutMs, ...options } = {}) {
  if (!Array.isArray(command)) throw new TypeError("the command must be an array of strings");
  const idleTimeout = idleTimeoutMs === undefined ? undefined : `${idleTimeoutMs}ms`;
  const args = ["check", "-o", "json", ...toFlags({ ...options, idleTimeout, endWith: process.pid }), "--", ...command];
  const { line, ended } = launch(binary, args, "the check gave no verdict", { cwd, env });
  const report = await line;
  await ended;
  return { ...report, passed: report.verdict === "passed" };
}

module.exports = { check };
