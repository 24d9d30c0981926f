// Finds and starts the `klamm` binary.
"use strict";

const { spawn } = require("node:child_process");
const path = require("node:path");
const { KlammError, toCamelCase } = require("./values.js");

const binaryPath = () => path.join(__dirname, "bin", "klamm");

// `line` resolves to the first line of JSON that klamm prints. Without such a line it rejects with `failure` and the cause.
function launch(binary, args, failure, options) {
  const child = spawn(binary ?? binaryPath(), args, { ...options, stdio: ["ignore", "pipe", "pipe"] });
  const ended = new Promise((resolve) => child.on("exit", resolve).on("error", resolve));
  const line = new Promise((resolve, reject) => {
    let [stdout, stderr] = ["", ""];
    const fail = (cause) => reject(new KlammError("not-started", `${failure}: ${cause}`));
    child.on("error", (error) => fail(error.message));
    child.on("close", (status, signal) => fail(stderr.trim() || (signal ?? `exit status ${status}`)));
    child.stderr?.setEncoding("utf8").on("data", (text) => (stderr += text));
    child.stdout?.setEncoding("utf8").on("data", (text) => {
      stdout += text;
      if (text.includes("\n")) resolve(stdout.slice(0, stdout.indexOf("\n")));
    });
  });
  return { child, ended, line: line.then((text) => toCamelCase(JSON.parse(text))) };
}

module.exports = { binaryPath, launch };
