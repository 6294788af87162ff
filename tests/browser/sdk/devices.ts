// Devices that run the TypeScript SDK in this process, against one mesh that the tests share.

import { Http, type MessagePayload } from "@hearth/client";
import { EncryptedClient, MemoryKeyStore, type Notice } from "@hearth/client/mls";
import { test as base, expect } from "@playwright/test";
import WebSocket from "ws";
import { Mesh } from "../support/mesh.ts";

export type Interceptor = (request: Request, send: () => Promise<Response>) => Promise<Response>;

export class Device {
  keys = new MemoryKeyStore();
  readonly received: MessagePayload[] = [];
  /** The bodies of all HTTP requests and all WebSocket frames that the device has sent. */
  readonly transmitted: string[] = [];
  intercept: Interceptor = (_, send) => send();
  /** Decides when the device's `message.send` frames leave. */
  interceptSend = (send: () => void, _socket: WebSocket): unknown => send();
  readonly notices: Notice[] = [];
  client!: EncryptedClient;
  #token: Promise<{ token: string }> | undefined;

  constructor(
    readonly user: string,
    readonly name: string,
    readonly edge: string,
  ) {}

  get encryption() {
    return this.client.encryption;
  }

  get http() {
    return this.client.http;
  }

  async token(): Promise<string> {
    const body = { user: this.user };
    this.#token ??= new Http({ edges: [this.edge] }).post("/v1/dev/token", { body });
    return (await this.#token).token;
  }

  async start(options: Partial<ConstructorParameters<typeof EncryptedClient>[0]> = {}) {
    const edges = [this.edge];
    const token = await this.token();
    const { transmitted } = this;
    const interceptSend: Device["interceptSend"] = (...all) => this.interceptSend(...all);
    this.client = new EncryptedClient({
      edges,
      discovery: "off",
      token: () => token,
      device: this.name,
      keys: this.keys,
      onNotice: (notice) => this.notices.push(notice),
      httpTimeoutMs: 120_000,
      fetch: (url, init) => {
        transmitted.push(`${url} ${init?.body}`);
        return this.intercept(new Request(url, init), () => fetch(url, init));
      },
      WebSocket: class extends WebSocket {
        override send(data: string) {
          transmitted.push(data);
          if (JSON.parse(data).type === "message.send") interceptSend(() => super.send(data), this);
          else super.send(data);
        }
      },
      ...options,
    });
    this.client.on("message", ({ payload }) => this.received.push(payload));
    await this.client.ready();
    await this.encryption.account();
    return this;
  }

  stop(): Promise<void> {
    return this.client.close();
  }

  async approve(other: Device): Promise<void> {
    const { approvalCode = "" } = await other.encryption.account();
    expect(await this.encryption.approve(approvalCode)).toEqual({ device: other.name });
    expect(await other.encryption.account()).toMatchObject({ status: "approved" });
  }

  async openDirect(user_id: string): Promise<string> {
    const body = { kind: "direct", user_id, encryption: "mls" } as const;
    return (await this.http.post("/v1/conversations", { body })).conversation_id;
  }

  async member(id: string, { user }: Device) {
    return (await this.encryption.members(id)).find((member) => member.user === user);
  }

  /** Returns the payloads of the frames of one type that the device has sent. */
  frames(type: string): Record<string, unknown>[] {
    const all = this.transmitted.filter((it) => it.startsWith("{")).map((it) => JSON.parse(it));
    return all.filter((it) => it.type === type).map((it) => it.payload);
  }

  async createGroup(...others: Device[]): Promise<string> {
    const members = [...new Set(others.map(({ user }) => user))];
    const body = { name: "Secret", members, encryption: "mls" as const };
    return (await this.http.post("/v1/groups", { body })).conversation_id;
  }

  async changeMembers(id: string, add: Device[], remove: Device[] = []): Promise<void> {
    const body = { add: add.map(({ user }) => user), remove: remove.map(({ user }) => user) };
    await this.http.post("/v1/groups/{id}/members", { path: { id }, body });
  }

  async send(id: string, body: string): Promise<number> {
    return (await this.client.send(id, { body }).acked).seq;
  }

  /** Returns the text of each message, or the reason why it has none. */
  async history(id: string): Promise<string[]> {
    const { messages } = await this.client.conversation(id).history({ limit: 200 });
    return messages.map(({ body, body_kind, deleted }) =>
      deleted ? "deleted" : (body_kind ?? body),
    );
  }

  async expectHistory(id: string, texts: string[]): Promise<void> {
    await expect.poll(() => this.history(id), { message: this.name }).toEqual(texts);
  }

  /** Returns the server's view of the MLS group. */
  group(id: string) {
    const query = { device_id: this.name };
    return this.http.get("/v1/conversations/{id}/mls", { path: { id }, query });
  }

  async leaves(id: string): Promise<string[]> {
    return (await this.group(id)).devices.map(({ device_id }) => device_id).sort();
  }
}

type NewDevice = (name: string, region?: string) => Promise<Device>;

export const test = base.extend<{ device: NewDevice }, { mesh: Mesh }>({
  mesh: [
    // biome-ignore lint/correctness/noEmptyPattern: Playwright reads a fixture's needs from it.
    async ({}, use) => {
      const mesh = await Mesh.up();
      await use(mesh);
      await mesh.stop();
    },
    { scope: "worker" },
  ],
  /** Starts a device. `ann-1` and `ann-2` belong to one user, who exists only in this test. */
  device: async ({ mesh }, use, { testId }) => {
    const devices: Device[] = [];
    await use((name, region = "eu-west") => {
      const user = `${name.split("-")[0]}.${testId.slice(-8)}`;
      const device = new Device(user, name, mesh.region(region).edge);
      devices.push(device);
      return device.start();
    });
    await Promise.all(devices.map((device) => device.client?.close()));
  },
});
