// Times as text, all in one zone: that of the browser, or UTC.

export type Zone = "local" | "utc";

const two = (value: number): string => String(value).padStart(2, "0");

/** `2026-11-27 18:18:03.123`. */
export function exactTime(ms: number, zone: Zone): string {
  const at = new Date(ms);
  if (Number.isNaN(at.getTime())) return `${ms} ms`;
  // A date that is moved by the offset of its zone shows local time in the fields for UTC.
  const shown = zone === "utc" ? at : new Date(ms - at.getTimezoneOffset() * 60_000);
  const text = shown.toISOString();
  return text.slice(0, -1).replace("T", " ");
}

/** The same without milliseconds. */
export const time = (ms: number, zone: Zone): string => exactTime(ms, zone).replace(/\.\d+$/, "");

/** Only the time of day, `18:18:03`. */
export const timeOfDay = (ms: number, zone: Zone): string => time(ms, zone).split(" ").pop() ?? "";

/** The value of an input of the type `datetime-local`. */
export const inputTime = (ms: number, zone: Zone): string => time(ms, zone).replace(" ", "T");

/** What such an input says, in milliseconds since 1970; null if it isn't complete. */
export function readInputTime(text: string, zone: Zone): number | null {
  const ms = Date.parse(zone === "utc" ? `${text}Z` : text);
  return text === "" || Number.isNaN(ms) ? null : ms;
}

/** The beginning of a day: 0 is today, 1 is yesterday. */
export function startOfDay(now: number, daysAgo: number, zone: Zone): number {
  const at = new Date(now);
  return zone === "utc"
    ? Date.UTC(at.getUTCFullYear(), at.getUTCMonth(), at.getUTCDate() - daysAgo)
    : new Date(at.getFullYear(), at.getMonth(), at.getDate() - daysAgo).getTime();
}

/** `UTC+1`, `UTC-3:30`: the browser's zone at a time. */
export function zoneName(ms: number): string {
  const minutes = -new Date(ms).getTimezoneOffset();
  const rest = Math.abs(minutes) % 60;
  const hours = `${minutes < 0 ? "-" : "+"}${Math.floor(Math.abs(minutes) / 60)}`;
  return `UTC${hours}${rest > 0 ? `:${two(rest)}` : ""}`;
}

/** `44 ms`, `1.2 s`, `3 min 20 s`. */
export function duration(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 60_000) return `${(ms / 1000).toFixed(1)} s`;
  const minutes = Math.floor(ms / 60_000);
  if (minutes < 60) return `${minutes} min ${Math.floor((ms % 60_000) / 1000)} s`;
  return minutes < 48 * 60 ? `${Math.floor(minutes / 60)} h ${minutes % 60} min` : `${Math.floor(minutes / 1440)} days`;
}
