// Devices that run the TypeScript SDK in this process, against one mesh that the tests share.

import { Http, type MessagePayload } from "@hearth/client";
import { EncryptedClient, MemoryKeyStore } from "@hearth/client/mls";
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

  async start(options: Partial<ConstructorParameters<typeof EncryptedClient>[0]> = {}) {
    const edges = [this.edge];
    this.#token ??= new Http({ edges }).post("/v1/dev/token", { body: { user: this.user } });
    const { token } = await this.#token;
    const { transmitted } = this;
    this.client = new EncryptedClient({
      edges,
      discovery: "off",
      token: () => token,
      device: this.name,
      keys: this.keys,
      httpTimeoutMs: 120_000,
      fetch: (url, init) => {
        transmitted.push(`${url} ${init?.body}`);
        return this.intercept(new Request(url, init), () => fetch(url, init));
      },
      WebSocket: class extends WebSocket {
        override send(data: string) {
          transmitted.push(data);
          super.send(data);
        }
      },
      ...options,
    });
    this.client.on("message", ({ payload }) => this.received.push(payload));
    await this.client.ready();
    await this.encryption.publishKeys();
    return this;
  }

  stop(): Promise<void> {
    return this.client.close();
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
