// Small values that the page needs synchronously: preferences, drafts and the account name. Never
// tokens.

import { type Signal, signal } from "@preact/signals";
import { isEmbedded } from "../embed/host.ts";

type Area = "localStorage" | "sessionStorage";

/** True once the browser has rejected a write. The page continues in memory and shows a warning. */
export const storageFailed = signal(false);

const memory = new Map<string, string>();

/** An embedded page neither reads nor writes the browser's storage. */
function storageOf(area: Area): Pick<Storage, "getItem" | "setItem" | "removeItem"> {
  if (!isEmbedded) return window[area];
  return {
    getItem: (key) => memory.get(key) ?? null,
    setItem: (key, value) => memory.set(key, value),
    removeItem: (key) => memory.delete(key),
  };
}

export function readStored<T>(key: string, area: Area = "localStorage"): T | undefined {
  try {
    return JSON.parse(storageOf(area).getItem(key) ?? "null") ?? undefined;
  } catch {
    return undefined;
  }
}

export function keysUnder(prefix: string): string[] {
  try {
    const all = isEmbedded ? [...memory.keys()] : Object.keys(localStorage);
    return all.filter((key) => key.startsWith(prefix));
  } catch {
    return [];
  }
}

/** Stores a value. `undefined` removes the key. */
export function writeStored(key: string, value: unknown, area: Area = "localStorage"): void {
  try {
    if (value === undefined) storageOf(area).removeItem(key);
    else storageOf(area).setItem(key, JSON.stringify(value));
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
