/** A count of unread items. Zero is not shown. */
export function Badge({ count, label, muted }: { count: number; label: string; muted?: boolean }) {
  if (count === 0) return null;
  return (
    <span class="badge" data-muted={muted} role="img" aria-label={label}>
      {count > 99 ? "99+" : count}
    </span>
  );
}
