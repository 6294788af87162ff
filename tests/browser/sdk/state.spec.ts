// Drives the SDK's state with random events, reconnections, restarts from its cache, and a restore of
// the server. It must end equal to the server's history, inbox and counts.

import {
  Client,
  HearthError,
  type InboxEntry,
  MemoryStore,
  type MessagePayload,
} from "@hearth/client";
import { Chat } from "@hearth/client/state";
import { expect, test } from "@playwright/test";
import WebSocket from "ws";
import { User } from "../chat/support/user.ts";
import { Mesh } from "../support/mesh.ts";

const FIRST_SEED = Number(process.env.HEARTH_SEED ?? 1);
const SEEDS = Number(process.env.HEARTH_STATE_SEEDS ?? 8);
const STEPS = 60;

class Run {
  private readonly user: User;
  private readonly peer: User;
  private readonly cache = new Map<string, string>();
  private readonly store = new MemoryStore();
  private readonly sockets: WebSocket[] = [];
  private readonly log: string[] = [];
  private ids: string[] = [];
  private shown = new Set<string>();
  private token = "";
  private state: number;
  private client!: Client;
  private chat!: Chat;

  constructor(
    readonly seed: number,
    edge: string,
  ) {
    this.user = new User(`user-${seed}`, edge);
    this.peer = new User(`peer-${seed}`, edge);
    this.state = seed % 2 ** 31;
  }

  async setUp(): Promise<void> {
    const { user, peer } = this;
    ({ token: this.token } = await user.http.post("/v1/dev/token", { body: { user: user.id } }));
    this.ids = [
      await peer.createGroup("a", [user]),
      await peer.createGroup("b", [user]),
      await peer.openDirect(user),
    ];
    this.start();
  }

  async perform(steps: number): Promise<void> {
    for (let step = 0; step < steps; step++) {
      const id = this.pick(this.ids);
      const [name, action] = this.pick(Object.entries(await this.actionsIn(id)));
      this.log.push(`${name} ${this.ids.indexOf(id)}`);
      // An action may be refused, for example after a removal.
      await Promise.resolve(action()).catch((error) => {
        if (!(error instanceof HearthError)) throw error;
      });
      await new Promise((resolve) => setTimeout(resolve, this.pick([0, 0, 20, 400])));
    }
  }

  async check(): Promise<void> {
    this.client.foreground();
    for (const id of this.ids) this.chat.open(id).show();
    await expect(async () => {
      const { http } = this.user;
      const { inbox } = this.chat;
      const { conversations } = await http.get("/v1/inbox");
      const byId = (rows: InboxEntry[]) =>
        Object.fromEntries(rows.map((row) => [row.conversation_id, summaryOfRow(row)]));
      const context = `seed ${this.seed}: ${this.log.join(", ")}`;
      expect(byId(inbox.sorted.value), context).toEqual(byId(conversations));
      expect(inbox.totals.value, context).toEqual(await http.get("/v1/unread"));
      for (const { conversation_id: id } of conversations) {
        const conversation = this.chat.open(id);
        await conversation.timeline.extend("older");
        const { messages } = await this.client.conversation(id).history({ limit: 200 });
        const shown = conversation.rows.value.map(({ message }) => summaryOf(message));
        expect(shown, context).toEqual(messages.filter((it) => !it.thread).map(summaryOf));
        expect(conversation.unavailable.value, context).toBe(false);
      }
    }).toPass({ timeout: 30_000 });
  }

  async stop(): Promise<void> {
    this.chat.close();
    await this.client.close();
  }

  private start(): void {
    const { cache, sockets, store } = this;
    const Socket = class extends WebSocket {
      constructor(url: string, protocols: string[]) {
        super(url, protocols);
        sockets.push(this);
      }
    };
    this.client = new Client({
      edges: [this.user.edge],
      token: () => this.token,
      store,
      WebSocket: Socket,
    });
    this.chat = new Chat(this.client, {
      user: this.user.id,
      cache: {
        getItem: async (key) => cache.get(key),
        setItem: (key, value) => cache.set(key, value),
        removeItem: (key) => cache.delete(key),
      },
    });
    for (const id of this.shown) this.chat.open(id).show();
  }

  private async actionsIn(id: string): Promise<Record<string, () => unknown>> {
    const { user, peer, client, chat } = this;
    const { messages } = await peer.http.get("/v1/conversations/{id}/messages", { path: { id } });
    const seq = this.pick(messages.filter((it) => !it.thread))?.seq ?? 1;
    const [path, client_msg_id] = [{ id, seq }, `step-${this.log.length}`];
    const message = "/v1/conversations/{id}/messages/{seq}";
    const changeMembers = (body: { add?: string[]; remove?: string[] }) =>
      peer.http.post("/v1/groups/{id}/members", { path: { id }, body });
    return {
      post: () => peer.post(id, client_msg_id),
      burst: () => Promise.all(["a", "b", "c"].map((text) => peer.post(id, text))),
      mention: () => peer.post(id, `@${user.id}`, { mentions: [user.id] }),
      reply: () => peer.post(id, client_msg_id, { thread: seq }),
      edit: () => peer.http.patch(message, { path, body: { client_msg_id, body: "edited" } }),
      delete: () => peer.http.delete(message, { path, query: { client_msg_id } }),
      send: () => client.send(id, { body: client_msg_id }).queued,
      react: () => client.react(id, seq, "👍", this.pick([true, false])).queued,
      read: () => chat.inbox.markRead(id, Math.min(seq, chat.inbox.row(id)?.head_seq ?? 0)),
      readElsewhere: () =>
        user.http.post("/v1/conversations/{id}/receipts", {
          path: { id },
          body: { kind: "read", seq },
        }),
      mute: () =>
        user.http.patch("/v1/conversations/{id}/settings", {
          path: { id },
          body: { notify: this.pick(["none", "all"] as const) },
        }),
      remove: () => changeMembers({ remove: [user.id] }),
      add: () => changeMembers({ add: [user.id] }),
      show: () => this.shown.add(id) && chat.open(id).show(),
      cut: () => this.sockets.at(-1)?.terminate(),
      background: () => client.background(),
      foreground: () => client.foreground(),
      restart: () => this.stop().then(() => this.start()),
    };
  }

  private pick<Item>(items: readonly Item[]): Item {
    this.state = (Math.imul(this.state, 1_664_525) + 1_013_904_223) >>> 0;
    return items[Math.floor((this.state / 2 ** 32) * items.length)] as Item;
  }
}

function summaryOfRow({ head_seq, read_seq, unread, mentions, last, settings }: InboxEntry) {
  return { head_seq, read_seq, unread, mentions, preview: last?.preview, notify: settings.notify };
}

function summaryOf({ seq, body, deleted, reactions = [], thread_replies = 0 }: MessagePayload) {
  return { seq, body, deleted: Boolean(deleted), reactions, thread_replies };
}

test("the state ends equal to the server's", async () => {
  const mesh = await Mesh.up();
  const runs = Array.from(
    { length: SEEDS },
    (_, n) => new Run(FIRST_SEED + n, mesh.region("eu-west").edge),
  );
  const all = (work: (run: Run) => Promise<void>) => Promise.all(runs.map(work));
  try {
    await all((run) => run.setUp());
    await all((run) => run.perform(STEPS));
    await mesh.backUp();
    await all((run) => run.perform(STEPS / 2));
    await all((run) => run.check());
    await mesh.restore();
    await all((run) => run.perform(STEPS / 2));
    await all((run) => run.check());
  } finally {
    await all((run) => run.stop());
    await mesh.stop();
  }
});
