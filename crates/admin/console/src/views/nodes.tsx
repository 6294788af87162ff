// Tables of all nodes and links.

import { clock, count, duration, NONE } from "../format.ts";
import { linkState, nodeState, pairs } from "../mesh/health.ts";
import type { Mesh } from "../mesh/types.ts";
import { forLink, forNode, Offers } from "../orders/offers.tsx";
import { Badge, Card, Table } from "../parts/basics.tsx";

export function Nodes({ mesh }: { mesh: Mesh }) {
  return (
    <>
      <Card title="Nodes">
        <Table
          rows={mesh.nodes}
          columns={{
            Node: (it) => it.node,
            State: (it) => <Badge state={nodeState(it)} />,
            Version: (it) => it.version ?? NONE,
            "Last heard": (it) => clock(it.heard_ms),
            Shards: (it) => mesh.shards.filter(({ owner }) => owner === it.node).length || NONE,
            Sessions: (it) => count(it.sessions),
            "Online / away / busy": ({ presence: it }) =>
              it ? [it.online, it.away, it.dnd].map(count).join(" / ") : NONE,
            Remarks: (it) => it.reasons.map((reason) => <p key={reason}>{reason}</p>),
            Orders: (it) => <Offers mesh={mesh} drafts={forNode(mesh, it)} />,
          }}
        />
      </Card>
      <Card title="Links">
        <Table
          rows={pairs(mesh)}
          empty="One region has no links to others."
          columns={{
            Between: (it) => `${it.from} and ${it.to}`,
            State: (it) => <Badge state={linkState(it)} />,
            "Round trip": (it) => duration(it.rtt_ms),
            "Relayed via": (it) => it.relayed_via ?? NONE,
            Orders: (it) => <Offers mesh={mesh} drafts={forLink(it)} />,
          }}
        />
      </Card>
    </>
  );
}
