/** The server answers about so many names at once. */
export const BATCH_MAX = 100;

/**
 * Which names to ask about next: first those on the screen that are new or older than `ageMax`, then others that were never
 * asked about.
 */
export function batch(
  visible: readonly string[],
  all: readonly string[],
  askedAt: ReadonlyMap<string, number>,
  now: number,
  ageMax: number,
): string[] {
  const age = (name: string): number => now - (askedAt.get(name) ?? -Infinity);
  const names = new Set(visible.filter((name) => age(name) >= ageMax));
  for (const name of all) {
    if (names.size >= BATCH_MAX) break;
    if (!askedAt.has(name)) names.add(name);
  }
  return [...names].slice(0, BATCH_MAX);
}
