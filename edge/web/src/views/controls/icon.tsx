// Line icons on a 24 by 24 grid, and an icon button.

import type { ComponentProps } from "preact";

const RING = "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18";

const PATHS = {
  at: "M12 8a4 4 0 1 0 0 8 4 4 0 0 0 0-8M16 8v5a2.5 2.5 0 0 0 5 0v-1a9 9 0 1 0-4 7.5",
  attach: "m20 11-8 8a5 5 0 0 1-7-7l8-8a3.5 3.5 0 0 1 5 5l-8 8a1.8 1.8 0 0 1-2.5-2.5L15 7",
  back: "m14 5-7 7 7 7",
  bell: "M6 10v4l-2 3h16l-2-3v-4a6 6 0 0 0-12 0M10 21h4",
  block: `${RING}M6 6l12 12`,
  calendar: "M4 6h16v14H4zM4 10h16M8 3v4M16 3v4",
  channel: "M4 10v4h4l9 5V5l-9 5zM8 14v5M20.5 10v4",
  check: "m5 13 4 4L19 7",
  checks: "m2 13 4 4L16 7M12 17 22 7",
  clock: `${RING}M12 8v4l3 2`,
  close: "M6 6l12 12M18 6 6 18",
  compass: `${RING}M15.5 8.5l-2 5-5 2 2-5z`,
  copy: "M9 9h11v11H9zM15 5V4H4v11h1",
  down: "M12 5v14m-6-6 6 6 6-6",
  download: "M12 4v11m-5-5 5 5 5-5M5 20h14",
  edit: "m4 20 1-5L16 4l4 4L9 19zM13 7l4 4",
  expand: "m6 9 6 6 6-6",
  external: "M7 17 17 7M9 7h8v8",
  flag: "M5 21V4h14l-3 4.5 3 4.5H5",
  folder: "M3 5h6l2 3h10v11H3z",
  forward: "m15 5 5 5-5 5M20 10h-9c-5 0-7 3-7 9",
  group: "M9 5a3 3 0 1 0 0 6 3 3 0 0 0 0-6M3 20c0-7 12-7 12 0M16 5a3 3 0 0 1 0 6M18 15c2 1 3 2 3 5",
  hidden: "M3 9c4 7 14 7 18 0M6 12.5l-2 3M12 14.5V18M18 12.5l2 3",
  info: `${RING}M12 11v5M12 8v.01`,
  keyboard: "M3 6h18v12H3zM7 10h.01M12 10h.01M17 10h.01M8 14h8",
  leave: "M10 4H5v16h5M10 12h10m-4-4 4 4-4 4",
  link: "m9 15 6-6M11 6l1-1a5 5 0 0 1 7 7l-1 1M13 18l-1 1a5 5 0 0 1-7-7l1-1",
  lock: "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3",
  microphone: "M9 6a3 3 0 0 1 6 0v5a3 3 0 0 1-6 0zM5 11a7 7 0 0 0 14 0M12 18v3",
  minus: "M5 12h14",
  more: "M5 11.5v1h1v-1zM11.5 11.5v1h1v-1zM18 11.5v1h1v-1z",
  mute: "M6 10v4l-2 3h12M18 13v-3a6 6 0 0 0-9-5M10 21h4M3 3l18 18",
  pause: "M8 5v14M16 5v14",
  pin: "M8 4h8M9 4v6l-3 5h12l-3-5V4M12 15v6",
  play: "M8 5v14l11-7z",
  plus: "M12 5v14M5 12h14",
  reply: "m9 5-5 5 5 5M4 10h9c5 0 7 3 7 9",
  retry: "M19 12a7 7 0 1 1-2-5l2 2m0-5v5h-5",
  search: "M11 4a7 7 0 1 0 0 14 7 7 0 0 0 0-14M16 16l5 5",
  send: "M12 19V5m-6 6 6-6 6 6",
  settings:
    "M4 7h9m4 0h3M4 17h3m4 0h9M15 5a2 2 0 1 0 0 4 2 2 0 0 0 0-4M9 15a2 2 0 1 0 0 4 2 2 0 0 0 0-4",
  shield: "M12 3 5 6v6c0 4 3 7.5 7 9 4-1.5 7-5 7-9V6zM9 12l2 2 4-4",
  smile: `${RING}M9 10v.01M15 10v.01M8.5 14c2 3 5 3 7 0`,
  stop: "M7 7h10v10H7z",
  thread: "M6 4h12a2 2 0 0 1 2 2v9a2 2 0 0 1-2 2H9l-5 4V6a2 2 0 0 1 2-2M8 9h8M8 12.5h5",
  unread: "M13 6H3v13h17v-7M3 7l8 7 4-3M19 4a2 2 0 1 0 0 4 2 2 0 0 0 0-4",
  trash: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name, label }: { name: IconName; label?: string }) {
  return (
    <svg
      class="icon"
      data-icon={name}
      viewBox="0 0 24 24"
      role="img"
      aria-label={label}
      aria-hidden={!label}
    >
      <path d={PATHS[name]} />
    </svg>
  );
}

type Props = { icon: IconName; label: string } & ComponentProps<"button">;

export function IconButton({ icon, label, class: kind = "", ...rest }: Props) {
  return (
    <button type="button" class={`icon-button ${kind}`} aria-label={label} title={label} {...rest}>
      <Icon name={icon} />
    </button>
  );
}
