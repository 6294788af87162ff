/** The illustration on the sign-in page and in empty views. */
export function Fireplace() {
  return (
    <svg class="fireplace" viewBox="0 0 200 172" aria-hidden="true">
      <path class="bricks" d="M30 158V86a70 70 0 0 1 140 0v72" pathLength="149" />
      <path fill="#2e1c14" d="M44 158V86a56 56 0 0 1 112 0v72z" />
      <circle fill="#f2762e" opacity=".12" cx="100" cy="108" r="50" />
      <circle fill="#f2762e" opacity=".14" cx="100" cy="114" r="38" />
      <g class="flame">
        <path
          fill="#f2762e"
          d="M102 58c2 22 28 30 28 56a30 28 0 0 1-60 0c0-10 4-18 10-24 2 6 4 8 8 10-2-18 2-32 14-42z"
        />
        <path fill="#ffd28a" d="M100 102c4 10 14 14 14 26a14 14 0 0 1-28 0c0-10 10-14 14-26z" />
      </g>
      <g stroke-linecap="round">
        <path stroke="#ffd28a" stroke-width="3" d="M80 70v.1M120 60v.1M129 79v.1" />
        <path stroke="#7d4a2d" stroke-width="10" d="m68 140 64 12" />
        <path stroke="#a2643c" stroke-width="10" d="m68 152 64-12" />
        <path stroke="#a2643c" stroke-width="8" d="M12 165h176" />
      </g>
    </svg>
  );
}
