import { useEffect, useState } from "preact/hooks";

const TYPING_PAUSE_MS = 200;

/** Returns a search field, and its text as of the last pause in typing. */
export function useSearch(label: string) {
  const [text, setText] = useState("");
  const [query, setQuery] = useState("");
  useEffect(() => {
    const timer = setTimeout(() => setQuery(text.trim()), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [text]);
  const field = (
    <input
      type="search"
      autocomplete="off"
      maxLength={128}
      aria-label={label}
      placeholder={label}
      value={text}
      onInput={({ currentTarget }) => setText(currentTarget.value)}
    />
  );
  return { field, query };
}
