// Every screen of a busy team's server. Set HEARTH_SCREENSHOTS to look at them.

import { expect } from "@playwright/test";
import { type Team, test } from "../chat/support/team.ts";
import { User } from "../chat/support/user.ts";
import { ircLines } from "../support/irc.ts";

const COLLEAGUES = `Bob Baker, Priya Nair, Mateo Rivera, Łukasz Nowak, Élodie Weißmüller,
  Maximiliane von Hohenberg-Schwarzenfeld, ليلى حداد, 王小明, Nora Lindqvist, Kwame Mensah,
  Sam Lee, Sam Lee, Aoife O'Sullivan, Nguyễn Thị Lan, Дмитрий Орлов, Yuki Tanaka, Omar Farouk,
  Chloé Martin, Diego Fernández, Fatima Khan, Giulia Rossi, Hana Kim, Ivan Horvat, Jo,
  João Pereira, Kai Kealoha, Lars Østergaard, Mehmet Yılmaz, Noa Levi, Oluwaseun Adeyemi,
  Petra Dvořáková, Quentin Roux, Rahul Mehta, Sofia Papadopoulou, Tariq Aziz, Uma Krishnan,
  Vera Molnár, Wanjiru Kamau, Xavier Puig, Yasmin Rahman, Zoë Clarke, Amara Okafor, Ben Carter,
  Carmen Ortega, Daan de Vries, Eero Virtanen, Freya Scott, George Miller, Helga Braun`.split(
  /,\s+/,
);

const GROUPS = [
  { name: "Support", open: true, size: 49, lines: 150, topic: "Ask anything about Ubuntu" },
  { name: "Engineering", open: true, size: 30, lines: 40, topic: "Builds, reviews and releases" },
  { name: "Data centre migration: planning and follow-up", open: true, size: 12, lines: 20 },
  { name: "Leadership", open: false, size: 5, lines: 20 },
  { name: "Hiring", open: false, size: 7, lines: 20, topic: "Candidates and interviews" },
  { name: "Running club", open: true, size: 9, lines: 10, withoutAdmin: true },
  { name: "Design", open: true, size: 14, lines: 10, withoutAdmin: true },
  { name: "Works council", open: false, size: 4, lines: 10, withoutAdmin: true },
];
const THREADS = 4;

/** The sections of the administration area, each with a text that shows that it has loaded. */
const SECTIONS = {
  People: "Amara Okafor",
  Groups: "Works council",
  Reports: "Posted in every group",
  "Bots and webhooks": "Programs that post",
  Retention: "Channels",
  Erasures: "Erase a person or group",
  "Legal holds": /Supplier dispute.*Bob Baker/,
  Backups: "Scheduled copies",
  "Audit log": /Ann Archer. placed a legal hold/,
};

test("every screen fits a team of 50 people", async ({ chat, team }) => {
  test.slow();
  await populate(team);
  const ann = await team.signIn(await chat.newDevice(), "ann");
  const { page } = ann;
  const check = async (view: string) => {
    await expect(page.getByText("Loading…")).toHaveCount(0);
    await expect(page.locator("body")).not.toContainText("acc_", { useInnerText: true });
    await expect(page.getByRole("alert")).toHaveCount(0);
    await ann.checkWideAndNarrow(`crowd ${view}`);
  };
  await expect(ann.inboxRow("Bob Baker")).toBeVisible();
  await check("inbox");
  await ann.inboxRow("Support").click();
  await expect(ann.bodies.first()).toBeVisible();
  await check("conversation");
  await ann.press("Details");
  await expect(page.locator(".details")).toContainText("Bob Baker");
  await check("details");

  const lists = {
    People: COLLEAGUES.length + 1,
    // The server creates "general" itself.
    "Browse groups": GROUPS.filter(({ open }) => open).length + 1,
    Mentions: THREADS + 1,
    Threads: THREADS,
  };
  for (const [place, count] of Object.entries(lists)) {
    await ann.place(place).click();
    await expect(ann.main.getByRole("heading", { name: place })).toBeVisible();
    await expect(ann.results).toHaveCount(count);
    await check(place.toLowerCase());
  }
  await ann.results.getByRole("link").first().click();
  await expect(page.getByRole("feed", { name: "Thread" })).toContainText("do you agree?");
  await check("thread");

  await ann.press("Settings");
  await expect(ann.button("Sign out: script")).toBeVisible();
  await check("settings");
  await ann.button("Sign out: script").scrollIntoViewIfNeeded();
  await check("devices");
  await ann.press("Close");
  for (const [section, text] of Object.entries(SECTIONS)) {
    await ann.administer(section);
    await expect(ann.main).toContainText(text);
    await check(`admin ${section.toLowerCase()}`);
  }
});

async function register(team: Team, username: string, name: string): Promise<User> {
  const http = await team.register(username, name);
  return new User((await http.get("/v1/users/me")).user_id, team.url, http);
}

/** Registers people one by one and lets them take turns, which stays within the rate limits. */
async function populate(team: Team): Promise<void> {
  const ann = await register(team, "ann", "Ann Archer");
  const people: User[] = [];
  for (const name of COLLEAGUES) people.push(await register(team, `staff${people.length}`, name));
  const [bob, priya] = people as [User, User];
  const lines = ircLines(400);
  const line = () => lines.shift() ?? "";
  const talk = async (id: string, senders: User[], count: number, thread?: number) => {
    // Every third sender writes two lines in a row.
    for (let n = 0; n < count; n++)
      await senders[Math.floor(n * 0.75) % senders.length]?.post(id, line(), { thread });
  };

  const groups: string[] = [];
  for (const { name, open, size, lines, topic, withoutAdmin } of GROUPS) {
    const others = people.slice(1, size).concat(withoutAdmin ? [] : ann);
    const id = await bob.createGroup(name, others, open ? { join_policy: "open" } : {});
    if (topic) await bob.http.patch("/v1/groups/{id}", { path: { id }, body: { topic } });
    await talk(id, people.slice(0, size), lines);
    groups.push(id);
  }
  for (const person of people.slice(0, 12))
    await talk(await person.openDirect(ann), [ann, person], 3);

  const [support, engineering] = groups as [string, string];
  const mentions = [ann.id];
  for (const id of groups.slice(0, THREADS)) {
    const thread = await bob.post(id, line());
    await talk(id, people.slice(1, 5), 6, thread);
    await priya.post(id, `@${ann.id} do you agree?`, { thread, mentions });
  }
  await priya.post(engineering, `@${ann.id} the release is ready`, { mentions });

  const seq = await bob.post(support, "Buy my old bicycle!");
  await priya.http.post("/v1/reports", {
    body: { conversation_id: support, seq, reason: "spam", note: "Posted in every group" },
  });
  await ann.http.post("/v1/legal-holds", {
    body: { name: "Supplier dispute", user_ids: [bob.id], conversation_ids: [engineering] },
  });
}
