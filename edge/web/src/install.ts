// Registers the service worker. Its URL is the page's only use of a Trusted Types policy.

interface Policy {
  createScriptURL(url: string): string;
}
declare const trustedTypes: { createPolicy(name: string, rules: Policy): Policy } | undefined;

export function installWorker(): void {
  if (import.meta.env.DEV) return;
  const rules: Policy = { createScriptURL: () => "/sw.js" };
  const policy =
    typeof trustedTypes === "undefined" ? rules : trustedTypes.createPolicy("hearth", rules);
  navigator.serviceWorker
    ?.register(policy.createScriptURL(""))
    .catch((error) => console.warn("the page will not start offline", error));
}
