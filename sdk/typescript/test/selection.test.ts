/** Tests the choice of an edge, with a whole client on a simulated network and clock. */

import { afterEach, expect, test, vi } from "vitest";
import { Client, type Options } from "../src/index.ts";

vi.useFakeTimers();
afterEach(() => vi.clearAllTimers());
const pass = (ms: number) => vi.advanceTimersByTimeAsync(ms);

/** Starts a client at the first edge. A round trip that is changed to infinity silences an edge. */
function start(rttsMs: Record<string, number>, options: Partial<Options> = {}) {
  const mesh = {
    rttsMs,
    isHomeUp: true,
    refusals: {} as Record<string, string>,
    /** The edge of each connection attempt, of each session, and of each message received. */
    dials: [] as string[],
    sessions: [] as string[],
    sends: [] as string[],
  };
  const edges = Object.keys(rttsMs).map((region) => ({ region, url: `http://${region}` }));
  const roundTrip = (edge: string, then: () => void) =>
    rttsMs[edge] !== Infinity && setTimeout(then, rttsMs[edge]);
  const fetch = async (url: unknown) => {
    const { host, pathname } = new URL(String(url));
    const isDial = pathname === "/v1/ws/token";
    if (isDial) mesh.dials.push(host);
    await new Promise<void>((resolve) => roundTrip(host, resolve));
    const code = isDial && mesh.refusals[host];
    return code ? Response.json({ code }, { status: 400 }) : Response.json({ edges, token: "t" });
  };
  class WebSocket {
    readonly edge: string;
    onmessage?: (event: { data: string }) => void;
    constructor(url: string) {
      this.edge = new URL(url).host;
      const payload = { region: this.edge, heartbeat_ms: 20_000, server_time_ms: 0, resume: "r" };
      // An edge delays `hello` while a home is down.
      setTimeout(() => this.reply({ type: "hello", payload }), mesh.isHomeUp ? 0 : 3_000);
    }
    reply(frame: unknown) {
      roundTrip(this.edge, () => this.onmessage?.({ data: JSON.stringify(frame) }));
    }
    send(text: string) {
      const { type, id: re, payload } = JSON.parse(text);
      if (type === "ping") this.reply({ type: "pong" });
      else if (type === "message.send") {
        mesh.sends.push(`${payload.body} ${this.edge}`);
        if (mesh.isHomeUp) this.reply({ type: "message.ack", re, payload: {} });
      } else this.reply({ type: "sync.done", re, payload: { heads: {}, vers: {} } });
    }
    close() {}
  }
  const seeds = edges.slice(0, 1).map(({ url }) => url);
  const client = new Client({ edges: seeds, token: () => "token", fetch, WebSocket, ...options });
  client.on("connected", ({ payload }) => mesh.sessions.push(payload.region));
  return { mesh, client, send: (body: string) => client.send("cnv_a", { body }) };
}

test("a client connects at once, moves to the nearest edge and stays there", async () => {
  const { mesh } = start({ far: 190, unreachable: Infinity, close: 22, near: 4 });
  await pass(400);
  expect(mesh.sessions).toEqual(["far"]);
  await pass(6_000);
  expect(mesh.sessions).toEqual(["far", "near"]);
  mesh.rttsMs.near = 40;
  await pass(3_600_000);
  expect(mesh.dials).toEqual(["far", "near"]);
});

test.each(["fallback", "off"] as const)("with discovery %s it stays", async (discovery) => {
  const { mesh } = start({ far: 190, near: 4 }, { discovery });
  await pass(3_600_000);
  expect(mesh.dials).toEqual(["far"]);
});

test("sends continue in order at the next nearest edge, and the client returns", async () => {
  const { mesh, client, send } = start({ near: 4, far: 190, next: 110 });
  await pass(30_000);
  mesh.rttsMs.near = Infinity;
  ["a", "b"].map(send);
  await pass(2_000);
  expect([mesh.sends, client.outbox]).toEqual([["a near", "a next", "b next"], []]);
  await pass(3_600_000);
  mesh.rttsMs.near = 4;
  await pass(20_000);
  expect(mesh.sessions).toEqual(["near", "next", "near"]);
});

test("a first edge that hangs is passed over, and used when it recovers", async () => {
  const { mesh } = start({ near: Infinity, far: 190 }, { edges: ["http://near", "http://far"] });
  await pass(1_000);
  expect(mesh.sessions).toEqual(["far"]);
  await pass(300_000);
  mesh.rttsMs.near = 4;
  await pass(20_000);
  expect(mesh.sessions).toEqual(["far", "near"]);
});

test("a dead home causes no more reconnections than the stall timeout does", async () => {
  const { mesh, send } = start({ near: 4, far: 190, next: 110 });
  await pass(5_000);
  mesh.isHomeUp = false;
  send("a");
  await pass(60_000);
  expect(mesh.dials).toEqual(["near", "next", "near"]);
});

test("a slow phone keeps its session, and soon stops trying other edges", async () => {
  const { mesh, client, send } = start({ one: 1_500, two: 1_500, three: 1_500 });
  await pass(30_000);
  const dials = mesh.dials.length;
  for (let n = 0; n < 20; n++) {
    send("a");
    await pass(5_000);
  }
  expect([mesh.sessions, mesh.dials.length, client.outbox]).toEqual([["one"], dials, []]);
});

test("a nearer edge that refuses does not cost the session", async () => {
  const { mesh } = start({ far: 190, foreign: 4, draining: 50 });
  mesh.refusals = { foreign: "wrong_zone", draining: "draining" };
  await pass(60_000);
  expect(mesh.sessions).toEqual(["far"]);
  mesh.refusals = {};
  await pass(60_000);
  expect(mesh.sessions).toEqual(["far", "draining"]);
  expect(mesh.dials.filter((edge) => edge === "foreign")).toHaveLength(1);
});

test("a client waits for its zone although all other edges refuse it", async () => {
  const { mesh, client, send } = start({ own: 4, a: 50, b: 60, c: 70 });
  await pass(5_000);
  mesh.refusals = { a: "wrong_zone", b: "wrong_zone", c: "wrong_zone" };
  mesh.rttsMs.own = Infinity;
  await pass(120_000);
  mesh.rttsMs.own = 4;
  send("a");
  await pass(20_000);
  expect([client.state.phase, client.outbox]).toEqual(["online", []]);
});

test("a change of network causes a new measurement", async () => {
  const window = new EventTarget();
  vi.stubGlobal("addEventListener", window.addEventListener.bind(window));
  const { mesh } = start({ home: 4, abroad: 190 });
  vi.unstubAllGlobals();
  await pass(200_000);
  Object.assign(mesh.rttsMs, { home: 190, abroad: 4 });
  window.dispatchEvent(new Event("online"));
  await pass(3_000);
  expect(mesh.sessions).toEqual(["home", "abroad"]);
});
