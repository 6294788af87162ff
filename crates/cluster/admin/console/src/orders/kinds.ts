// The label and description of each kind of admin command.

import type { Command, CommandKind } from "../mesh/types.ts";

export const KINDS: Record<CommandKind, { verb: string; effect: string; isDestructive?: true }> = {
  drain: {
    verb: "Drain",
    effect:
      "Moves its shards and sessions away and rejects new work. Shards that no other core may serve stay.",
  },
  undrain: {
    verb: "Undrain",
    effect: "Accepts shards and sessions again. In hearth up this restarts the region's nodes.",
  },
  failover: {
    verb: "Fail over",
    effect: "Other regions serve its single-region shards until it is failed back.",
    isDestructive: true,
  },
  failback: { verb: "Fail back", effect: "It catches up, and then serves its own shards again." },
  move: {
    verb: "Move",
    effect: "Moves the conversation to another home region. Its messages wait during the move.",
  },
  kill: {
    verb: "Kill",
    effect: "Stops it immediately, even during a write, to simulate a crash.",
    isDestructive: true,
  },
  restore: { verb: "Restore", effect: "Restarts it with its existing data." },
  cut: {
    verb: "Cut",
    effect: "Drops direct traffic between the two regions.",
    isDestructive: true,
  },
  heal: { verb: "Heal", effect: "Restores direct traffic between the two regions." },
};

/** Returns a title such as "Cut eu-west to us-east". */
export function title({
  kind,
  region,
  node,
  conversation,
  to,
  scope,
}: Partial<Command> & { kind: string }): string {
  const verb =
    KINDS[kind as CommandKind]?.verb ??
    kind.charAt(0).toUpperCase() + kind.slice(1).replace("-", " ");
  return [verb, region ?? node ?? conversation ?? scope, to && `to ${to}`]
    .filter(Boolean)
    .join(" ");
}
