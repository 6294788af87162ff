import { plural } from "../plural.ts";

export const en = {
  // This device
  status: {
    approved: "This device is approved for your encrypted conversations.",
    unapproved: "This device needs your approval before it can read or send encrypted messages.",
    replaced:
      "Your encryption keys were replaced from another device. If that was not you, somebody else can read new messages to you.",
    deleted:
      "This device was removed from your account. Sign out and in again to use encrypted conversations here.",
  },
  setUp: "Set up this device",
  useOtherDevice: "Use another of your devices",
  approvalSteps:
    "On a device that is already approved, open Settings, choose End-to-end encryption, and enter this code.",
  neverGive: "Never give this code to anybody, not even an administrator.",
  noApprover: "You have no other device that could approve this one.",
  startOver: "Start over with new keys",
  startOverHint:
    "Start over if you have neither an approved device nor a recovery code, or if one of them was stolen.",
  startOverWarning:
    "You stay in your conversations, but messages that this device cannot read remain unreadable. Your contacts are warned that your safety number has changed. Your other devices need approval again, and you need a new recovery code.",
  reinstate: "It was not me: restore my keys",
  reinstateHint:
    "If it was not you, restore your keys, change your password, and remove unknown devices in Settings. If it was you, approve this device again.",
  tooOften: "The keys were replaced only recently. Try again later.",

  // The user's other devices
  approved: "Approved",
  notApproved: "Not approved",
  unknownDevice:
    "If you do not recognise a device, remove it in Settings and change your password.",
  approveDevice: "Approve a new device",
  neverTake:
    "Enter only a code that you see on your own device. A code from somebody else lets them read all your encrypted messages.",
  approvalCode: "Code on the new device",
  approve: "Approve",
  wrongApprovalCode: "None of your devices is waiting with this code.",
  approvedDevice: (name: string) => `${name} is approved, and receives your earlier messages.`,
  approvedWithoutHistory: (name: string) =>
    `${name} is approved, but your earlier messages have not reached it yet.`,

  // Recovery
  backup: "Backup",
  recoveryCode: "Recovery code",
  backUp: "Create a recovery code",
  noBackup: "Without a recovery code, you lose these messages if you lose your devices.",
  storageRefused: "This browser has refused permanent storage, and may delete your keys.",
  backupHint:
    "A recovery code approves a new device when you have no other. Your devices keep your messages and verifications backed up for it.",
  replacesCode: "A new code replaces your previous one.",
  keepCode:
    "Keep this code in a safe place, and never give it to anybody. It is shown only once, and nobody can recover it for you.",
  useRecoveryCode: "Use your recovery code",
  restore: "Restore the backup",
  restored: "The backup was restored.",
  restoredEarlier:
    "The messages were restored. This code is from before your keys were replaced, so this device still needs approval.",
  restoredInPart:
    "Parts of the backup are missing, so some messages may stay unreadable. They return if another of your devices still has them.",
  wrongRecoveryCode: "This is not your latest recovery code.",
  lastDevice:
    "This is your only approved device. If you sign out, you lose every encrypted message that no recovery code covers.",
  signOutWarning:
    "Drafts, unsent messages and encryption keys will be removed from this browser. Without a backup or another device, you lose access to your encrypted messages.",

  // A conversation
  explanation:
    "Only these devices can read new messages. The server still sees the members, the name, reactions, and when messages are sent.",
  unavailable:
    "Encryption does not work in this browser right now. Reload the page, or update the browser.",
  joining:
    "This device has not joined the encrypted conversation yet. Your messages wait until it has.",
  absent: (names: string) =>
    `No device is set up for encryption by ${names}. They cannot read what you send now.`,
  absentPeer: (name: string) =>
    `${name} has no device set up for encryption. Your messages wait in this browser until they have one.`,
  added: (names: string) => `${names} can now read new messages.`,
  intruders: (names: string) =>
    `A device joined without permission in the name of ${names}. Your messages are not sent to it. The server may have been tampered with.`,
  changed: (name: string) => `Your safety number with ${name} has changed.`,
  verifiedChanged: (name: string) =>
    `Your safety number with ${name} has changed since you verified it. Your messages wait until you verify or accept it.`,
  changedHint: "Either this person has started over with new keys, or somebody is posing as them.",
  review: "Review",
  dismiss: "Dismiss",
  accept: "Accept without verifying",
  devices: "Devices",
  deviceCount: plural("en", { one: "# device", other: "# devices" }),
  noDevice: "No device",
  notAMember: "Not a member",
  rejected: "A device is being removed",
  trust: {
    unverified: "Not verified",
    verified: "Verified",
    changed: "Safety number changed",
    needs_confirmation: "Changed since verification",
  },
  verify: (name: string) => `Verify ${name}`,
  compare:
    "Compare this safety number in person or on a call. If you both see the same number, no other device is posing as either of you.",
  markVerified: "Mark as verified",
  noNumber: "There is no safety number until you have both set up a device.",
  numberChanged: "The safety number has just changed. Open it again and compare the new one.",
  reset: "Reset the encryption",
  resetWarning:
    "Use this if messages can no longer be sent or read here. The conversation gets new keys and stays encrypted. Earlier messages stay readable.",
};
