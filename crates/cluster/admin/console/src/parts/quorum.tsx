// A statement about the quorum of a zone, on top of a view or in a dry run.

import { toneOf } from "../mesh/health.ts";
import type { Quorum } from "../mesh/types.ts";
import { Mark } from "./basics.tsx";

export function QuorumNotice({ zone }: { zone: Quorum }) {
  const tone = toneOf(zone.quorum);
  return (
    <p class={`quorum ${tone}`}>
      <Mark tone={tone} />
      <span>
        <b>{zone.summary}.</b> {zone.detail}
      </span>
    </p>
  );
}

export function QuorumWarnings({ zones }: { zones: Quorum[] }) {
  const unhealthy = zones.filter(({ quorum }) => quorum !== "healthy");
  if (unhealthy.length === 0) return null;
  return (
    <section class="warnings" aria-label="Quorum warnings">
      {unhealthy.map((zone) => (
        <QuorumNotice key={zone.name} zone={zone} />
      ))}
    </section>
  );
}
