// Translates between JavaScript's conventions and those of klamm's JSON and flags.
"use strict";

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

// An unknown option becomes an unknown flag, which klamm reports.
function toFlags({ settings = {}, ...options }) {
  const flags = Object.entries(options)
    .filter(([, value]) => value !== undefined && value !== false)
    .map(([name, value]) => `--${splitWords(name, "-")}${value === true ? "" : `=${value}`}`);
  return [...flags, ...Object.entries(settings).map(([key, value]) => `--set=${key}=${value}`)];
}

const encode = (data) => (data === undefined || data === null ? null : Buffer.from(data).toString("base64"));
const decode = (text) => (text === null ? null : Buffer.from(text, "base64"));

function convertRecord({ key, value, headers = [], ...rest }, convert) {
  const converted = headers.map((header) => ({ name: header.name, value: convert(header.value) }));
  return { ...rest, key: convert(key), value: convert(value), headers: converted };
}

function encodeRecord(record) {
  const isValue = typeof record !== "object" || ArrayBuffer.isView(record);
  return convertRecord(isValue ? { value: record } : record, encode);
}

const decodeRecord = (record) => convertRecord(record, decode);

module.exports = { KlammError, decodeRecord, encodeRecord, toCamelCase, toFlags, toSnakeCase };
