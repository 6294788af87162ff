// The joins, leaves and renames that are shown between messages. History contains only messages, so
// these are read from the conversation's changes wherever `ver` advances faster than `seq`.

import type { ChangesResponse, UpdatedPayload } from "@hearth/client";
import { signal } from "@preact/signals";

const PAGE = 200;
const ENTRIES_MAX = 1_000;

/** It has no name or topic, because replaced ones must not be kept. */
export interface Entry {
  ver: number;
  by: string;
  added: string[];
  removed: string[];
  changed: (typeof SETTINGS)[number][];
}

export interface Position {
  seq: number;
  ver: number;
}

const SETTINGS = ["name", "topic", "avatar_media_id"] as const;

export class Activity {
  /** In order of arrival, so that the entries of the least recently read page are dropped first. */
  private readonly entries = signal<Entry[]>([]);
  private generation = 0;

  constructor(
    private readonly read: (page: { after_ver: number; limit: number }) => Promise<ChangesResponse>,
    private readonly me: string,
  ) {}

  between(afterVer: number, beforeVer: number): Entry[] {
    return this.entries.value
      .filter(({ ver }) => ver > afterVer && ver < beforeVer)
      .sort((a, b) => a.ver - b.ver);
  }

  add(update: UpdatedPayload): void {
    const { ver, by, removed = [] } = update;
    const added = update.added?.map(({ user_id }) => user_id) ?? [];
    const changed = SETTINGS.filter((setting) => update[setting] !== undefined);
    if (!by || added.length + removed.length + changed.length === 0) return;
    const others = this.entries.value.filter((entry) => entry.ver !== ver);
    this.entries.value = [...others, { ver, by, added, removed, changed }].slice(-ENTRIES_MAX);
  }

  clear(): void {
    this.generation++;
    this.entries.value = [];
  }

  /** Reads the changes between ascending positions, newest first, with a limit on requests. */
  async load(positions: Position[], requestsMax: number): Promise<void> {
    const { generation, me } = this;
    const gaps = positions.flatMap((from, index) => {
      const to = positions[index + 1];
      return to && to.ver - from.ver > to.seq - from.seq ? { from: from.ver, to: to.ver } : [];
    });
    let after_ver = Infinity;
    for (let requests = 0; requests < requestsMax; requests++) {
      const gap = gaps.findLast(({ from }) => from < after_ver);
      if (!gap) return;
      const until = Math.min(gap.to, after_ver);
      after_ver = Math.max(until - PAGE, gaps.find(({ to }) => to > until - PAGE)?.from ?? 0);
      const { changes } = await this.read({ after_ver, limit: until - after_ver });
      if (generation !== this.generation) return;
      for (const { type, payload } of changes as { type: string; payload: UpdatedPayload }[]) {
        const { ver, epoch } = payload;
        if (type === "conversation.updated") this.add(payload);
        if (type === "conversation.left") this.add({ ...payload, removed: [me] });
        if (type === "conversation.joined")
          this.add({ ver, epoch, by: me, added: [{ user_id: me, role: "member" }] });
      }
    }
  }
}
