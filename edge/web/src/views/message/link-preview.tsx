// The card below a message that contains a link. The server fetches the page and its image, so the
// browser never contacts the linked site.

import type { LinkPreview } from "@hearth/client";
import { useEffect, useState } from "preact/hooks";
import { http } from "../../connection/session.ts";
import "./link-preview.css";

/** A message that only scrolls past causes no request. */
const DELAY_MS = 200;
const CARDS_MAX = 100;

type Card = Omit<LinkPreview, "image"> & { image: string | null };

/** Recently shown cards, so that a row has its final height when it returns to view. */
const cards = new Map<string, Card | null>();

interface Props {
  conversation: string;
  seq: number;
  editedMs?: number;
}

export function LinkCard({ conversation, seq, editedMs }: Props) {
  const key = `${conversation}/${seq}/${editedMs}`;
  const [, setLoaded] = useState<string>();
  const card = cards.get(key);
  useEffect(() => {
    if (card !== undefined) return remember(key, card);
    const abort = new AbortController();
    const load = async () => {
      const { preview } = await http.get("/v1/conversations/{id}/messages/{seq}/preview", {
        path: { id: conversation, seq },
        signal: abort.signal,
      });
      if (!cards.has(key)) remember(key, preview && { ...preview, image: imageUrl(preview) });
      setLoaded(key);
    };
    // The link works without its card, so a failure is not reported.
    const timer = setTimeout(() => load().catch(() => {}), DELAY_MS);
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [key]);
  if (!card) return null;
  return (
    // The row makes its links tab stops while it has the focus.
    <a class="link-preview" href={card.url} target="_blank" rel="noopener noreferrer" tabIndex={-1}>
      <span class="lines">
        <bdi class="host">{new URL(card.url).host}</bdi>
        <strong dir="auto">{card.title}</strong>
        {card.description && <span dir="auto">{card.description}</span>}
      </span>
      {card.image && <img src={card.image} alt="" />}
    </a>
  );
}

function imageUrl({ image }: LinkPreview): string | null {
  if (!image) return null;
  const bytes = Uint8Array.from(atob(image.data), (byte) => byte.charCodeAt(0));
  return URL.createObjectURL(new Blob([bytes], { type: image.content_type }));
}

function remember(key: string, card: Card | null): void {
  cards.delete(key);
  cards.set(key, card);
  for (const [oldest, evicted] of cards) {
    if (cards.size <= CARDS_MAX) break;
    if (evicted?.image) URL.revokeObjectURL(evicted.image);
    cards.delete(oldest);
  }
}
