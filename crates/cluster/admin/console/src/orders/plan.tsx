// Displays the result of a dry run.

import { formatTime, plural } from "../format.ts";
import { worstFirst } from "../mesh/health.ts";
import { mesh } from "../mesh/live.ts";
import type { Draft, Plan } from "../mesh/types.ts";
import { Badge, Table } from "../parts/basics.tsx";
import { QuorumNotice } from "../parts/quorum.tsx";

const TENANTS_SHOWN = 5;

export function DryRun({ draft, plan }: { draft: Draft; plan: Plan }) {
  // The plan also lists zones that were already lost, which matter only if they contain the target.
  const region = draft.region ?? draft.node?.split("/")[0] ?? draft.to ?? "";
  const own = mesh.value?.world.zones.filter(({ regions }) => regions.includes(region));
  const zones = plan.zones.filter(
    (it) => it.quorum !== "lost" || own?.some(({ name }) => name === it.name),
  );
  const tenants = worstFirst(plan.tenants);
  return (
    <section class="plan" aria-label="Dry run">
      <h3>
        Dry run <span class="soft">nothing has changed yet</span>
      </h3>
      {zones.length > 0 && <p>After this command:</p>}
      {zones.map((zone) => (
        <QuorumNotice key={zone.name} zone={zone} />
      ))}
      <ul>
        {findings(draft, plan).map((line) => (
          <li key={line}>{line}</li>
        ))}
      </ul>
      {tenants.slice(0, TENANTS_SHOWN).map(({ name, state, impact }) => (
        <p key={name}>
          Tenant <b>{name}</b> would be <Badge state={state} />{" "}
          <span class="soft">{impact.map((line) => `${line}. `)}</span>
        </p>
      ))}
      {tenants.length > TENANTS_SHOWN && (
        <p>{plural(tenants.length - TENANTS_SHOWN, "more tenant")} would be affected.</p>
      )}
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
  const reason = moves.some(({ shard, to }) => !to && shard.includes("multi-region"))
    ? "A takeover needs a quorum."
    : "Single-region shards leave their region only by a failover.";
  const lines = [...new Set(moves.map(({ to }) => to))].sort().map((owner) => {
    const shards = plural(moves.filter(({ to }) => to === owner).length, "shard");
    if (owner) return `${shards} would go to ${owner}.`;
    return `${shards} would not be served: no other core may take over. ${reason}`;
  });
  if (lines.length === 0) lines.push("No shard would change its owner.");
  if (sessions > 0) lines.push(`${plural(sessions, "session")} would have to reconnect.`);
  if (failover?.planned) lines.push("The region is up, so no data would be lost.");
  return lines;
}
