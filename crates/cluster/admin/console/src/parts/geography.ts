// The land mask and map projection of the simulator's report, zoomed to the regions of this world.

import LAND from "../../../../../../topology/sim/src/report/land.txt?raw";
import type { RegionLocation } from "../mesh/types.ts";

/** Degrees per character of the land mask. `NORTH` is the latitude of its first line. */
const STEP = 2.5;
const NORTH = 82.5;
/** Margin around the outermost regions, in pixels, which leaves room for their labels. */
const MARGIN = 48;
/** Zoom limit in pixels per degree. Beyond it, the continents are no longer recognizable. */
const SCALE_MAX = 3.6;

export interface Point {
  x: number;
  y: number;
}

/** An SVG path with one dot per land cell, in degrees east and south. */
export const DOTS = LAND.split("\n")
  .flatMap((line, row) =>
    [...line.matchAll(/#/g)].map(
      ({ index }) => `M${(index + 0.5) * STEP - 180} ${(row + 0.5) * STEP - NORTH}h0`,
    ),
  )
  .join("");

export function projection(locations: RegionLocation[], width: number, height: number) {
  const [lon, lat] = [extent(locations.map((it) => it.lon)), extent(locations.map((it) => it.lat))];
  const scale = Math.min(
    (width - 2 * MARGIN) / lon.span,
    (height - 2 * MARGIN) / lat.span,
    Math.max(SCALE_MAX, width / 250),
  );
  const [x, y] = [width / 2 - lon.middle * scale, height / 2 + lat.middle * scale];
  return {
    transform: `translate(${x} ${y}) scale(${scale})`,
    point: (region: RegionLocation): Point => ({
      x: x + region.lon * scale,
      y: y - region.lat * scale,
    }),
  };
}

function extent(values: number[]) {
  const [low, high] = [Math.min(...values), Math.max(...values)];
  return { span: Math.max(high - low, 1), middle: (low + high) / 2 };
}

/** Returns a curve that bends away from the centre, so that links do not overlap. */
export function arc(a: Point, b: Point, centre: Point) {
  const [x, y] = [(a.x + b.x) / 2, (a.y + b.y) / 2];
  const [dx, dy] = [b.y - a.y, a.x - b.x];
  const bend = (x - centre.x) * dx + (y - centre.y) * dy < 0 ? -0.16 : 0.16;
  return {
    path: `M${a.x} ${a.y}Q${x + dx * bend} ${y + dy * bend} ${b.x} ${b.y}`,
    middle: { x: x + (dx * bend) / 2, y: y + (dy * bend) / 2 },
  };
}

export const LABEL_HEIGHT = 22;
export const labelWidth = (text: string) => text.length * 6.8 + 16;

/**
 * Returns a function that places a label at the first candidate position where it overlaps nothing,
 * or returns `undefined` if there is none.
 */
export function labelPlacer(markers: Point[], mapWidth: number) {
  const occupied = markers.map((point) => ({ ...point, width: LABEL_HEIGHT }));
  return (text: string, candidates: Point[]): Point | undefined => {
    const width = labelWidth(text);
    const clampX = (x: number) => Math.min(Math.max(x, width / 2), mapWidth - width / 2);
    const isFree = ({ x, y }: Point) =>
      occupied.every(
        (it) => Math.abs(it.x - x) > (it.width + width) / 2 || Math.abs(it.y - y) > LABEL_HEIGHT,
      );
    const position = candidates.map(({ x, y }) => ({ x: clampX(x), y })).find(isFree);
    if (position) occupied.push({ ...position, width });
    return position;
  };
}
