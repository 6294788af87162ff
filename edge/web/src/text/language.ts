// The language of the page. English is bundled with the first load, and the others load on demand.

import { signal } from "@preact/signals";
import { storedSignal } from "../storage/local.ts";
import { type Catalog, en } from "./en.ts";

export const LANGUAGES = { en: "English", de: "Deutsch", ar: "العربية" };
type Language = keyof typeof LANGUAGES;

const LOADERS: Record<Language, () => Promise<Catalog>> = {
  en: async () => en,
  de: async () => (await import("./de.ts")).de,
  ar: async () => (await import("./ar.ts")).ar,
};

/** Returns the first language among these BCP 47 tags that the page has. */
export function chooseLanguage(tags: readonly string[]): Language {
  const codes = tags.map((tag) => tag.slice(0, 2).toLowerCase());
  return codes.find((code): code is Language => code in LANGUAGES) ?? "en";
}

export const language = storedSignal("language", chooseLanguage(navigator.languages));
const catalog = signal(en);

/** The current catalogue. A view that reads it renders again when the language changes. */
export const t = new Proxy(en, { get: (_, key: keyof Catalog) => catalog.value[key] });

export async function loadLanguage(): Promise<void> {
  const requested = language.value;
  const loaded = await LOADERS[requested]();
  if (requested !== language.value) return;
  catalog.value = loaded;
  document.documentElement.lang = requested;
  document.documentElement.dir = requested === "ar" ? "rtl" : "ltr";
}

/** Wraps a name in Unicode bidi isolates, like `<bdi>`, for use inside a sentence. */
export function isolate(name: string): string {
  return `\u2068${name}\u2069`;
}

/** Returns a catalogue like `t` for a part of the page that loads with its own texts. */
export function translated<T extends object>(catalogs: Record<Language, T>): T {
  return new Proxy(catalogs.en, { get: (_, key) => catalogs[language.value][key as keyof T] });
}
