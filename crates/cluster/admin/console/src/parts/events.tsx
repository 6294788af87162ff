// The event timeline, and the phases of the most recent region outage.

import { computed } from "@preact/signals";
import { useState } from "preact/hooks";
import { duration, formatTime } from "../format.ts";
import {
  type EventGroup,
  groupEvents,
  type Incident,
  lastIncident,
  summary,
} from "../mesh/digest.ts";
import { toneOf } from "../mesh/health.ts";
import { events } from "../mesh/live.ts";
import { Mark } from "./basics.tsx";

export const digest = computed(() => groupEvents(events.value));
const incident = computed(() => lastIncident(digest.value));

export function EventList({ shown }: { shown: EventGroup[] }) {
  if (shown.length === 0) return <p class="empty">No events.</p>;
  return (
    <ol class="events">
      {shown.map((line) => (
        <EventLine key={line.first.id} line={line} />
      ))}
    </ol>
  );
}

/** One line of the timeline. Expands to show the report of each node. */
function EventLine({ line }: { line: EventGroup }) {
  const [isOpen, setOpen] = useState(false);
  const { at_ms, kind } = line.first;
  return (
    <li>
      <details onToggle={(event) => setOpen(event.currentTarget.open)}>
        <summary>
          <time>{formatTime(at_ms)}</time>
          <Mark tone={toneOf(kind.split(".")[1] ?? "")} />
          <span>{summary(line)}</span>
          <code>{kind}</code>
        </summary>
        {isOpen &&
          line.all.map((event) => (
            <p key={event.id}>
              +{duration(event.at_ms - at_ms)} · {event.node}: {event.text}
            </p>
          ))}
      </details>
    </li>
  );
}

export function LastIncident() {
  return incident.value?.phases.length ? <Phases {...incident.value} /> : null;
}

export function Phases({ subject, atMs, phases }: Incident) {
  const start = Math.min(...phases.map(({ fromMs }) => fromMs));
  const span = Math.max(...phases.map(({ toMs }) => toMs - start), 1);
  const share = (ms: number) => `${(100 * ms) / span}%`;
  return (
    <figure class="incident">
      <figcaption>
        Loss of {subject} <time>{formatTime(atMs)}</time>
      </figcaption>
      {phases.map(({ name, fromMs, toMs }) => (
        <p key={name}>
          {name}
          <span>
            <i
              class={name.toLowerCase()}
              style={{ marginLeft: share(fromMs - start), width: share(toMs - fromMs) }}
            />
          </span>
          <b>{duration(toMs - fromMs)}</b>
        </p>
      ))}
    </figure>
  );
}
