// The fields of the admin API responses that the console uses. See docs/reference/console-api.md.

export interface Mesh {
  at_ms: number;
  asked: string;
  can: CommandKind[];
  world: { name: string; regions: RegionLocation[]; zones: Zone[]; tenants: Tenant[] };
  regions: Region[];
  nodes: Node[];
  links: Link[];
  shards: Shard[];
  followers: Follower[];
}

export interface RegionLocation {
  name: string;
  lat: number;
  lon: number;
}

export interface Zone {
  name: string;
  regions: string[];
  transit: string;
  fence: string;
  max_rpo_s: number | null;
}

export interface Tenant {
  name: string;
  zone: string;
}

export interface Region {
  name: string;
  state: "up" | "degraded" | "draining" | "drained" | "lost" | "killed" | "empty";
  acting_for: string[];
  failed_over: boolean;
}

export interface Node {
  node: string;
  region: string;
  role: "core" | "edge";
  version: string | null;
  state: "starting" | "serving" | "draining" | "drained" | "ending" | "silent" | "killed" | "older";
  ready: boolean;
  reasons: string[];
  heard_ms: number | null;
  sessions: number | null;
  presence: { online: number; away: number; dnd: number } | null;
}

export interface Link {
  from: string;
  to: string;
  up: boolean;
  rtt_ms: number | null;
  relayed_via: string | null;
  cut: boolean;
}

export interface Shard {
  shard: string;
  zone: string;
  home: string;
  class: "region" | "multi-region";
  owner: string | null;
  stage: "serving" | "claiming" | "handing-over" | "unowned";
  epoch: number | null;
  committed: number | null;
  projected: number | null;
  forks: number;
  since_ms: number | null;
}

export interface Follower {
  shard: string;
  node: string;
  lacks: number;
  last_ts_ms: number | null;
}

export interface MeshEvent {
  id: number;
  at_ms: number;
  node: string;
  kind: string;
  region?: string;
  shard?: string;
  order?: number;
  waited_ms?: number;
  text: string;
}

export interface Quantiles {
  p50: number;
  p99: number;
}

export interface Sample {
  at_ms: number;
  sessions: number;
  commits: number;
  commit_ms: Quantiles | null;
  acks: number;
  ack_ms: Quantiles | null;
  deliveries: number;
  behind: number;
  refused: Record<string, number>;
  lag: number;
}

export interface Latency {
  from: string;
  home: string;
  ack_ms: Quantiles | null;
  deliver_ms: Quantiles | null;
}

export type CommandKind =
  | "drain"
  | "undrain"
  | "failover"
  | "failback"
  | "move"
  | "kill"
  | "restore"
  | "cut"
  | "heal";

/** An admin command that has no reason yet and has not been submitted. */
export interface Draft {
  kind: CommandKind;
  region?: string;
  node?: string;
  conversation?: string;
  to?: string;
}

export interface Command extends Draft {
  id: number;
  reason: string;
  accept_loss: boolean;
  who: string;
  state: "running" | "done" | "failed";
  steps: { at_ms: number; text: string }[];
  result: { message?: string } | null;
}

export interface Plan {
  moves: { shard: string; from: string | null; to: string | null }[];
  sessions: number;
  failover: {
    planned: boolean;
    shards: { shard: string; missing_frames_min: number; since_ms: number | null }[];
  } | null;
}
