// Latency over the last minute, from the edges of each region to each home region.

import { useState } from "preact/hooks";
import { duration, NONE } from "../format.ts";
import { coreRegions } from "../mesh/health.ts";
import { latency } from "../mesh/live.ts";
import type { Mesh, Quantiles } from "../mesh/types.ts";
import { Card, Choice, Scroller } from "./basics.tsx";

const MEASURES = { Ack: "ack_ms", Delivery: "deliver_ms" } as const;
/** A median at or above this value gets the darkest cell colour. */
const DARKEST_MS = 1_000;

export function LatencyMatrix({ mesh }: { mesh: Mesh }) {
  const [measure, setMeasure] = useState<"ack_ms" | "deliver_ms">("ack_ms");
  const regions = mesh.regions.map(({ name }) => name);
  const homes = coreRegions(mesh);
  const latencyOf = (from: string, home: string) =>
    latency.value.find((it) => it.from === from && it.home === home)?.[measure];
  return (
    <Card
      title="Latency, last minute"
      aside={<Choice label="Measure" options={MEASURES} value={measure} onChange={setMeasure} />}
    >
      <Scroller>
        <table class="matrix">
          <thead>
            <tr>
              <th scope="col">edge \ home</th>
              {homes.map((home) => (
                <th key={home} scope="col">
                  {home}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {regions.map((from) => (
              <tr key={from}>
                <th scope="row">{from}</th>
                {homes.map((home) => (
                  <Cell key={home} measured={latencyOf(from, home)} />
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </Scroller>
    </Card>
  );
}

function Cell({ measured }: { measured?: Quantiles | null }) {
  if (!measured) return <td class="soft">{NONE}</td>;
  const heat = 6 + 30 * Math.min(measured.p50 / DARKEST_MS, 1);
  return (
    <td style={{ "--heat": `${heat}%` }}>
      <b>{duration(measured.p50)}</b>
      <small>p99 {duration(measured.p99)}</small>
    </td>
  );
}
