// A picker for common emoji. The field below it accepts any other emoji from the system's picker.

import { t } from "../../text/language.ts";
import { close, Dialog, moveFocus, show } from "../controls/dialog.tsx";

const COLUMNS = 8;
const EMOJI = `👍 🧡 😂 🎉 🔥 👀 🙏 ✅
  😀 😊 😍 😉 😅 😎 🥳 🤗
  🤔 😮 😢 😬 😴 🙃 😡 🤯
  👋 👏 🙌 💪 🤝 🤞 👌 👎
  ✨ 💯 🚀 💡 ☕ 🍰 🌱 🌙`.split(/\s+/);

export function pickEmoji(anchor: Element, onPick: (emoji: string) => void): void {
  const pick = (emoji?: string) => {
    if (!emoji) return;
    close();
    onPick(emoji);
  };
  show(
    <Dialog title={t.emoji} anchor={anchor}>
      <div
        class="emoji"
        role="toolbar"
        aria-label={t.emoji}
        onKeyDown={(event) => moveFocus(event, COLUMNS)}
      >
        {EMOJI.map((emoji, index) => (
          <button
            key={emoji}
            type="button"
            class="icon-button"
            tabIndex={index === 0 ? 0 : -1}
            onClick={() => pick(emoji)}
          >
            {emoji}
          </button>
        ))}
      </div>
      <input
        type="text"
        aria-label={t.otherEmoji}
        placeholder={t.otherEmoji}
        onInput={({ currentTarget }) => pick(/\p{RGI_Emoji}/v.exec(currentTarget.value)?.[0])}
      />
    </Dialog>,
  );
}
