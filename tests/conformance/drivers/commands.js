// Adapts the TypeScript SDK to the driver protocol. The same code runs in Node, Deno, Bun and a
// browser.

/**
 * Long enough that a loaded machine does not cause reconnects that the scenario does not expect.
 */
const TIMEOUT_MS = 30_000;

/** Returns a function that executes one command. `report` receives the SDK's events. */
export function driver({ Client, WebSocket, storeOf, report }) {
  let client;
  let token;
  let events;

  async function readEvents() {
    events = client.events();
    for await (const event of events) {
      const { type, entry } = event;
      if (type !== "outbox") report({ ...event, event: type });
      // Entries restored from an earlier run have no promise to await.
      else if (entry.ack) report({ event: "acked", id: entry.id, payload: entry.ack });
    }
    report({ event: "closed" });
  }

  const commands = {
    token(command) {
      token = command.token;
    },
    connect({ user, edges, cursors, position, silence_ms }) {
      client = new Client({
        edges,
        cursors,
        position: position ?? undefined,
        WebSocket,
        token: () => token,
        store: storeOf(user),
        device: "driver-1",
        // The scenarios inject their faults into WebSocket frames.
        transports: ["websocket"],
        discovery: "off",
        dialTimeoutMs: TIMEOUT_MS,
        stallMaxMs: TIMEOUT_MS,
        silenceMaxMs: silence_ms ?? TIMEOUT_MS,
      });
      void readEvents();
    },
    async send({ conversation, id, body }) {
      const sent = client.send(conversation, { body }, { id });
      sent.acked.catch(({ code }) => report({ event: "failed", id, code }));
      await sent.queued;
      report({ event: "queued", id });
    },
    edit: ({ conversation, seq, body }) => client.edit(conversation, seq, { body }).acked,
    react: ({ conversation, seq, emoji }) => client.react(conversation, seq, emoji).acked,
    delete: ({ conversation, seq }) => client.delete(conversation, seq).acked,
    typing: ({ conversation }) => client.typing(conversation),
    read: ({ conversation, seq }) => client.read(conversation, seq),
    presence: ({ state }) => client.setPresence(state),
    watch: ({ peer }) => client.watchPresence([peer]),
    position: () => report({ event: "position", payload: events.position() }),
    close: () => client.close(),
  };
  return async (command) => {
    await commands[command.do](command);
    report({ event: "completed", do: command.do });
  };
}
