// A world map of regions and links. The Nodes view shows the same data as tables.

import { duration, percent, sum } from "../format.ts";
import { coreRegions, isDown, linkPairs, linkState, stateLabel, toneOf } from "../mesh/health.ts";
import type { Link, Mesh } from "../mesh/types.ts";
import { useSize } from "./basics.tsx";
import {
  arc,
  DOTS,
  LABEL_HEIGHT,
  labelPlacer,
  labelWidth,
  type Point,
  projection,
} from "./geography.ts";

export function WorldMap({ mesh }: { mesh: Mesh }) {
  const [ref, { width, height }] = useSize();
  const { transform, regions, links } = layOut(mesh, width, height);
  return (
    <div class="map" ref={ref}>
      {width > 0 && (
        <svg role="img" aria-label="Map of the regions and their links">
          <path class="land" d={DOTS} transform={transform} />
          {links.map(({ path, state }) => (
            <path key={path} class={`link ${toneOf(state)}`} d={path} />
          ))}
          {links.map(
            ({ path, label, text }) => label && <Label key={path} position={label} text={text} />,
          )}
          {regions.map(({ x, y, state, text, label, radius }) => (
            <g key={text} class={`region ${toneOf(state)}`}>
              <circle class="halo" cx={x} cy={y} r={2 * radius + 1} />
              <circle cx={x} cy={y} r={radius} />
              {isDown(state) && <path d={`M${x - 3} ${y - 3}l6 6m0 -6l-6 6`} />}
              {label && <Label position={label} text={text} />}
            </g>
          ))}
        </svg>
      )}
    </div>
  );
}

/**
 * Lays out the map. Region labels are placed first, then those of unhealthy links, then the rest.
 */
function layOut(mesh: Mesh, width: number, height: number) {
  const { transform, point } = projection(mesh.world.regions, width, height);
  const points = mesh.world.regions.map((region) => ({ name: region.name, ...point(region) }));
  const mean = (axis: keyof Point) => sum(points.map((it) => it[axis])) / points.length;
  const centre = { x: mean("x"), y: mean("y") };
  const placeLabel = labelPlacer(points, width);
  const regions = points.map(({ name, x, y }) => {
    const state = mesh.regions.find((region) => region.name === name)?.state ?? "empty";
    const text = state === "up" ? name : `${name} · ${stateLabel(state)}`;
    const outwards = y < centre.y ? -1 : 1;
    const offsetX = labelWidth(text) / 2 + 20;
    const candidates = [
      { x, y: y + 32 * outwards },
      { x, y: y - 32 * outwards },
      { x: x + offsetX, y },
      { x: x - offsetX, y },
      { x, y: y - 56 * outwards },
    ];
    const radius = coreRegions(mesh).includes(name) ? 8 : 5;
    return { x, y, state, text, radius, label: placeLabel(text, candidates) };
  });
  const pointOf = (name: string) => points.find((it) => it.name === name) ?? centre;
  const worstFirst = drawnLinks(mesh).sort((a, b) => Number(a.up) - Number(b.up));
  const links = worstFirst.map((link) => {
    const { path, middle } = arc(pointOf(link.from), pointOf(link.to), centre);
    const text = caption(link);
    return { path, text, state: linkState(link), label: placeLabel(text, [middle]) };
  });
  return { transform, regions, links };
}

/** Returns the links between cores, and the fastest link from each point of presence to a core. */
function drawnLinks(mesh: Mesh): Link[] {
  const cores = coreRegions(mesh);
  const withoutCores = ({ from, to }: Link) => [from, to].filter((it) => !cores.includes(it));
  const rtt = (link: Link) => link.rtt_ms ?? Number.MAX_VALUE;
  const links = linkPairs(mesh).filter((it) => withoutCores(it).length < 2);
  const fastestFirst = [...links].sort((a, b) => rtt(a) - rtt(b));
  return links.filter((link) => {
    const [end] = withoutCores(link);
    return !end || link === fastestFirst.find((it) => withoutCores(it).includes(end));
  });
}

function caption(link: Link): string {
  const state = linkState(link) === "up" ? duration(link.rtt_ms) : linkState(link);
  const loss = (link.loss ?? 0) >= 0.001 && `${percent(link.loss)} loss`;
  return [state, loss, link.relayed_via && `via ${link.relayed_via}`].filter(Boolean).join(" · ");
}

function Label({ position, text }: { position: Point; text: string }) {
  const width = labelWidth(text);
  return (
    <g transform={`translate(${position.x} ${position.y})`}>
      <rect x={-width / 2} y={-LABEL_HEIGHT / 2} width={width} height={LABEL_HEIGHT} rx="11" />
      <text y="4">{text}</text>
    </g>
  );
}
