// The events of all nodes, newest first.

import { Card, useFilter } from "../parts/basics.tsx";
import { digest, EventList, LastIncident } from "../parts/events.tsx";

export function Timeline() {
  const [searchBox, matches] = useFilter("Filter events");
  const shown = digest.value.filter(({ all }) =>
    all.some((it) => matches(it.kind, it.region, it.text)),
  );
  return (
    <Card title="Events" aside={searchBox}>
      <LastIncident />
      <EventList shown={shown} />
    </Card>
  );
}
