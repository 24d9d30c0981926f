// Translates between JavaScript's conventions and those of klamm's JSON and flags.
"use strict";

const { types } = require("node:util");

class KlammError extends Error {
  constructor(code, message, options) {
    super(message, options);
    this.name = "KlammError";
    this.code = code;
  }
}

const splitWords = (name, separator) => name.replace(/[A-Z]/g, (letter) => separator + letter.toLowerCase());

// Only the top level is renamed, because deeper keys may be the names of settings.
function toSnakeCase(request) {
  return Object.fromEntries(Object.entries(request).map(([name, value]) => [splitWords(name, "_"), value]));
}

function toCamelCase(value) {
  if (Array.isArray(value)) return value.map(toCamelCase);
  if (value === null || typeof value !== "object") return value;
  const rename = (name) => name.replace(/_([a-z])/g, (_, letter) => letter.toUpperCase());
  return Object.fromEntries(Object.entries(value).map(([name, inner]) => [rename(name), toCamelCase(inner)]));
}

const isBinary = (value) => ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value);

// Jest runs tests in another realm, where `instanceof` fails.
function entriesOf(value, role) {
  if (types.isMap(value)) return [...value];
  if (typeof value !== "object" || value === null || Symbol.iterator in value) throw new TypeError(`${role} must be an object`);
  return Object.entries(value);
}

function toText(value, role) {
  if (["string", "number", "bigint", "boolean"].includes(typeof value)) return String(value);
  throw new TypeError(`${role} must be a string, a number or a boolean`);
}

// A list is sent as JSON, because only the cluster knows the separator of each setting.
function toStrings(settings) {
  const given = entriesOf(settings, "settings").filter(([, value]) => value !== undefined);
  const text = (key, value) => (Array.isArray(value) ? JSON.stringify(value.map((item) => toText(item, key))) : toText(value, key));
  return given.map(([key, value]) => [key, text(key, value)]);
}

// An unknown option becomes an unknown flag, which klamm reports.
function toFlags({ settings = {}, ...options }) {
  const flags = Object.entries(options)
    .filter(([, value]) => value !== undefined && value !== false)
    .map(([name, value]) => `--${splitWords(name, "-")}${value === true ? "" : `=${name === "only" ? value : toText(value, name)}`}`);
  return [...flags, ...toStrings(settings).map(([key, value]) => `--set=${key}=${value}`)];
}

function encode(data, role) {
  if (data === undefined || data === null) return null;
  if (typeof data !== "string" && !isBinary(data)) throw new TypeError(`${role} must be a string, bytes or null`);
  return (ArrayBuffer.isView(data) ? Buffer.from(data.buffer, data.byteOffset, data.byteLength) : Buffer.from(data)).toString("base64");
}

function toPair(header) {
  if (Array.isArray(header) && header.length === 2) return header;
  if (typeof (header?.name ?? header?.key) === "string") return [header.name ?? header.key, header.value];
  throw new TypeError("headers must be an object, or an array of { name, value }");
}

// As in KafkaJS, an array of values repeats its header.
function encodeHeaders(headers) {
  const pairs = Array.isArray(headers) ? headers.map(toPair) : entriesOf(headers, "headers");
  return pairs.flatMap(([name, values]) => [values].flat().map((value) => ({ name, value: encode(value, `the header ${name}`) })));
}

function encodeRecord(record) {
  if (typeof record !== "object" || record === null || isBinary(record)) return { value: encode(record, "a value") };
  if (Symbol.iterator in record || types.isDate(record) || types.isPromise(record)) throw new TypeError("a record must be a value or { key, value }");
  const { key, value, headers, ...rest } = record;
  return { ...rest, key: encode(key, "a key"), value: encode(value, "a value"), headers: encodeHeaders(headers ?? []) };
}

const decode = (text) => (text === null ? null : Buffer.from(text, "base64"));

function decodeRecord({ key, value, headers, ...rest }) {
  return { ...rest, key: decode(key), value: decode(value), headers: headers.map((header) => ({ ...header, value: decode(header.value) })) };
}

// Spreading would silently drop a number, as in `createTopic("orders", 3)`.
function requireOptions(options) {
  return Object.fromEntries(entriesOf(options ?? {}, "the options"));
}

module.exports = { KlammError, decodeRecord, encodeRecord, requireOptions, toCamelCase, toFlags, toSnakeCase, toStrings };
