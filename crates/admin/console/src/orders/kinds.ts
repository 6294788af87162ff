// The words for each kind of order.

import type { Draft, OrderKind } from "../mesh/types.ts";

export const KINDS: Record<OrderKind, { verb: string; effect: string; isHarsh?: true }> = {
  drain: { verb: "Drain", effect: "Hands shards and sessions to others, and takes nothing new." },
  undrain: {
    verb: "Undrain",
    effect: "Takes shards and sessions again. In hearth up this restarts the region's nodes.",
  },
  failover: {
    verb: "Fail over",
    effect: "Other regions serve its single-region shards until it is failed back.",
    isHarsh: true,
  },
  failback: { verb: "Fail back", effect: "It catches up, and then serves its own shards again." },
  move: {
    verb: "Move",
    effect: "The conversation gets another home. Its messages wait meanwhile.",
  },
  kill: { verb: "Kill", effect: "Stops it at once and mid-write, as a crash does.", isHarsh: true },
  restore: { verb: "Restore", effect: "Starts it again on the data that it has." },
  cut: { verb: "Cut", effect: "Nothing passes directly between the two regions.", isHarsh: true },
  heal: { verb: "Heal", effect: "The two regions reach each other directly again." },
};

/** Such as "Cut eu-west to us-east". */
export function title({ kind, region, node, conversation, to }: Draft): string {
  return `${KINDS[kind].verb} ${region ?? node ?? conversation}${to ? ` to ${to}` : ""}`;
}
