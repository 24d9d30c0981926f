// Compiles the binary when npm installs from source. On an unsupported platform, the user's project must still install.
"use strict";

const { spawnSync } = require("node:child_process");
const path = require("node:path");
const { binaryPath, platformProblem } = require("./binary.js");

if (platformProblem()) {
  console.warn(`klamm: no binary was built, because ${platformProblem()}`);
} else {
  process.exitCode = spawnSync("sh", [path.join(__dirname, "../build-binary"), binaryPath()], { stdio: "inherit" }).status ?? 1;
}
