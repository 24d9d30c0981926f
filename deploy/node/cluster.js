// A temporary cluster of `klamm dev`. Each method is one request to its control interface.
"use strict";

const http = require("node:http");
const { json } = require("node:stream/consumers");
const { launch } = require("./binary.js");
const { check } = require("./check.js");
const { KlammError, decodeRecord, encodeRecord, requireOptions, toCamelCase, toFlags, toSnakeCase, toStrings } = require("./values.js");

// The cluster's own timeout error says what was missing, so the socket waits this much longer.
const GRACE_MS = 30_000;
// The cluster closes the connection during a larger request, before its error can be read.
const REQUEST_BYTES_MAX = 64 << 20;
const STOP_TIMEOUT_MS = 30_000;
const SHOWN_EVENTS_MAX = 100;

class Cluster {
  #process;
  #control;
  #token;
  #timeoutMs;
  #binary;
  #isShutDown = false;

  static async start(given) {
    const { binary, timeoutMs = 30_000, ...options } = requireOptions(given);
    const flags = toFlags({ nodes: 3, ...options, owner: process.pid });
    const launched = launch(binary, ["dev", "--temporary", ...flags], "the cluster did not start");
    const ready = await launched.line;
    // A forgotten cluster must not keep the test process alive.
    for (const handle of [launched.child, launched.child.stdout, launched.child.stderr]) handle.unref();
    return new Cluster(ready, launched, { binary, timeoutMs });
  }

  constructor(ready, launched, options) {
    if (!launched) throw new TypeError("use `await Cluster.start(options)` to start a cluster");
    this.bootstrap = ready.bootstrap;
    this.brokers = ready.bootstrap.split(",");
    this.registry = ready.registry;
    this.console = ready.console;
    this.security = ready.security;
    this.folder = ready.folder;
    this.#process = launched;
    this.#control = ready.control;
    this.#token = ready.token;
    this.#timeoutMs = options.timeoutMs;
    this.#binary = options.binary;
  }

  async shutdown() {
    const { child, ended } = this.#process;
    child.ref();
    if (!this.#isShutDown) child.kill("SIGTERM");
    this.#isShutDown = true;
    const timer = setTimeout(() => child.kill("SIGKILL"), STOP_TIMEOUT_MS);
    await ended;
    clearTimeout(timer);
  }

  [Symbol.asyncDispose]() {
    return this.shutdown();
  }

  async status() {
    const { bootstrap, nodes } = await this.#call("status");
    return { bootstrap, nodes };
  }

  addNode(options) {
    return this.#call("add-node", requireOptions(options));
  }

  async heal(options) {
    await this.#call("heal", requireOptions(options));
  }

  async events(options) {
    return (await this.#call("events", requireOptions(options))).events;
  }

  async formatEvents({ sinceMs = 0 } = {}) {
    try {
      const events = (await this.events()).filter((event) => event.atMs >= sinceMs);
      const lines = events.slice(-SHOWN_EVENTS_MAX).map(formatEvent);
      if (events.length > lines.length) lines.unshift(`(${events.length - lines.length} earlier events)`);
      return lines.join("\n") || "(no events)";
    } catch (error) {
      return error.message;
    }
  }

  find(target) {
    return this.#act("find", target);
  }

  kill(target) {
    return this.#act("kill", target);
  }

  stop(target) {
    return this.#act("stop", target);
  }

  pause(target) {
    return this.#act("pause", target);
  }

  cut(target) {
    return this.#act("cut", target);
  }

  fill(target) {
    return this.#act("fill", target);
  }

  slow(target, options) {
    return this.#act("slow", target, requireOptions(options));
  }

  start(target) {
    return this.#act("start", target);
  }

  resume(target) {
    return this.#act("resume", target);
  }

  reconnect(target) {
    return this.#act("reconnect", target);
  }

  free(target) {
    return this.#act("free", target);
  }

  speedUp(target) {
    return this.#act("speed-up", target);
  }

  async slowNodes() {
    return (await this.#call("slow-nodes")).nodes;
  }

  async createTopic(topic, given) {
    const { settings = {}, ...options } = requireOptions(given);
    return this.#call("create-topic", { ...options, topic, settings: Object.fromEntries(toStrings(settings)) });
  }

  async deleteTopic(topic) {
    await this.#call("delete-topic", { topic });
  }

  async emptyTopic(topic) {
    await this.#call("empty-topic", { topic });
  }

  async write(topic, records, options) {
    if (!Array.isArray(records)) throw new TypeError("the records must be an array");
    return (await this.#call("write", { ...requireOptions(options), topic, records: records.map(encodeRecord) })).records;
  }

  async read(topic, options) {
    return (await this.#call("read", { ...requireOptions(options), topic })).records.map(decodeRecord);
  }

  async waitForGroup(group, options) {
    await this.#call("wait-for-group", { ...requireOptions(options), group });
  }

  async waitForConsumers(group, options) {
    return (await this.#call("wait-for-consumers", { ...requireOptions(options), group })).members;
  }

  async rebalance(group, options) {
    return (await this.#call("rebalance", { ...requireOptions(options), group })).members;
  }

  async evict(group) {
    return (await this.#call("evict", { group })).members;
  }

  async abortTransactions() {
    return (await this.#call("abort-transactions")).transactionalIds;
  }

  inject(kind, options) {
    return this.#call("inject", { ...requireOptions(options), kind });
  }

  waitForFault(fault, options) {
    return this.#call("wait-for-fault", { ...requireOptions(options), id: fault.id ?? fault });
  }

  async faults() {
    return (await this.#call("faults")).faults;
  }

  async clearFaults(fault) {
    return (await this.#call("clear-faults", { id: fault?.id ?? fault })).faults;
  }

  check(command, options) {
    return check(command, { ...requireOptions(options), in: this.folder, binary: this.#binary });
  }

  #act(operation, target, options = {}) {
    const node = typeof target === "object" ? target?.node : target;
    return this.#call(operation, node === undefined ? { ...options, ...target } : { ...options, node });
  }

  async #call(operation, { timeoutMs = this.#timeoutMs, ...fields } = {}) {
    // The port of an ended cluster may belong to another program by now.
    if (this.#isShutDown) throw new KlammError("unreachable", `${operation}: the cluster has been shut down`);
    const body = JSON.stringify(toSnakeCase({ ...fields, timeoutMs }));
    if (Buffer.byteLength(body) > REQUEST_BYTES_MAX) throw new KlammError("invalid", `${operation}: the request is larger than 64 MiB`);
    let status, result;
    try {
      const response = await post(`${this.#control}/${operation}`, this.#token, body, timeoutMs + GRACE_MS);
      [status, result] = [response.statusCode, await json(response)];
    } catch (cause) {
      throw new KlammError("unreachable", `${operation}: the cluster does not respond: ${cause.message}`, { cause });
    }
    if (status !== 200) throw new KlammError(result.error, result.message);
    return toCamelCase(result);
  }
}

// Unlike `fetch`, a request with its own agent has no time limit of five minutes and uses no proxy.
function post(url, token, body, timeout) {
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  return new Promise((resolve, reject) => {
    const request = http.request(url, { method: "POST", headers, timeout, agent: false }, resolve);
    request.on("timeout", () => request.destroy(new Error(`no response within ${timeout} ms`)));
    request.on("error", reject).end(body);
  });
}

function formatEvent({ atMs, kind, text }) {
  const time = new Date(atMs).toTimeString().slice(0, 8);
  return `${time}.${String(atMs % 1000).padStart(3, "0")} ${kind.padEnd(6)} ${text}`;
}

module.exports = { Cluster };
