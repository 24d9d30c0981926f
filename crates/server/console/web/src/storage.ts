// What the browser remembers between visits.

export const THEME = "klamm-theme";

export function store(name: string, text: string): void {
  try {
    localStorage.setItem(name, text);
  } catch {
    // Without storage it lasts as long as the page.
  }
}

export function readStored(name: string): string | null {
  try {
    return localStorage.getItem(name);
  } catch {
    return null;
  }
}
