// The chart definitions.

import { count, duration, sum } from "../format.ts";
import type { ChartSpec } from "./chart.tsx";

export const CHARTS = {
  messages: {
    title: "Messages per second",
    format: count,
    series: { acknowledged: (it) => it.acks, "at edges": (it) => it.deliveries },
  },
  ack: {
    title: "Time to acknowledge",
    format: duration,
    series: { p50: (it) => it.ack_ms?.p50, p99: (it) => it.ack_ms?.p99 },
  },
  sessions: {
    title: "Sessions",
    format: count,
    series: { open: (it) => it.sessions, "fell behind": (it) => it.behind },
  },
  commits: { title: "Commits per second", format: count, series: { frames: (it) => it.commits } },
  commit: {
    title: "Time to commit",
    format: duration,
    series: { p50: (it) => it.commit_ms?.p50, p99: (it) => it.commit_ms?.p99 },
  },
  lag: { title: "Slowest follower", format: count, series: { "frames behind": (it) => it.lag } },
  rejected: {
    title: "Rejections per second",
    format: count,
    series: { rejected: (it) => sum(Object.values(it.refused)) },
  },
} satisfies Record<string, ChartSpec>;
