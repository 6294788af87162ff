// Sign-in with a built-in account. All tabs share one login in the vault, and use it under a lock.
// Loaded only for such an account.

import { type Failure, Http, type TokenSource } from "@hearth/client";
import { Accounts, type Login, type LoginStore, SignedOutError } from "@hearth/client/accounts";
import { readStored, writeStored } from "../storage/local.ts";
import {
  type Account,
  ENDED,
  endedAccounts,
  eraseAccount,
  loginEnded,
  saveSignIn,
  scopeOf,
  signInNotice,
  wipedDevice,
} from "./account.ts";
import { edgeUrls } from "./config.ts";
import { newDeviceId } from "./device.ts";
import { deleteSecret, readSecret, saveSecret } from "./vault.ts";

/** Kept short, because the user is waiting to be signed out. */
const LOGOUT_TIMEOUT_MS = 3_000;
/** A key within the account's scope. */
const SIGN_IN = "sign-in";

/** Outlives an expired login, so that the next one continues as the same device. */
interface SignIn {
  account: Account;
  /** Differs for each sign-in, so that other tabs get a storage event. */
  startedMs: number;
}

export interface Credentials {
  tenant?: string;
  username: string;
  password: string;
}

/** The login, while the browser refuses to store it. */
let unsaved: Login | undefined;
let session: Accounts | undefined;

/** `prepare` creates the account or resets its password. */
export async function logIn(
  { tenant, username, password }: Credentials,
  prepare?: (accounts: Accounts) => Promise<unknown>,
): Promise<Account> {
  // A removed device must not continue with its keys.
  await wipeSignedOut();
  return withLock(async () => {
    const accounts = new Accounts({ edges: edgeUrls(), tenant });
    await prepare?.(accounts);
    const device = earlierDevice(tenant, username) ?? newDeviceId();
    const login = await accounts.logIn({ username, password, device_id: device });
    const account = { user: login.user_id, tenant, username, device };
    await storeOf(scopeOf(account)).save(login);
    await forgetEnded(scopeOf(account));
    writeStored(scopeOf(account) + SIGN_IN, { account, startedMs: Date.now() } satisfies SignIn);
    return saveSignIn(account);
  });
}

/** Sets `loginEnded` if the server no longer accepts the login. An outage never does. */
export function token(account: Account, request: Parameters<TokenSource>[0]): Promise<string> {
  const scope = scopeOf(account);
  return withLock(async () => {
    session ??= openSession(account);
    const login = await storeOf(scope).load();
    try {
      return await session.token(request);
    } catch (error) {
      if ((error as Failure).code !== "unauthenticated") throw error;
      const cause = causeOfEnd(scope, error);
      // The other tabs must not mistake the missing login for an expired one.
      if (cause === "revoked") writeStored(scope + SIGN_IN, undefined);
      if (cause === "expired" && login) {
        await saveSecret(scope + ENDED, login.refresh_token);
        writeStored(scope + ENDED, account);
      }
      loginEnded.value ??= cause;
      throw error;
    }
  });
}

/** Also removes the device, whose keys are being deleted, from its encrypted conversations. */
export function logOut(account: Account): Promise<void> {
  return withLock(async () => {
    const edges = edgeUrls();
    const accounts = new Accounts({
      edges,
      tenant: account.tenant,
      store: storeOf(scopeOf(account)),
      fetch: (url, init) => fetch(url, { ...init, signal: AbortSignal.timeout(LOGOUT_TIMEOUT_MS) }),
    });
    const http = new Http({ edges, token: accounts.token, httpTimeoutMs: LOGOUT_TIMEOUT_MS });
    const path = { device_id: account.device ?? "" };
    // Either request ends the login. If both fail, our only copy of it is deleted anyway.
    await http.delete("/v1/devices/{device_id}", { path }).catch(() => {});
    await accounts.logOut().catch(() => {});
    await forgetEnded(scopeOf(account));
  });
}

/** Deletes the data of the ended logins whose devices have been signed out or removed since. */
export async function wipeSignedOut(): Promise<void> {
  for (const account of endedAccounts()) {
    const refresh_token = await readSecret(scopeOf(account) + ENDED);
    const accounts = new Accounts({ edges: edgeUrls(), tenant: account.tenant });
    if (refresh_token && (await accounts.isSignedOut({ refresh_token }).catch(() => false))) {
      wipedDevice.value = account.device;
      await eraseAccount(account);
      signInNotice.value = "revoked";
    }
  }
}

function forgetEnded(scope: string): Promise<void> {
  writeStored(scope + ENDED, undefined);
  return deleteSecret(scope + ENDED);
}

function openSession(account: Account): Accounts {
  const scope = scopeOf(account);
  // A new sign-in in another tab may have closed this tab's connection.
  addEventListener("storage", ({ key, newValue }) => {
    if (key === scope + SIGN_IN && newValue) location.reload();
  });
  return new Accounts({ edges: edgeUrls(), tenant: account.tenant, store: storeOf(scope) });
}

/**
 * A login also ends with age, a new password, a deactivation or a restore, or if the device sleeps
 * through the response to a refresh. None of these must cost the user their encryption keys.
 */
function causeOfEnd(scope: string, error: unknown): typeof loginEnded.value {
  if (!readStored(scope + SIGN_IN)) return "removed";
  return error instanceof SignedOutError ? "revoked" : "expired";
}

function storeOf(scope: string): LoginStore {
  return {
    load: async () => unsaved ?? JSON.parse((await readSecret(scope)) ?? "null") ?? undefined,
    async save(login) {
      const text = login && JSON.stringify(login);
      await (text ? saveSecret(scope, text) : deleteSecret(scope));
      unsaved = (await readSecret(scope)) === text ? undefined : login;
    },
  };
}

function earlierDevice(tenant: string | undefined, username: string): string | undefined {
  const fold = (name = "") => name.normalize("NFKC").toLowerCase();
  return Object.keys(localStorage)
    .filter((key) => key.endsWith(`/${SIGN_IN}`))
    .flatMap((key) => readStored<SignIn>(key)?.account ?? [])
    .find((it) => it.tenant === tenant && fold(it.username) === fold(username))?.device;
}

async function withLock<T>(work: () => Promise<T>): Promise<T> {
  return navigator.locks.request("hearth/login", work);
}
