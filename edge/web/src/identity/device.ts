// Devices have no name in the protocol, so a browser's id includes its product and system.

/** In order of precedence, because user agents also name their ancestors. */
const BROWSERS = {
  Edge: /Edg/,
  Opera: /OPR/,
  Firefox: /Firefox|FxiOS/,
  Chrome: /Chrome|CriOS/,
  Safari: /Safari/,
};
const SYSTEMS = {
  iPhone: /iPhone/,
  iPad: /iPad/,
  Android: /Android/,
  ChromeOS: /CrOS/,
  Windows: /Windows/,
  macOS: /Macintosh/,
  Linux: /Linux/,
};

export function newDeviceId(): string {
  const names = [BROWSERS, SYSTEMS].flatMap(
    (table) => Object.entries(table).find(([, mark]) => mark.test(navigator.userAgent))?.[0] ?? [],
  );
  return ["web", ...names, crypto.randomUUID().slice(0, 8)].join("-");
}

/** Returns `undefined` for the id of another client. */
export function parseDeviceId(id: string): { browser: string; system: string } | undefined {
  const [, browser, system] = /^web-([A-Za-z]+)-([A-Za-z]+)-\w{8}$/.exec(id) ?? [];
  return browser && system ? { browser, system } : undefined;
}
