// Small values that the page needs at once: preferences, drafts, the account's name. Never a token.

import { type Signal, signal } from "@preact/signals";

type Area = "localStorage" | "sessionStorage";

/** True once the browser has refused a write. The page goes on in memory, and says so. */
export const storageFailed = signal(false);

export function recall<T>(key: string, area: Area = "localStorage"): T | undefined {
  try {
    return JSON.parse(window[area].getItem(key) ?? "null") ?? undefined;
  } catch {
    return undefined;
  }
}

/** `undefined` removes the key. */
export function remember(key: string, value: unknown, area: Area = "localStorage"): void {
  try {
    if (value === undefined) window[area].removeItem(key);
    else window[area].setItem(key, JSON.stringify(value));
  } catch {
    storageFailed.value = true;
  }
}

/** A signal that survives a reload, and that all tabs share. */
export function stored<T>(key: string, initial: T): Signal<T> {
  const value = signal(recall<T>(key) ?? initial);
  value.subscribe((next) => remember(key, next === initial ? undefined : next));
  addEventListener("storage", (event) => {
    if (event.key === key) value.value = recall<T>(key) ?? initial;
  });
  return value;
}
