// Runs `klamm check`, which tests whether a program loses, repeats or reorders records.
"use strict";

const { launch } = require("./binary.js");
const { KlammError, toFlags } = require("./values.js");

const duration = (ms) => (ms === undefined ? undefined : `${ms}ms`);

async function check(command, { binary, cwd, env, idleTimeoutMs, outageMs, settleMs, sinkTimeoutMs, ...options } = {}) {
  if (!Array.isArray(command)) throw new TypeError("the command must be an array of strings");
  const times = { idleTimeout: duration(idleTimeoutMs), outage: duration(outageMs), settle: duration(settleMs), sinkTimeout: duration(sinkTimeoutMs) };
  for (const name of Object.keys(times)) times[name] ??= options[name];
  if (Array.isArray(options.deadLetter)) options.deadLetter = options.deadLetter.join(",") || undefined;
  const flags = toFlags({ ...options, ...times, endWith: process.pid });
  const args = ["check", "-o", "json", ...flags, "--", ...command];
  const { line, ended } = launch(binary, args, "the check gave no verdict", { cwd, env });
  const report = await line;
  await ended;
  if (report.error) throw new KlammError("not-started", `the check gave no verdict: ${report.error}\n${report.text}`);
  return { ...report, passed: report.verdict === "passed" };
}

module.exports = { check };
