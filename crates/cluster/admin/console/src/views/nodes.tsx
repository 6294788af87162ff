// Tables of all nodes and links.

import { count, duration, formatTime, NONE, percent } from "../format.ts";
import { linkPairs, linkState, nodeState } from "../mesh/health.ts";
import type { Mesh } from "../mesh/types.ts";
import { CommandButtons, forLink, forNode } from "../orders/offers.tsx";
import { Badge, Card, Table } from "../parts/basics.tsx";

export function Nodes({ mesh }: { mesh: Mesh }) {
  return (
    <>
      <Card title="Nodes">
        <Table
          rows={mesh.nodes}
          columns={{
            Node: (it) => it.node,
            State: (it) => (
              <Badge
                state={nodeState(
                  it,
                  mesh.regions.find(({ name }) => name === it.region),
                )}
              />
            ),
            Version: (it) => it.version ?? NONE,
            "Last seen": (it) => formatTime(it.heard_ms),
            Shards: (it) => mesh.shards.filter(({ owner }) => owner === it.node).length || NONE,
            Sessions: (it) => count(it.sessions),
            "Online / away / busy": ({ presence: it }) =>
              it ? [it.online, it.away, it.dnd].map(count).join(" / ") : NONE,
            Warnings: (it) => it.reasons.map((reason) => <p key={reason}>{reason}</p>),
            Commands: (it) => <CommandButtons mesh={mesh} drafts={forNode(mesh, it)} />,
          }}
        />
      </Card>
      <Card title="Links">
        <Table
          rows={linkPairs(mesh)}
          empty="No links, because the mesh has only one region."
          columns={{
            Between: (it) => `${it.from} and ${it.to}`,
            State: (it) => <Badge state={linkState(it)} />,
            "Round trip": (it) => duration(it.rtt_ms),
            Loss: (it) => percent(it.loss),
            Window: ({ window_bytes: it }) => (it ? `${count(Math.round(it / 1024))} KiB` : NONE),
            "Relayed via": (it) => it.relayed_via ?? NONE,
            Commands: (it) => <CommandButtons mesh={mesh} drafts={forLink(it)} />,
          }}
        />
      </Card>
    </>
  );
}
