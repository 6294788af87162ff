/**
 * Makes the devices of an MLS group match the members of its conversation: creates the group, joins
 * it, adds new members and commits the removals that the server has proposed.
 *
 * The server accepts one commit for each epoch. A device that loses the race reads the winning
 * commit from the log and plans again.
 */

import { newMessageId } from "../index.ts";
import { isOutdated, isRejection, tryLater } from "./context.ts";
import { storeKeyPackage } from "./device.ts";
import {
  type Commit,
  type DeviceName,
  Group,
  isSameDevice,
  type Leaf,
  newKeyPackage,
  ownerOf,
} from "./group.ts";
import type { Replica } from "./replica.ts";

/** The protocol's limit on additions in one commit. */
const ADDS_MAX = 100;
const CLAIM_USERS_MAX = 25;
/** Rounds without an accepted commit, after which the caller has to try again later. */
const FAILURES_MAX = 8;
/** A device that sends replaces its leaf key this often, which locks out a thief of its old keys. */
const LEAF_UPDATE_MS = 7 * 86_400_000;
const JOIN_REQUEST_INTERVAL_MS = 60_000;

type View = Awaited<ReturnType<typeof readView>>;

interface Addition extends DeviceName {
  keyPackage: string;
}

/** The key packages claimed during one review. They stay usable if a commit loses its race. */
interface Claims {
  users: Set<string>;
  additions: Addition[];
  /** Set if the server rejects the additions. Those devices then have to join by themselves. */
  isRejected?: boolean;
}

/**
 * Reviews the group of a replica that has caught up. Unless `isSending` is set, it leaves the
 * creation of the group to a device that needs it. Throws if the device could not join.
 */
export async function review(replica: Replica, isSending: boolean): Promise<void> {
  const { saved } = replica;
  const claims: Claims = { users: new Set(), additions: [] };
  let mayJoinExternally = true;
  let isExternal = false;
  for (let failures = 0; failures < FAILURES_MAX; failures++) {
    if (saved.pending) {
      const hasAdditions = saved.pending.body.welcome !== undefined;
      const { isAccepted, refusal } = await submit(replica);
      if (isAccepted) failures = 0;
      // Only a member's commit can follow some epochs, and no addition may block a send.
      if (refusal && hasAdditions) claims.isRejected = true;
      else if (refusal && isExternal) mayJoinExternally = false;
      else if (refusal && !isOutdated(refusal)) throw refusal;
    }
    const isLeafOld = isSending && Date.now() - (saved.leafUpdatedAtMs ?? 0) > LEAF_UPDATE_MS;
    if (replica.group && !saved.needsReview && !isLeafOld) return;
    await reportBroken(replica);
    const view = await readView(replica);
    if (view.ver !== saved.ver) await replica.catchUp(view.ver);
    const { group } = replica;
    if (group && (group.epoch !== view.mls_epoch || saved.generation !== view.generation)) {
      if (view.ver === saved.ver) replica.leave();
      continue;
    }
    let commit: Commit | undefined;
    if (group) {
      commit = await plan(replica, group, view, claims);
      if (!commit && isLeafOld) commit = await group.commit([], []);
    } else if (view.mls_epoch > 0) {
      commit = mayJoinExternally ? await joinExternally(replica, view) : undefined;
      if (!commit) return requestJoin(replica);
    } else if (isSending) {
      saved.addsOwnDevices = true;
      const created = await Group.create(view.group_id, replica.context.identity);
      commit = (await plan(replica, created, view, claims)) ?? (await created.commit([], []));
    }
    if (!commit) {
      if (view.ver !== saved.ver) continue;
      Object.assign(saved, { needsReview: false, addsOwnDevices: false });
      return replica.save();
    }
    const { groupInfo: group_info, next, ...handshake } = commit;
    const body = { ...handshake, group_info, client_msg_id: newMessageId() };
    saved.pending = { body, generation: view.generation, mlsEpoch: next.epoch, group: next.save() };
    await replica.save();
    isExternal = !group && view.mls_epoch > 0;
  }
  throw tryLater("the encrypted group keeps changing");
}

function readView({ context, request }: Replica) {
  return context.http.get("/v1/conversations/{id}/mls", request);
}

/**
 * Sends the pending commit, and reads its outcome from the log. `refusal` is the error of a commit
 * that was rejected although it did not lose a race.
 */
async function submit(replica: Replica): Promise<{ isAccepted: boolean; refusal?: unknown }> {
  const { saved, context, request } = replica;
  if (!saved.pending) return { isAccepted: false };
  const { ver } = saved;
  const { body } = saved.pending;
  let rejection: unknown;
  const ack = await context.http
    .post("/v1/conversations/{id}/mls", { ...request, body })
    .catch((error) => {
      if (!isRejection(error)) throw error;
      rejection = error;
    });
  await (ack ? replica.catchUp(ack.ver) : replica.catchUpWithHome());
  if (saved.pending) {
    saved.pending = undefined;
    await replica.save();
  }
  const hasLostRace = isOutdated(rejection) && saved.ver !== ver;
  return { isAccepted: ack !== undefined, refusal: hasLostRace ? undefined : rejection };
}

