// All charts, the latency matrix and the counts of rejected requests.

import { count } from "../format.ts";
import { history, loadTraffic, windowS } from "../mesh/live.ts";
import type { Mesh } from "../mesh/types.ts";
import { Card, Choice, Table } from "../parts/basics.tsx";
import { Chart } from "../parts/chart.tsx";
import { CHARTS } from "../parts/figures.ts";
import { LatencyMatrix } from "../parts/matrix.tsx";

const WINDOWS = { "1 min": 60, "5 min": 300, "15 min": 900 };

function chooseWindow(seconds: number): void {
  windowS.value = seconds;
  void loadTraffic();
}

export function Traffic({ mesh }: { mesh: Mesh }) {
  return (
    <>
      <Choice label="Window" options={WINDOWS} value={windowS.value} onChange={chooseWindow} />
      <div class="grid tall">
        {Object.values(CHARTS).map((spec) => (
          <Chart key={spec.title} spec={spec} />
        ))}
        <Rejections />
        <LatencyMatrix mesh={mesh} />
      </div>
    </>
  );
}

function Rejections() {
  const totals = new Map<string, number>();
  for (const [code, n] of history.value.flatMap(({ refused }) => Object.entries(refused))) {
    totals.set(code, (totals.get(code) ?? 0) + n);
  }
  return (
    <Card title="Rejections by code">
      <Table
        rows={[...totals].sort(([, a], [, b]) => b - a)}
        empty="No requests were rejected in this window."
        columns={{ Code: ([code]) => code, Requests: ([, n]) => count(n) }}
      />
    </Card>
  );
}
