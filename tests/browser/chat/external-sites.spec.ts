import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";

async function serve(listener: RequestListener): Promise<string> {
  const server = createServer(listener);
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

test("a link gets a card that follows edits, and only the server contacts the site", async ({
  chat,
}) => {
  const user = chat.user("linker");
  const id = await user.createGroup("Reading", []);
  const tab = await chat.signIn(user, id);
  const image = await tab.page.screenshot({ clip: { x: 0, y: 0, width: 200, height: 200 } });
  const agents = new Set<string | undefined>();
  const site = await serve(({ url, headers }, response) => {
    agents.add(headers["user-agent"]);
    const page = `<title>A guide to ${url?.slice(1)} &lt;b></title><meta property="og:image" content="/image">
      <meta name="description" content="${"How to choose, light and clean them. ".repeat(9)}">`;
    response.setHeader("content-type", url === "/image" ? "image/png" : "text/html");
    response.end(url === "/image" ? image : page);
  });
  await tab.sendMessage(`Worth a read: ${site}/lamps`);
  const card = tab.page.getByRole("link", { name: "A guide to" });
  await expect(card).toContainText("A guide to lamps <b>");
  await expect(card).toHaveAttribute("href", `${site}/lamps`);
  await expect(card.locator("img")).not.toHaveJSProperty("naturalWidth", 0);
  await tab.checkWideAndNarrow("link preview");

  await user.http.patch("/v1/conversations/{id}/messages/{seq}", {
    path: { id, seq: 1 },
    body: { client_msg_id: "edit", body: `${site}/stoves` },
  });
  await expect(card).toContainText("A guide to stoves");
  expect([...agents]).toEqual([expect.stringContaining("HearthBot")]);
});

test("a failing outgoing webhook shows its error, its lag and a skipped event", async ({
  chat,
}) => {
  let status = 503;
  const url = await serve((_, response) => response.writeHead(status).end());
  const user = chat.user("integrator");
  const id = await user.createGroup("Orders", []);
  await user.http.post("/v1/subscriptions", {
    body: { url, events: ["message.new"], conversation_id: id },
  });
  const tab = await chat.signIn(user, id);
  await tab.press("Details", "Webhooks", "Outgoing");
  await user.post(id, "One lamp");
  await expect(tab.dialog).toContainText(/Behind by \d+ seconds?.*Last error: HTTP 503/);
  status = 400;
  await expect(tab.dialog).toContainText(/Behind by.*HTTP 400/);
  await tab.press("Skip failing events");
  await expect(tab.dialog).toContainText(/HTTP 400.*Last skipped event/);
  await expect(tab.dialog).not.toContainText("Behind by");
  status = 503;
  await user.post(id, "Two lamps");
  await expect(tab.dialog).toContainText("Behind by");
  await tab.checkWideAndNarrow("failing hook");
});

test("a Slack alert is displayed with its formatting", async ({ chat }) => {
  const user = chat.user("oncall");
  const id = await user.createGroup("Alerts", []);
  const { url = "" } = await user.http.post("/v1/conversations/{id}/hooks", {
    path: { id },
    body: { name: "Alertmanager" },
  });
  const tab = await chat.signIn(user, id);
  const alert = {
    title: "[FIRING:1] DiskFull",
    title_link: "https://alerts.example/#/alerts",
    text: "*Severity:* ~warning~ _critical_ ```df -h /var/*```",
    fields: [{ title: "Used", value: 97.5 }],
  };
  await tab.page.request.post(url, { data: { attachments: [alert] } });
  const message = tab.message("Used: 97.5");
  await expect(message.getByRole("link", { name: alert.title })).toBeVisible();
  await expect(message.locator(".body :is(strong, del, em, pre)")).toHaveText([
    "Severity:",
    "warning",
    "critical",
    "df -h /var/*",
  ]);
});
