// All charts, the latency matrix and the counts of rejected requests.

import { count } from "../format.ts";
import { history, loadTraffic, windowS } from "../mesh/live.ts";
import type { Mesh } from "../mesh/types.ts";
import { Card, Choice, Table } from "../parts/basics.tsx";
import { Chart } from "../parts/chart.tsx";
import { FIGURES } from "../parts/figures.ts";
import { LatencyMatrix } from "../parts/matrix.tsx";

const WINDOWS = { "1 min": 60, "5 min": 300, "15 min": 900 };

function chooseWindow(seconds: number): void {
  windowS.value = seconds;
  void loadTraffic();
}

export function Traffic({ mesh }: { mesh: Mesh }) {
  return (
    <>
      <Choice label="Window" options={WINDOWS} value={windowS.value} choose={chooseWindow} />
      <div class="grid tall">
        {Object.values(FIGURES).map((figure) => (
          <Chart key={figure.title} figure={figure} />
        ))}
        <Refusals />
        <LatencyMatrix mesh={mesh} />
      </div>
    </>
  );
}

function Refusals() {
  const totals = new Map<string, number>();
  for (const [code, n] of history.value.flatMap(({ refused }) => Object.entries(refused))) {
    totals.set(code, (totals.get(code) ?? 0) + n);
  }
  return (
    <Card title="Refusals by code">
      <Table
        rows={[...totals].sort(([, a], [, b]) => b - a)}
        empty="Nothing was refused in this time."
        columns={{ Code: ([code]) => code, Requests: ([, n]) => count(n) }}
      />
    </Card>
  );
}
