/**
 * One epoch of an MLS group (RFC 9420) with cipher suite 1. This is the only module that uses
 * ts-mls. Every operation returns a new `Group`, and MLS objects are base64 of their `MLSMessage`.
 */

import type { ClientConfig } from "ts-mls/clientConfig.js";
import { defaultClientConfig } from "ts-mls/clientConfig.js";
import {
  type ClientState,
  createGroup,
  decodeGroupState,
  encodeGroupState,
  joinGroup,
} from "ts-mls/clientState.js";
import {
  createCommit,
  createGroupInfoWithRatchetTree,
  joinGroupExternal,
} from "ts-mls/createCommit.js";
import { createApplicationMessage } from "ts-mls/createMessage.js";
import type { Credential } from "ts-mls/credential.js";
import { type CiphersuiteImpl, getCiphersuiteFromName } from "ts-mls/crypto/ciphersuite.js";
import { defaultCryptoProvider } from "ts-mls/crypto/implementation/default/provider.js";
import { ratchetTreeFromExtension } from "ts-mls/groupInfo.js";
import { generateKeyPackageWithKey, makeKeyPackageRef } from "ts-mls/keyPackage.js";
import {
  decodeMlsMessage,
  encodeMlsMessage,
  type MLSMessage,
  type MlsMessageContent,
} from "ts-mls/message.js";
import { decryptSenderData } from "ts-mls/privateMessage.js";
import { processPrivateMessage, processPublicMessage } from "ts-mls/processMessages.js";
import type { Proposal } from "ts-mls/proposal.js";
import { emptyPskIndex } from "ts-mls/pskIndex.js";
import type { RatchetTree } from "ts-mls/ratchetTree.js";
import { type Bytes, concat, fromBase64, fromUtf8, toBase64, toUtf8 } from "./bytes.ts";

const SUITE = "MLS_128_DHKEMX25519_AES128GCM_SHA256_Ed25519";
export const KEY_PACKAGE_LIFETIME_MS: number = 60 * 86_400_000;
/** A key package is valid from this long before its creation, for peers whose clock is behind. */
const CLOCK_SKEW_MS = 86_400_000;

export interface DeviceName {
  user: string;
  device: string;
}

export interface Identity extends DeviceName {
  publicKey: string;
  signKey: string;
}

export interface Leaf extends DeviceName {
  index: number;
  signatureKey: string;
}

export interface OwnKeyPackage {
  /** The hash by which a Welcome refers to the package. */
  ref: string;
  keyPackage: string;
  initKey: string;
  leafKey: string;
}

/** A commit for the server, and the group that results if the server accepts it. */
export interface Commit {
  commit: string;
  welcome?: string;
  groupInfo: string;
  next: Group;
}

const CONFIG: ClientConfig = {
  ...defaultClientConfig,
  // Catching up skips deleted messages, and returns an edit in the place of its original. The
  // server accepts messages of the two previous epochs.
  keyRetentionConfig: {
    retainKeysForGenerations: 1_000,
    maximumForwardRatchetSteps: 1_000,
    retainKeysForEpochs: 2,
  },
  // A device that has lost its keys is still the same client.
  keyPackageEqualityConfig: {
    compareKeyPackages: (a, b) => isSameClient(a.leafNode.credential, b.leafNode.credential),
    compareKeyPackageToLeafNode: (a, b) => isSameClient(a.leafNode.credential, b.credential),
  },
  authService: { validateCredential: async (credential) => nameOf(credential).device !== "" },
};

let loadedSuite: Promise<CiphersuiteImpl> | undefined;

function suite(): Promise<CiphersuiteImpl> {
  loadedSuite ??= defaultCryptoProvider.getCiphersuiteImpl(getCiphersuiteFromName(SUITE));
  return loadedSuite;
}

export class Group {
  readonly #state: ClientState;

  private constructor(state: ClientState) {
    this.#state = state;
  }

  static async create(groupId: string, identity: Identity): Promise<Group> {
    const { publicPackage, privatePackage } = await generate(identity);
    const id = fromBase64(groupId);
    return new Group(
      await createGroup(id, publicPackage, privatePackage, [], await suite(), CONFIG),
    );
  }

  static async join(welcome: string, own: OwnKeyPackage, identity: Identity): Promise<Group> {
    const keys = {
      initPrivateKey: fromBase64(own.initKey),
      hpkePrivateKey: fromBase64(own.leafKey),
      signaturePrivateKey: fromBase64(identity.signKey),
    };
    const state = await joinGroup(
      decode(welcome, "mls_welcome").welcome,
      decode(own.keyPackage, "mls_key_package").keyPackage,
      keys,
      emptyPskIndex,
      await suite(),
      undefined,
      undefined,
      CONFIG,
    );
    return new Group(state);
  }

