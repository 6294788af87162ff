// The dashboard view: a status headline, five key numbers, the map and recent events.

import { count, sum } from "../format.ts";
import { healthSummary, isServed } from "../mesh/health.ts";
import { history } from "../mesh/live.ts";
import type { Mesh } from "../mesh/types.ts";
import { Card, Mark, Scroller } from "../parts/basics.tsx";
import { Chart } from "../parts/chart.tsx";
import { digest, EventList, LastIncident } from "../parts/events.tsx";
import { CHARTS } from "../parts/figures.ts";
import { WorldMap } from "../parts/map.tsx";
import { LatencyMatrix } from "../parts/matrix.tsx";
import { RegionCard } from "../parts/region.tsx";

export function Overview({ mesh }: { mesh: Mesh }) {
  return (
    <>
      <Headline mesh={mesh} />
      <div class="stage">
        <Card title="Mesh" aside={<span class="soft">round trips between regions</span>}>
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

function Headline({ mesh }: { mesh: Mesh }) {
  const { tone, headline, detail } = healthSummary(mesh);
  const { nodes, shards, followers } = mesh;
  const recent = history.value.slice(-5);
  const numbers = {
    "Nodes ready": `${nodes.filter((it) => it.ready).length} / ${nodes.length}`,
    "Shards served": `${shards.filter(isServed).length} / ${shards.length}`,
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
      <dl>
        {Object.entries(numbers).map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
      </dl>
    </div>
  );
}
