// The quorum of each zone, the impact on tenants, and the health of the store and the services.

import { count, NONE, plural } from "../format.ts";
import { coreRegions, worstFirst } from "../mesh/health.ts";
import type { Mesh } from "../mesh/types.ts";
import { Badge, Card, Table, useFilter } from "../parts/basics.tsx";

export function Health({ mesh }: { mesh: Mesh }) {
  const [searchBox, matches] = useFilter("Filter tenants");
  return (
    <>
      <Card title="Quorums">
        <Table
          rows={mesh.zones}
          columns={{
            Zone: (it) => it.name,
            Quorum: (it) => <Badge state={it.quorum} />,
            "Store replicas": (it) => `${it.replicas_up} up, ${it.replicas_needed} needed`,
            "Regions with cores": (it) =>
              `${it.regions_active.length} active, ${it.regions_needed} needed`,
            Details: (it) => it.detail,
          }}
        />
      </Card>
      <Card title="Impact by tenant" aside={searchBox}>
        <Table
          rows={worstFirst(mesh.tenants).filter((it) => matches(it.name, it.zone, it.state))}
          columns={{
            Tenant: (it) => it.name,
            State: (it) => <Badge state={it.state} />,
            Impact: (it) =>
              it.impact.length > 0 ? it.impact.map((line) => <p key={line}>{line}.</p>) : NONE,
            Zone: (it) => it.zone,
            "Default durability": (it) => it.durability,
          }}
        />
      </Card>
      <div class="grid halves">
        <Card title="Store">
          <Table
            rows={mesh.store}
            columns={{
              Region: (it) => it.region,
              State: (it) => <Badge state={it.state} />,
              Replicas: (it) => `${it.up} / ${it.total}`,
              "Free disk": (it) =>
                it.free_bytes === null ? NONE : `${count(it.free_bytes / 2 ** 30)} GiB`,
              Problem: (it) => <p>{it.problem ?? NONE}</p>,
            }}
          />
        </Card>
        <Services mesh={mesh} />
      </div>
    </>
  );
}

function Services({ mesh }: { mesh: Mesh }) {
  const cell = (region: string) => (name: string) => {
    const service = mesh.services.find((it) => it.name === name && it.region === region);
    return (
      service && (
        <span title={`on ${plural(service.nodes, "node")}`}>
          <Badge state={service.state} />{" "}
          {service.lag_frames ? <span class="soft">lag {count(service.lag_frames)}</span> : null}
        </span>
      )
    );
  };
  const regions = Object.fromEntries(coreRegions(mesh).map((name) => [name, cell(name)]));
  return (
    <Card title="Services" aside={<span class="soft">lag in log frames</span>}>
      <Table
        rows={[...new Set(mesh.services.map(({ name }) => name))]}
        columns={{ Service: (name) => name, ...regions }}
      />
    </Card>
  );
}
