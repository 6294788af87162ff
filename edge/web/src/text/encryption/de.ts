import { plural } from "../plural.ts";
import type { en } from "./en.ts";

export const de = {
  // This device
  status: {
    approved: "Dieses Gerät ist für deine verschlüsselten Unterhaltungen freigegeben.",
    unapproved:
      "Dieses Gerät braucht deine Freigabe, bevor es verschlüsselte Nachrichten lesen oder senden kann.",
    replaced:
      "Deine Schlüssel wurden von einem anderen Gerät aus ersetzt. Wenn du das nicht warst, kann jemand anderes neue Nachrichten an dich lesen.",
    deleted:
      "Dieses Gerät wurde aus deinem Konto entfernt. Melde dich ab und wieder an, um hier verschlüsselte Unterhaltungen zu nutzen.",
  },
  setUp: "Dieses Gerät einrichten",
  useOtherDevice: "Ein anderes deiner Geräte verwenden",
  approvalSteps:
    "Öffne auf einem bereits freigegebenen Gerät die Einstellungen, wähle Ende-zu-Ende-Verschlüsselung und gib diesen Code ein.",
  neverGive: "Gib diesen Code niemandem, auch nicht der Administration.",
  noApprover: "Du hast kein anderes Gerät, das dieses freigeben könnte.",
  startOver: "Mit neuen Schlüsseln neu beginnen",
  startOverHint:
    "Beginne neu, wenn du weder ein freigegebenes Gerät noch einen Wiederherstellungscode hast oder eines davon gestohlen wurde.",
  startOverWarning:
    "Du bleibst in deinen Unterhaltungen, aber was dieses Gerät nicht lesen kann, bleibt unlesbar. Deine Kontakte werden gewarnt, dass sich deine Sicherheitsnummer geändert hat. Deine anderen Geräte brauchen eine neue Freigabe und du einen neuen Wiederherstellungscode.",
  reinstate: "Das war ich nicht: Schlüssel zurückholen",
  reinstateHint:
    "Wenn du es nicht warst, hole deine Schlüssel zurück, ändere dein Passwort und entferne unbekannte Geräte in den Einstellungen. Wenn du es warst, gib dieses Gerät erneut frei.",
  tooOften: "Die Schlüssel wurden erst kürzlich ersetzt. Versuche es später noch einmal.",

  // The user's other devices
  approved: "Freigegeben",
  notApproved: "Nicht freigegeben",
  unknownDevice:
    "Wenn du ein Gerät nicht kennst, entferne es in den Einstellungen und ändere dein Passwort.",
  approveDevice: "Ein neues Gerät freigeben",
  neverTake:
    "Gib nur einen Code ein, den du auf deinem eigenen Gerät siehst. Mit einem fremden Code lässt du andere alle deine verschlüsselten Nachrichten lesen.",
  approvalCode: "Code auf dem neuen Gerät",
  approve: "Freigeben",
  wrongApprovalCode: "Keines deiner Geräte wartet mit diesem Code.",
  approvedDevice: (name) => `${name} ist freigegeben und erhält deine früheren Nachrichten.`,
  approvedWithoutHistory: (name) =>
    `${name} ist freigegeben, aber deine früheren Nachrichten sind dort noch nicht angekommen.`,

  // Recovery
  backup: "Sicherung",
  recoveryCode: "Wiederherstellungscode",
  backUp: "Wiederherstellungscode erstellen",
  noBackup: "Ohne Wiederherstellungscode verlierst du mit deinen Geräten auch diese Nachrichten.",
  storageRefused:
    "Dieser Browser hat dauerhaften Speicher abgelehnt und kann deine Schlüssel löschen.",
  backupHint:
    "Ein Wiederherstellungscode gibt ein neues Gerät frei, wenn du kein anderes hast. Deine Geräte sichern dafür laufend deine Nachrichten und Verifizierungen.",
  replacesCode: "Ein neuer Code ersetzt deinen bisherigen.",
  keepCode:
    "Bewahre diesen Code sicher auf und gib ihn niemandem. Er wird nur einmal angezeigt, und niemand kann ihn für dich wiederherstellen.",
  useRecoveryCode: "Deinen Wiederherstellungscode verwenden",
  restore: "Sicherung wiederherstellen",
  restored: "Die Sicherung wurde wiederhergestellt.",
  restoredEarlier:
    "Die Nachrichten wurden wiederhergestellt. Dieser Code gehört zu deinen früheren Schlüsseln, deshalb braucht das Gerät noch eine Freigabe.",
  restoredInPart:
    "Teile der Sicherung fehlen, deshalb bleiben manche Nachrichten vielleicht unlesbar. Sie kehren zurück, wenn ein anderes deiner Geräte sie noch hat.",
  wrongRecoveryCode: "Das ist nicht dein neuester Wiederherstellungscode.",
  lastDevice:
    "Dies ist dein einziges freigegebenes Gerät. Wenn du dich abmeldest, verlierst du alle verschlüsselten Nachrichten, die kein Wiederherstellungscode abdeckt.",
  signOutWarning:
    "Entwürfe, ungesendete Nachrichten und Schlüssel werden aus diesem Browser entfernt. Ohne Sicherung oder anderes Gerät verlierst du den Zugang zu deinen verschlüsselten Nachrichten.",

  // A conversation
  explanation:
    "Nur diese Geräte können neue Nachrichten lesen. Der Server sieht weiterhin die Mitglieder, den Namen, Reaktionen und wann Nachrichten gesendet werden.",
  unavailable:
    "Die Verschlüsselung funktioniert in diesem Browser gerade nicht. Lade die Seite neu oder aktualisiere den Browser.",
  joining:
    "Dieses Gerät ist der verschlüsselten Unterhaltung noch nicht beigetreten. Deine Nachrichten warten so lange.",
  absent: (names) =>
    `Noch ohne Gerät für Verschlüsselung: ${names}. Was du jetzt sendest, bleibt für sie unlesbar.`,
  absentPeer: (name) =>
    `${name} hat kein Gerät für Verschlüsselung eingerichtet. Deine Nachrichten warten so lange in diesem Browser.`,
  added: (names) => `Neue Nachrichten sind jetzt auch für ${names} lesbar.`,
  intruders: (names) =>
    `Ein Gerät ist unerlaubt im Namen von ${names} beigetreten. Es erhält deine Nachrichten nicht. Der Server könnte manipuliert sein.`,
  changed: (name) => `Deine Sicherheitsnummer mit ${name} hat sich geändert.`,
  verifiedChanged: (name) =>
    `Deine Sicherheitsnummer mit ${name} hat sich seit der Verifizierung geändert. Deine Nachrichten warten, bis du sie verifizierst oder akzeptierst.`,
  changedHint:
    "Entweder hat diese Person mit neuen Schlüsseln neu begonnen, oder jemand gibt sich als sie aus.",
  review: "Prüfen",
  dismiss: "Ausblenden",
  accept: "Ohne Verifizierung akzeptieren",
  devices: "Geräte",
  deviceCount: plural("de", { one: "# Gerät", other: "# Geräte" }),
  noDevice: "Kein Gerät",
  notAMember: "Kein Mitglied",
  rejected: "Ein Gerät wird entfernt",
  trust: {
    unverified: "Nicht verifiziert",
    verified: "Verifiziert",
    changed: "Sicherheitsnummer geändert",
    needs_confirmation: "Seit der Verifizierung geändert",
  },
  verify: (name) => `${name} verifizieren`,
  compare:
    "Vergleicht diese Sicherheitsnummer persönlich oder am Telefon. Wenn ihr dieselbe Nummer seht, gibt sich kein anderes Gerät als einer von euch aus.",
  markVerified: "Als verifiziert markieren",
  noNumber: "Eine Sicherheitsnummer gibt es erst, wenn ihr beide ein Gerät eingerichtet habt.",
  numberChanged:
    "Die Sicherheitsnummer hat sich gerade geändert. Öffne sie erneut und vergleiche die neue.",
  reset: "Verschlüsselung zurücksetzen",
  resetWarning:
    "Das hilft, wenn sich hier keine Nachrichten mehr senden oder lesen lassen. Die Unterhaltung erhält neue Schlüssel und bleibt verschlüsselt. Frühere Nachrichten bleiben lesbar.",
} satisfies typeof en;
