// The entry point: loads the language, signs in, then starts the chat.

import { render } from "preact";
import { runEmbedded } from "./embed/embedded.tsx";
import { acceptHost, isEmbedded } from "./embed/host.ts";
import { type Account, lastAccount, watchEndedLogins } from "./identity/account.ts";
import { refreshConfig } from "./identity/config.ts";
import { captureLink, pendingLink } from "./identity/link.ts";
import { installWorker } from "./install.ts";
import { start } from "./model/start.ts";
import { navigate, paths, route } from "./route.ts";
import { language, loadLanguage } from "./text/language.ts";
import { App } from "./views/app.tsx";
import { routeKeys } from "./views/keyboard.ts";
import { SignIn } from "./views/sign-in.tsx";
import "./styles/index.css";

const root = document.getElementById("root") as HTMLElement;

async function main(): Promise<void> {
  // Remove a provider's authorization code from the address bar before anything else runs.
  const params = new URLSearchParams(location.search);
  history.replaceState(null, "", `/${location.hash}`);
  const link = pendingLink();
  addEventListener("hashchange", () => captureLink() && location.reload());
  const configLoaded = refreshConfig();
  routeKeys();
  installWorker();
  void watchEndedLogins();
  await loadLanguage().catch((error) => console.warn("the page stays in English", error));
  language.subscribe(loadLanguage);

  const promptSignIn = async (error?: Error) => {
    await configLoaded;
    return new Promise<Account>((resolve) =>
      render(<SignIn error={error} link={link} onDone={resolve} />, root),
    );
  };
  const known = link ? undefined : await knownAccount(params).catch(promptSignIn);
  await start(known ?? (await promptSignIn()));
  if (route.value.view === "login") navigate(paths.home, { replace: true });
  route.subscribe(({ view }) => view === "login" && location.reload());
  render(<App />, root);
}

async function knownAccount(params: URLSearchParams): Promise<Account | undefined> {
  const signedIn =
    params.has("state") && (await (await import("./identity/oidc.ts")).complete(params));
  if (signedIn) return signedIn;
  const last = lastAccount();
  return route.value.view === "login" && route.value.user !== last?.user ? undefined : last;
}

async function mainInFrame(): Promise<void> {
  // A link in the frame was opened in a new tab.
  if (parent === window) return location.replace(`/${location.hash}`);
  routeKeys();
  await runEmbedded(await acceptHost(), root);
}

if (isEmbedded) mainInFrame();
else main();
