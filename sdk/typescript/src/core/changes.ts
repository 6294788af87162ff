/**
 * Buffers the changes of one conversation that have arrived but cannot be delivered yet, ordered by
 * `ver`. No I/O.
 */

import type { Change } from "../events.ts";

export const BUFFERED_MAX = 2_048;

/**
 * When the buffer is full, the newest change and all later ones are dropped, so that no new gap
 * opens.
 */
export class ChangeBuffer {
  #changes: Change[] = [];
  #droppedFromVer = Infinity;

  get first(): Change | undefined {
    return this.#changes[0];
  }

  get overflowed(): boolean {
    return this.#droppedFromVer < Infinity;
  }

  add(change: Change): void {
    const { ver } = change.payload;
    if (ver >= this.#droppedFromVer) return;
    const before = this.#changes.findLastIndex((buffered) => buffered.payload.ver <= ver);
    if (this.#changes[before]?.payload.ver === ver) return;
    this.#changes.splice(before + 1, 0, change);
    const [dropped] = this.#changes.splice(BUFFERED_MAX);
    if (dropped) this.#droppedFromVer = dropped.payload.ver;
  }

  shift(): void {
    this.#changes.shift();
  }

  /** Drops the messages before `firstSeq`, with their edits and reactions. */
  dropBefore(firstSeq: number): void {
    this.#changes = this.#changes.filter(
      ({ type, payload }) => type === "updated" || payload.seq >= firstSeq,
    );
  }

  clear(): void {
    this.#changes = [];
    this.#droppedFromVer = Infinity;
  }
}
