type Forms = Partial<Record<Intl.LDMLPluralRule, string>> & { other: string };

/** Chooses a form by the language's plural rules. `#` is replaced by the number. */
export function plural(language: string, forms: Forms): (count: number) => string {
  const rules = new Intl.PluralRules(language);
  return (count) =>
    (forms[rules.select(count)] ?? forms.other).replace("#", count.toLocaleString(language));
}
