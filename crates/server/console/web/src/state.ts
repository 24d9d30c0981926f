// What all pages share: the session, the time zone, the colours, and short notices.

import { computed, effect, signal } from "@preact/signals";
import { readStored, store, THEME } from "./storage";
import type { Session } from "./types";
import { exactTime, time, type Zone } from "./time";

export const session = signal<Session | null>(null);
export const mayChange = computed(() => session.value?.changes === true);

/** A choice that the browser remembers. */
function remembered<T extends string>(name: string, values: readonly [T, ...T[]]): { value: T } {
  const kept = readStored(name);
  const choice = signal<T>(values.find((value) => value === kept) ?? values[0]);
  effect(() => store(name, choice.value));
  return choice;
}

export const zone = remembered<Zone>("klamm-zone", ["local", "utc"]);

export type Theme = "system" | "light" | "dark";
export const theme = remembered<Theme>(THEME, ["system", "light", "dark"]);
effect(() => {
  document.documentElement.dataset.theme = theme.value;
});

export const showTime = (ms: number | null | undefined): string =>
  ms === null || ms === undefined || ms < 0 ? "–" : time(ms, zone.value);
export const showExactTime = (ms: number | null | undefined): string =>
  ms === null || ms === undefined || ms < 0 ? "–" : exactTime(ms, zone.value);

export interface Notice {
  id: number;
  text: string;
  isError: boolean;
}
export const notices = signal<Notice[]>([]);
const NOTICE_MS = 6000;
let lastNotice = 0;

/** Tells what has happened. Errors stay until they are closed. */
export function tell(text: string, isError = false): void {
  const id = ++lastNotice;
  notices.value = [...notices.value.slice(-3), { id, text, isError }];
  if (!isError) setTimeout(() => closeNotice(id), NOTICE_MS);
}

export function closeNotice(id: number): void {
  notices.value = notices.value.filter((notice) => notice.id !== id);
}
