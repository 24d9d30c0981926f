// Finds and starts the `klamm` binary.
"use strict";

const { spawn } = require("node:child_process");
const { existsSync } = require("node:fs");
const path = require("node:path");
const { klammPlatform } = require("../../package.json");
const { KlammError, toCamelCase } = require("./values.js");

const root = path.resolve(__dirname, "../..");
const binaryPath = () => path.join(__dirname, "bin", "klamm");

// Why the package's own binary cannot run on this platform; null if it can.
function platformProblem() {
  if (!["linux", "darwin"].includes(process.platform)) return "Klamm runs only on Linux and macOS; on Windows, use WSL";
  const platform = `${process.platform}-${process.arch}`;
  if (!klammPlatform || klammPlatform === platform) return null;
  return `this package is for ${klammPlatform}, not ${platform}: install Klamm from source`;
}

// How to build the binary if npm has skipped the script `prepare`, as npm 12 does by default; null if the binary exists.
function buildProblem() {
  if (existsSync(binaryPath())) return null;
  const quotedRoot = `'${root.replaceAll("'", "'\\''")}'`;
  const remedy = existsSync(path.join(root, "Cargo.toml"))
    ? `run \`npm run --prefix ${quotedRoot} prepare\``
    : "clone Klamm, run `npm run --prefix CLONE prepare`, and then `npm install --save-dev CLONE`";
  return `the binary has not been built: ${remedy}`;
}

function ownBinary(failure) {
  const problem = platformProblem() ?? buildProblem();
  if (problem) throw new KlammError("not-started", `${failure}: ${problem}, or pass \`binary\``);
  return binaryPath();
}

// Prints the binary's path for the `klamm` command, or the reason why the binary cannot run.
function printBinary() {
  const problem = platformProblem() ?? buildProblem();
  if (problem) {
    console.error(`klamm: ${problem}`);
    process.exitCode = 1;
  } else {
    console.log(binaryPath());
  }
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

module.exports = { binaryPath, launch, platformProblem, printBinary };
