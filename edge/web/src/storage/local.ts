// Small values that the page needs synchronously: preferences, drafts and the account name. Never
// tokens.

import { type Signal, signal } from "@preact/signals";

type Area = "localStorage" | "sessionStorage";

/** True once the browser has rejected a write. The page continues in memory and shows a warning. */
export const storageFailed = signal(false);

export function readStored<T>(key: string, area: Area = "localStorage"): T | undefined {
  try {
    return JSON.parse(window[area].getItem(key) ?? "null") ?? undefined;
  } catch {
    return undefined;
  }
}

/** Stores a value. `undefined` removes the key. */
export function writeStored(key: string, value: unknown, area: Area = "localStorage"): void {
  try {
    if (value === undefined) window[area].removeItem(key);
    else window[area].setItem(key, JSON.stringify(value));
  } catch {
    storageFailed.value = true;
  }
}

/** Returns a signal that survives reloads and is shared by all tabs. */
export function storedSignal<T>(key: string, initial: T): Signal<T> {
  const value = signal(readStored<T>(key) ?? initial);
  value.subscribe((next) => writeStored(key, next === initial ? undefined : next));
  addEventListener("storage", (event) => {
    if (event.key === key) value.value = readStored<T>(key) ?? initial;
  });
  return value;
}
