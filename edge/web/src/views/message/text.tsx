import { memo } from "preact/compat";
import { emojiText, mentionName } from "../../model/mentions.ts";
import { markdown } from "../../text/markdown.tsx";
import { bodyNames, EVERYONE, namesIn } from "../../text/mentions.ts";
import { showProfile } from "../dialogs/lazy.tsx";
import { CodeBlock } from "./code-block.tsx";

// Uses `memo` instead of `useMemo`: a cached element references its first parent, and would retain
// every row that has scrolled by.
export const Text = memo(({ body, mentions }: { body: string; mentions?: string[] }) => {
  const names = bodyNames(mentions);
  return markdown(body, {
    names: namesIn(body, names),
    mention: (name) => <Mention user={names.get(name) ?? name} />,
    shortcode: emojiText,
    code: (text, language) => <CodeBlock text={text} language={language} />,
  });
});

function Mention({ user }: { user: string }) {
  const name = <bdi class="mention">@{mentionName(user)}</bdi>;
  if (user === EVERYONE) return name;
  return (
    <button type="button" onClick={() => showProfile(user)}>
      {name}
    </button>
  );
}
