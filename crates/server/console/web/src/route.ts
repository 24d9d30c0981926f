// Where the user is: the part of the address after `#`, such as `#/topics/orders/messages?from=oldest`.

import { signal } from "@preact/signals";

export interface Route {
  /** The decoded parts between the slashes. */
  path: string[];
  query: URLSearchParams;
}

export function readRoute(hash: string): Route {
  const [path = "", query = ""] = split(hash.replace(/^#\/?/, ""), "?");
  return { path: path.split("/").filter((part) => part !== "").map(decode), query: new URLSearchParams(query) };
}

function split(text: string, at: string): [string, string] {
  const index = text.indexOf(at);
  return index < 0 ? [text, ""] : [text.slice(0, index), text.slice(index + 1)];
}

function decode(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

export const route = signal(readRoute(location.hash));
addEventListener("hashchange", () => {
  route.value = readRoute(location.hash);
});

/** Changes the query of this page. The browser's back button leaves the page, and doesn't walk through all queries. */
export function setQuery(query: string): void {
  const [path] = split(location.hash || "#/", "?");
  history.replaceState(null, "", path + query);
  route.value = readRoute(location.hash);
}

export function go(hash: string): void {
  location.hash = hash;
}
