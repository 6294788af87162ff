// The admin secret and the command being prepared. The secret is kept only in this module's memory.

import { signal } from "@preact/signals";
import { API } from "../mesh/live.ts";
import type { Draft, Order, Plan } from "../mesh/types.ts";

const IDLE_MS = 15 * 60_000;
const TIMEOUT_MS = 30_000;

export const secret = signal("");
export const draft = signal<Draft | undefined>(undefined);
let usedAtMs = 0;

// Compare wall-clock times, because timers are suspended while a laptop sleeps.
setInterval(() => Date.now() - usedAtMs > IDLE_MS && lock(), 1_000);

export function unlock(typed: string): void {
  usedAtMs = Date.now();
  secret.value = typed;
}

export function lock(): void {
  secret.value = "";
}

/** Opens the dialog for a command, or closes it if none is given. */
export function propose(order?: Draft): void {
  draft.value = order;
}

export async function dryRun(order: Draft): Promise<Plan> {
  return (await post({ ...order, dry_run: true })).plan;
}

export async function give(order: Draft, reason: string, accept_loss: boolean): Promise<Order> {
  return (await post({ ...order, reason, accept_loss })).order;
}

async function post(body: object) {
  usedAtMs = Date.now();
  const answer = await fetch(`${API}/orders`, {
    method: "POST",
    headers: { authorization: `Bearer ${secret.value}`, "content-type": "application/json" },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch(() => {
    throw new Error("The node did not answer. Look under Orders before you try again.");
  });
  if (answer.status === 401) {
    lock();
    throw new Error("That is not the secret of this console.");
  }
  const said = await answer.json();
  if (!answer.ok) throw new Error(said.message);
  return said;
}

/** Prevents the default submission of a form and returns its trimmed values. */
export function fields(event: Event & { currentTarget: HTMLFormElement }): Record<string, string> {
  event.preventDefault();
  const entries = [...new FormData(event.currentTarget)];
  return Object.fromEntries(entries.map(([name, value]) => [name, String(value).trim()]));
}
