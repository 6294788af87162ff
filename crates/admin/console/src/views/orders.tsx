// The history of admin commands submitted through this console, and the form for moving a
// conversation, which has no button elsewhere.

import { clock } from "../format.ts";
import { orders } from "../mesh/live.ts";
import type { Mesh } from "../mesh/types.ts";
import { title } from "../orders/kinds.ts";
import { fields, propose } from "../orders/session.ts";
import { Badge, Card, Table } from "../parts/basics.tsx";

export function Orders({ mesh }: { mesh: Mesh }) {
  const empty = mesh.can.length
    ? "No orders yet. Regions have their buttons in Overview; nodes and links in Nodes."
    : "Orders are disabled on this node because [admin] token_file is not set.";
  return (
    <>
      <Card title="Orders" aside={<span class="soft">taken by {mesh.asked}</span>}>
        <Table
          rows={orders.value}
          empty={empty}
          columns={{
            Order: (it) => title(it) + (it.accept_loss ? ", accepting loss" : ""),
            State: (it) => <Badge state={it.state} />,
            Given: (it) => clock(it.steps[0]?.at_ms),
            Ended: (it) => clock(it.steps[1]?.at_ms),
            From: (it) => it.who,
            Reason: (it) => <p>{it.reason}</p>,
            Error: (it) => <p>{it.result?.message}</p>,
          }}
        />
      </Card>
      {mesh.can.includes("move") && <Move mesh={mesh} />}
    </>
  );
}

function Move({ mesh }: { mesh: Mesh }) {
  return (
    <Card title="Move a conversation">
      <form class="inline" onSubmit={(event) => propose({ kind: "move", ...fields(event) })}>
        <label>
          Conversation <input name="conversation" placeholder="cnv_…" size={44} required />
        </label>
        <label>
          New home{" "}
          <select name="to">
            {mesh.regions.map(({ name }) => (
              <option key={name}>{name}</option>
            ))}
          </select>
        </label>
        <button type="submit">Dry run</button>
      </form>
    </Card>
  );
}
