// Displays the result of a dry run.

import { formatTime, plural } from "../format.ts";
import type { Draft, Plan } from "../mesh/types.ts";
import { Table } from "../parts/basics.tsx";

export function DryRun({ draft, plan }: { draft: Draft; plan: Plan }) {
  return (
    <section class="plan" aria-label="Dry run">
      <h3>
        Dry run <span class="soft">nothing has changed yet</span>
      </h3>
      <ul>
        {findings(draft, plan).map((line) => (
          <li key={line}>{line}</li>
        ))}
      </ul>
      {plan.failover?.planned === false && (
        <>
          <p>
            <b>This data would be missing until {draft.region} returns:</b>
          </p>
          <Table
            rows={plan.failover.shards}
            columns={{
              Shard: (it) => it.shard,
              "At least": (it) => plural(it.missing_frames_min, "frame"),
              "At most": (it) =>
                it.since_ms ? `all since ${formatTime(it.since_ms)}` : "everything",
            }}
          />
        </>
      )}
    </section>
  );
}

function findings({ kind }: Draft, { moves, sessions, failover }: Plan): string[] {
  if (kind === "move") {
    return moves.map(({ shard, to }) => `It would go to ${shard}, served by ${to ?? "no core"}.`);
  }
  const lines = [...new Set(moves.map(({ to }) => to))].sort().map((owner) => {
    const shards = plural(moves.filter(({ to }) => to === owner).length, "shard");
    if (owner) return `${shards} would go to ${owner}.`;
    return `${shards} would ${kind === "drain" ? "stay" : "not be served"}: no other core may take over. Single-region shards leave their region only by a failover.`;
  });
  if (lines.length === 0) lines.push("No shard would change its owner.");
  if (sessions > 0) lines.push(`${plural(sessions, "session")} would have to reconnect.`);
  if (failover?.planned) lines.push("The region is up, so no data would be lost.");
  return lines;
}
