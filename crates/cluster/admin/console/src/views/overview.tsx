// The dashboard view: a status headline, key numbers, the map and recent events.

import { count, sum } from "../format.ts";
import { healthSummary, isServed, zoneWithoutQuorum } from "../mesh/health.ts";
import { drill, history } from "../mesh/live.ts";
import type { Mesh } from "../mesh/types.ts";
import { Card, Facts, Mark, Scroller } from "../parts/basics.tsx";
import { Chart } from "../parts/chart.tsx";
import { digest, EventList, LastIncident } from "../parts/events.tsx";
import { CHARTS } from "../parts/figures.ts";
import { WorldMap } from "../parts/map.tsx";
import { LatencyMatrix } from "../parts/matrix.tsx";
import { QuorumWarnings } from "../parts/quorum.tsx";
import { RegionCard } from "../parts/region.tsx";

export function Overview({ mesh }: { mesh: Mesh }) {
  return (
    <>
      <Headline mesh={mesh} />
      <QuorumWarnings zones={mesh.zones.filter((zone) => zone !== zoneWithoutQuorum(mesh))} />
      <div class="stage">
        <Card title="Mesh" aside={<MapLegend mesh={mesh} />}>
          <WorldMap mesh={mesh} />
        </Card>
        <Card title="Latest events" aside={<a href="#/timeline">All events</a>}>
          <LastIncident />
          <Scroller>
            <EventList shown={digest.value.slice(0, 20)} />
          </Scroller>
        </Card>
      </div>
      <div class="grid">
        {mesh.regions.map((region) => (
          <RegionCard key={region.name} mesh={mesh} region={region} />
        ))}
      </div>
      <div class="grid">
        <Chart spec={CHARTS.messages} />
        <Chart spec={CHARTS.ack} />
        <LatencyMatrix mesh={mesh} />
      </div>
    </>
  );
}

function MapLegend({ mesh }: { mesh: Mesh }) {
  const label =
    drill.value?.ended_ms === null ? "Demo traffic is running" : "Generate demo traffic…";
  return (
    <span class="row">
      <span class="soft wide-only">round trips between regions</span>
      {mesh.demo_traffic && (
        <button type="button" onClick={() => location.assign("#/drill")}>
          {label}
        </button>
      )}
    </span>
  );
}

function Headline({ mesh }: { mesh: Mesh }) {
  const { tone, headline, detail } = healthSummary(mesh);
  const { nodes, shards, followers, tenants } = mesh;
  const recent = history.value.slice(-5);
  const numbers = {
    "Nodes ready": `${nodes.filter((it) => it.ready).length} / ${nodes.length}`,
    "Shards served": `${shards.filter(isServed).length} / ${shards.length}`,
    "Tenants available": (
      <a href="#/health">
        {tenants.filter((it) => it.state === "available").length} / {tenants.length}
      </a>
    ),
    Sessions: count(sum(nodes.map((it) => it.sessions))),
    "Messages / s": count(sum(recent.map((it) => it.acks / recent.length))),
    "Lag, frames": count(Math.max(0, ...followers.map((it) => it.lacks))),
  };
  return (
    <div class="headline">
      <div class={`verdict ${tone}`} role="status">
        <span class="lamp">
          <Mark tone={tone} />
        </span>
        <p>
          <strong>{headline}</strong> <span class="soft">{detail}</span>
        </p>
      </div>
      <Facts values={numbers} />
    </div>
  );
}