/** Builds the next commit that the group needs, if any. */
async function plan(
  replica: Replica,
  group: Group,
  view: View,
  claims: Claims,
): Promise<Commit | undefined> {
  const { identity } = replica.context;
  const { leaves } = group;
  const proposals = view.proposals
    .map(({ user_id: user, device_id: device, ...rest }) => ({ user, device, ...rest }))
    .filter((it) => !isSameDevice(it, identity));
  const requested = proposals.flatMap(({ kind, key_package: keyPackage, user, device }) =>
    kind === "add" && keyPackage ? { user, device, keyPackage } : [],
  );
  const members = await readMembers(replica);
  const present = new Set(leaves.map(({ user }) => user));
  if (replica.saved.addsOwnDevices) present.delete(identity.user);
  await claim(
    replica,
    claims,
    [...members].filter((user) => !present.has(user)),
  );
  // One of the user's own devices may have lost its keys, and published new ones.
  const hasNewKey = (it: Addition, leaf: Leaf) =>
    it.user === identity.user &&
    it.device !== identity.device &&
    ownerOf(it.keyPackage).signatureKey !== leaf.signatureKey;
  const claimed = claims.additions.filter(
    (it) =>
      !requested.some((other) => isSameDevice(it, other)) &&
      !leaves.some((leaf) => isSameDevice(it, leaf) && !hasNewKey(it, leaf)),
  );
  let additions = [...requested, ...claimed]
    .filter(({ user }) => members.has(user) && !claims.isRejected)
    .slice(0, ADDS_MAX);

  const build = async (added: Addition[]) => {
    for (const it of added)
      if (!isSameDevice(ownerOf(it.keyPackage), it)) throw new Error("another device's package");
    // A device that requests to be added although it has a leaf has lost its keys.
    const replaced = [...proposals.filter(({ kind }) => kind === "remove"), ...added];
    const removed = leaves.filter((leaf) => replaced.some((it) => isSameDevice(it, leaf)));
    const keyPackages = added.map(({ keyPackage }) => keyPackage);
    return added.length + removed.length > 0 ? group.commit(keyPackages, removed) : undefined;
  };
  try {
    return await build(additions);
  } catch {
    // One unusable key package must not keep the other devices out, or block a removal.
    for (const addition of additions) {
      await build([addition]).catch(() => {
        additions = additions.filter((it) => it !== addition);
        claims.additions = claims.additions.filter((it) => it !== addition);
      });
    }
    return build(additions);
  }
}

async function readMembers({ context, request }: Replica): Promise<Set<string>> {
  const members = new Set<string>();
  let members_after: string | undefined;
  do {
    const page = await context.http.get("/v1/groups/{id}", {
      ...request,
      query: { members_after },
    });
    for (const { user_id } of page.members) members.add(user_id);
    members_after = page.members_next ?? undefined;
  } while (members_after);
  return members;
}

/** Claims one key package for each device of these users, once in a review. */
async function claim(replica: Replica, claims: Claims, users: string[]): Promise<void> {
  const { http, signal } = replica.context;
  const unclaimed = users.filter((user) => !claims.users.has(user));
  while (unclaimed.length > 0) {
    const user_ids = unclaimed.splice(0, CLAIM_USERS_MAX);
    const response = await http
      .post("/v1/key-packages/claim", { body: { user_ids }, signal })
      .catch((error) => (isRejection(error) ? { key_packages: [] } : Promise.reject(error)));
    for (const user of user_ids) claims.users.add(user);
    for (const { user_id: user, device_id: device, key_package } of response.key_packages)
      claims.additions.push({ user, device, keyPackage: key_package });
  }
}

async function joinExternally(replica: Replica, view: View): Promise<Commit | undefined> {
  const { saved, context } = replica;
  if (!view.group_info) return undefined;
  saved.addsOwnDevices ||= !view.devices.some(({ user_id }) => user_id === context.identity.user);
  return Group.joinExternally(view.group_info, context.identity).catch(() => undefined);
}

/** Requests that a device in the group adds this one. Always throws, because that takes time. */
async function requestJoin(replica: Replica): Promise<never> {
  const { saved, context, request } = replica;
  if (Date.now() - (saved.joinRequestedAtMs ?? 0) > JOIN_REQUEST_INTERVAL_MS) {
    const own = await newKeyPackage(context.identity);
    storeKeyPackage(replica.transaction, own);
    await replica.save();
    const body = { client_msg_id: newMessageId(), key_package: own.keyPackage };
    await context.http.post("/v1/conversations/{id}/mls/join", { ...request, body });
    saved.joinRequestedAtMs = Date.now();
    await replica.save();
  }
  throw tryLater("waiting for another device to add this one to the encrypted group");
}

/** The server resets the group, unless other commits have followed the broken one. */
async function reportBroken(replica: Replica): Promise<void> {
  const { saved, context, request } = replica;
  const { broken } = saved;
  if (!broken) return;
  const body = {
    client_msg_id: newMessageId(),
    generation: broken.generation,
    mls_epoch: broken.mlsEpoch,
    device_id: context.identity.device,
  };
  await context.http
    .post("/v1/conversations/{id}/mls/unprocessable", {
      path: request.path,
      signal: request.signal,
      body,
    })
    .catch((error) => isRejection(error) || Promise.reject(error));
  saved.broken = undefined;
  await replica.save();
}
