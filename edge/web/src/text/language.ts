// The language of the page. English comes with the first load, the others on demand.

import { signal } from "@preact/signals";
import { stored } from "../storage/local.ts";
import { type Catalog, en } from "./en.ts";

export const LANGUAGES = { en: "English", de: "Deutsch", ar: "العربية" };
type Language = keyof typeof LANGUAGES;

const LOADERS: Record<Language, () => Promise<Catalog>> = {
  en: async () => en,
  de: async () => (await import("./de.ts")).de,
  ar: async () => (await import("./ar.ts")).ar,
};

const preferred = navigator.languages
  .map((tag) => tag.slice(0, 2))
  .find((tag): tag is Language => tag in LANGUAGES);

export const language = stored<Language>("language", preferred ?? "en");
const catalog = signal(en);

/** The current catalogue. A view that reads it follows a change of language. */
export const t = new Proxy(en, { get: (_, key: keyof Catalog) => catalog.value[key] });

export async function loadLanguage(): Promise<void> {
  const wanted = language.value;
  const loaded = await LOADERS[wanted]();
  if (wanted !== language.value) return;
  catalog.value = loaded;
  document.documentElement.lang = wanted;
  document.documentElement.dir = wanted === "ar" ? "rtl" : "ltr";
}

/** As `<bdi>`, for a name inside a sentence. */
export function isolate(name: string): string {
  return `\u2068${name}\u2069`;
}
