// Writes ../dashboards/*.json. Run it with `npm run build --workspace deploy/grafana`.

import { writeFileSync } from "node:fs";
import { overview } from "./overview.js";
import { region } from "./region.js";
import { services } from "./services.js";
import { store } from "./store.js";
import { tenants } from "./tenants.js";

for (const [name, dashboard] of Object.entries({ overview, region, store, services, tenants })) {
  const json = JSON.stringify(dashboard.uid(`hearth-${name}`).build(), null, 2);
  writeFileSync(new URL(`../dashboards/${name}.json`, import.meta.url), `${json}\n`);
}