  /** Builds an external commit. It replaces the device's old leaf, if there is one. */
  static async joinExternally(encodedInfo: string, identity: Identity): Promise<Commit> {
    const { groupInfo } = decode(encodedInfo, "mls_group_info");
    const { publicPackage, privatePackage } = await generate(identity);
    const leaves = leavesOf(ratchetTreeFromExtension(groupInfo) ?? []);
    const { publicMessage, newState } = await joinGroupExternal(
      groupInfo,
      publicPackage,
      privatePackage,
      leaves.some((leaf) => isSameDevice(leaf, identity)),
      await suite(),
      undefined,
      CONFIG,
    );
    const next = new Group(newState);
    const commit = encode({ wireformat: "mls_public_message", publicMessage });
    return { commit, groupInfo: await next.#groupInfo(), next };
  }

  static restore(saved: string): Group {
    const [state] = decodeGroupState(fromBase64(saved), 0) ?? [];
    if (!state) throw new Error("the saved MLS group is corrupt");
    return new Group({ ...state, clientConfig: CONFIG });
  }

  save(): string {
    return toBase64(encodeGroupState(this.#state));
  }

  get epoch(): number {
    return Number(this.#state.groupContext.epoch);
  }

  get leaves(): Leaf[] {
    return leavesOf(this.#state.ratchetTree);
  }

  /** Commits additions and removals by value. An empty commit replaces this device's leaf key. */
  async commit(keyPackages: string[], removed: Leaf[]): Promise<Commit> {
    const extraProposals = [
      ...removed.map(
        ({ index }): Proposal => ({ proposalType: "remove", remove: { removed: index } }),
      ),
      ...keyPackages.map((text): Proposal => {
        const { keyPackage } = decode(text, "mls_key_package");
        return { proposalType: "add", add: { keyPackage } };
      }),
    ];
    const { newState, commit, welcome } = await createCommit(
      { state: this.#state, cipherSuite: await suite() },
      { extraProposals, wireAsPublicMessage: true, ratchetTreeExtension: true },
    );
    const next = new Group(newState);
    return {
      commit: toBase64(encodeMlsMessage(commit)),
      welcome: welcome && encode({ wireformat: "mls_welcome", welcome }),
      groupInfo: await next.#groupInfo(),
      next,
    };
  }

  /** Applies another device's commit. Returns `undefined` if it removes this device. */
  async process(commit: string): Promise<Group | undefined> {
    const { publicMessage } = decode(commit, "mls_public_message");
    if (publicMessage.content.contentType !== "commit") throw new Error("not a commit");
    const { newState } = await processPublicMessage(
      this.#state,
      publicMessage,
      emptyPskIndex,
      await suite(),
    );
    return newState.groupActiveState.kind === "active" ? new Group(newState) : undefined;
  }

  async encrypt(data: Bytes, tag: Bytes): Promise<{ ciphertext: string; next: Group }> {
    const result = await createApplicationMessage(this.#state, data, await suite(), tag);
    const { privateMessage, newState } = result;
    const ciphertext = encode({ wireformat: "mls_private_message", privateMessage });
    return { ciphertext, next: new Group(newState) };
  }

  /** Returns the application data, its authenticated data, and the user who signed them. */
  async decrypt(
    ciphertext: string,
  ): Promise<{ data: Uint8Array; tag: Uint8Array; user?: string; next: Group }> {
    const { privateMessage: message } = decode(ciphertext, "mls_private_message");
    const state = this.#state;
    const keys =
      message.epoch === state.groupContext.epoch
        ? { ratchetTree: state.ratchetTree, senderDataSecret: state.keySchedule.senderDataSecret }
        : state.historicalReceiverData.get(message.epoch);
    if (!keys || message.contentType !== "application") throw new Error("no key for the message");
    const result = await processPrivateMessage(state, message, emptyPskIndex, await suite());
    if (result.kind !== "applicationMessage") throw new Error("not an application message");
    // The library verifies the signature of this leaf, but does not return its index.
    const sender = await decryptSenderData(message, keys.senderDataSecret, await suite());
    const node = sender && keys.ratchetTree[2 * sender.leafIndex];
    return {
      data: result.message,
      tag: message.authenticatedData,
      user: node?.nodeType === "leaf" ? nameOf(node.leaf.credential).user : undefined,
      next: new Group(result.newState),
    };
  }

  /** Returns a GroupInfo with which a device can join by external commit. */
  async #groupInfo(): Promise<string> {
    const { groupContext, confirmationTag, ratchetTree, keySchedule } = this.#state;
    const { hpke } = await suite();
    const { publicKey } = await hpke.deriveKeyPair(keySchedule.externalSecret);
    const key = await hpke.exportPublicKey(publicKey);
    const groupInfo = await createGroupInfoWithRatchetTree(
      groupContext,
      confirmationTag,
      this.#state,
      ratchetTree,
      [{ extensionType: "external_pub", extensionData: concat([key.length], key) }],
      await suite(),
    );
    return encode({ wireformat: "mls_group_info", groupInfo });
  }
}

export function isSameDevice(a: DeviceName, b: DeviceName): boolean {
  return a.user === b.user && a.device === b.device;
}

export function credentialOf({ user, device }: DeviceName): Bytes {
  return toUtf8(`${user}\0${device}`);
}

export async function newIdentity(name: DeviceName): Promise<Identity> {
  const { publicKey, signKey } = await (await suite()).signature.keygen();
  return { ...name, publicKey: toBase64(publicKey), signKey: toBase64(signKey) };
}

export async function newKeyPackage(identity: Identity): Promise<OwnKeyPackage> {
  const { publicPackage: keyPackage, privatePackage } = await generate(identity);
  return {
    ref: toBase64(await makeKeyPackageRef(keyPackage, (await suite()).hash)),
    keyPackage: encode({ wireformat: "mls_key_package", keyPackage }),
    initKey: toBase64(privatePackage.initPrivateKey),
    leafKey: toBase64(privatePackage.hpkePrivateKey),
  };
}

/** Returns the device to which a key package belongs. Throws if the package is malformed. */
export function ownerOf(keyPackage: string): Omit<Leaf, "index"> {
  const { leafNode } = decode(keyPackage, "mls_key_package").keyPackage;
  return { ...nameOf(leafNode.credential), signatureKey: toBase64(leafNode.signaturePublicKey) };
}

/** Returns the key packages that a Welcome is for, and the part that identifies its epoch. */
export function readWelcome(text: string): { refs: string[]; groupInfo: string } {
  try {
    const { secrets, encryptedGroupInfo } = decode(text, "mls_welcome").welcome;
    const refs = secrets.map(({ newMember }) => toBase64(newMember));
    return { refs, groupInfo: toBase64(encryptedGroupInfo) };
  } catch {
    return { refs: [], groupInfo: "" };
  }
}

async function generate(identity: Identity) {
  const seconds = (ms: number) => BigInt(Math.floor((Date.now() + ms) / 1_000));
  return generateKeyPackageWithKey(
    { credentialType: "basic", identity: credentialOf(identity) },
    {
      versions: ["mls10"],
      ciphersuites: [SUITE],
      extensions: [],
      proposals: [],
      credentials: ["basic"],
    },
    { notBefore: seconds(-CLOCK_SKEW_MS), notAfter: seconds(KEY_PACKAGE_LIFETIME_MS) },
    [],
    { publicKey: fromBase64(identity.publicKey), signKey: fromBase64(identity.signKey) },
    await suite(),
  );
}

function leavesOf(tree: RatchetTree): Leaf[] {
  return tree.flatMap((node, index) => {
    if (node?.nodeType !== "leaf") return [];
    const signatureKey = toBase64(node.leaf.signaturePublicKey);
    return { ...nameOf(node.leaf.credential), index: index / 2, signatureKey };
  });
}

/** Parses a credential. The device is empty if the credential is not one of Hearth's. */
function nameOf(credential: Credential): DeviceName {
  const text = credential.credentialType === "basic" ? fromUtf8(credential.identity) : "";
  const [, user = "", device = ""] = /^(.+)\0(.+)$/s.exec(text) ?? [];
  return { user, device };
}

function isSameClient(a: Credential, b: Credential): boolean {
  return isSameDevice(nameOf(a), nameOf(b));
}

function encode(content: MlsMessageContent): string {
  return toBase64(encodeMlsMessage({ ...content, version: "mls10" }));
}

function decode<Format extends MLSMessage["wireformat"]>(text: string, format: Format) {
  const [message] = decodeMlsMessage(fromBase64(text), 0) ?? [];
  if (message?.wireformat !== format) throw new Error(`not an ${format}`);
  return message as Extract<MLSMessage, { wireformat: Format }>;
}
