// Real Kafka-compatible clusters for tests. index.d.ts documents the API.
// The package is CommonJS, so that both `import` and Jest's `require` can load it.
"use strict";

const { binaryPath } = require("./binary.js");
const { check } = require("./check.js");
const { Cluster } = require("./cluster.js");
const { KlammError } = require("./values.js");

const leader = (topic, partition = 0) => ({ topic, partition });
const coordinator = (group) => ({ group });
const transactionCoordinator = (transactionalId) => ({ transactionalId });
const controller = () => ({ controller: true });

const explain = async (cluster) => `Events of the cluster at ${cluster.bootstrap}:\n${await cluster.formatEvents()}`;

async function withCluster(options, body) {
  const cluster = await Cluster.start(options);
  try {
    return await body(cluster);
  } catch (error) {
    addNote(error, await explain(cluster));
    throw error;
  } finally {
    await cluster.shutdown();
  }
}

// Some test runners print an error's message, and others only its stack, which begins with a copy of the message.
function addNote(error, note) {
  const { message, stack } = error ?? {};
  const longer = `${message}\n\n${note}`;
  if (typeof message !== "string" || typeof stack !== "string" || !Reflect.set(error, "message", longer)) {
    console.error(note);
    return;
  }
  Reflect.set(error, "stack", message && stack.includes(message) ? stack.replace(message, () => longer) : `${stack}\n\n${note}`);
}

async function clusterForTest(context, options) {
  const isVitest = typeof context?.onTestFinished === "function";
  if (!isVitest && typeof context?.after !== "function") {
    throw new TypeError("clusterForTest needs the context of a node:test or Vitest test; other runners can use withCluster");
  }
  const starting = Cluster.start(options);
  // The hook is registered first, because the test may time out during the start.
  const finish = async () => {
    const cluster = await starting.catch(() => null);
    const hasFailed = isVitest ? context.task.result?.state === "fail" : Boolean(context.error);
    if (cluster && hasFailed) {
      const events = await explain(cluster);
      if (isVitest) console.error(events);
      else for (const line of events.split("\n")) context.diagnostic(line);
    }
    await cluster?.shutdown();
  };
  if (isVitest) context.onTestFinished(finish);
  else context.after(finish);
  return starting;
}

module.exports = {
  Cluster,
  KlammError,
  binaryPath,
  check,
  clusterForTest,
  controller,
  coordinator,
  leader,
  transactionCoordinator,
  withCluster,
};
