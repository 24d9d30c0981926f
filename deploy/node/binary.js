// Finds and starts the `klamm` binary.
"use strict";

const { spawn } = require("node:child_process");
const { existsSync } = require("node:fs");
const path = require("node:path");
const { klammPlatform } = require("../../package.json");
const { KlammError, toCamelCase } = require("./values.js");

const binaryPath = () => path.join(__dirname, "bin", "klamm");

// Why the package's own binary cannot run on this platform; null if it can.
function platformProblem() {
  if (!["linux", "darwin"].includes(process.platform)) return "Klamm runs only on Linux and macOS; on Windows, use WSL";
  const platform = `${process.platform}-${process.arch}`;
  if (!klammPlatform || klammPlatform === platform) return null;
  return `this package is for ${klammPlatform}, not ${platform}: install Klamm from source, or pass \`binary\``;
}

function ownBinary(failure) {
  const missing = "the binary has not been built: allow the package's install script, or pass `binary`";
  const problem = platformProblem() ?? (existsSync(binaryPath()) ? null : missing);
  if (problem) throw new KlammError("not-started", `${failure}: ${problem}`);
  return binaryPath();
}

// `line` resolves to the first line of JSON that klamm prints. Without such a line it rejects with `failure` and the cause.
function launch(binary, args, failure, options) {
  const child = spawn(binary ?? ownBinary(failure), args, { ...options, stdio: ["ignore", "pipe", "pipe"] });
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

module.exports = { binaryPath, launch, platformProblem };
