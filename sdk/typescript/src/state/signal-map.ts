/** A map with a signal for each key, so that a change notifies only those whom it concerns. */

import { batch, type Signal, signal } from "@preact/signals-core";

export class SignalMap<Value> {
  readonly #signals = new Map<string, Signal<Value | undefined>>();
  readonly #values = new Map<string, Value>();
  readonly #version = signal(0);

  at(key: string): Signal<Value | undefined> {
    const found = this.#signals.get(key) ?? signal(this.#values.get(key));
    this.#signals.set(key, found);
    return found;
  }

  /** Unlike `at`, it neither subscribes nor allocates. */
  peek(key: string): Value | undefined {
    return this.#values.get(key);
  }

  /** Subscribes to every change. */
  values(): Value[] {
    void this.#version.value;
    return [...this.#values.values()];
  }

  /** `undefined` removes the key. An equal value changes nothing. */
  set(key: string, value: Value | undefined): void {
    if (isEqual(value, this.#values.get(key))) return;
    if (value === undefined) this.#values.delete(key);
    else this.#values.set(key, value);
    batch(() => {
      const existing = this.#signals.get(key);
      if (existing) existing.value = value;
      this.#version.value = this.#version.peek() + 1;
    });
  }

  clear(): void {
    for (const key of [...this.#values.keys()]) this.set(key, undefined);
  }
}

/** Compares JSON values. A missing field equals one that is `undefined`. */
export function isEqual(a: unknown, b: unknown): boolean {
  if (a === b) return true;
  if (typeof a !== "object" || typeof b !== "object" || !a || !b) return false;
  return Object.keys({ ...a, ...b }).every((key) =>
    isEqual(Reflect.get(a, key), Reflect.get(b, key)),
  );
}

/** Returns a function that returns its previous result while `compute` has an equal one. */
export function stable<Value>(compute: () => Value): () => Value {
  let last: Value;
  return () => {
    const next = compute();
    if (!isEqual(last, next)) last = next;
    return last;
  };
}
