import { Client, type Conversation, type HistoryResponse, type Options } from "../index.ts";
import { Encryption, type EncryptionOptions } from "./encryption.ts";
import { isEncrypted, withCipher } from "./link.ts";

export interface EncryptedOptions
  extends Omit<Options, "device" | "intercept">,
    Omit<EncryptionOptions, "http"> {}

/**
 * A `Client` that also supports encrypted conversations. Their messages are sent, delivered and
 * read from `conversation` like any others. Responses from `http` are not decrypted.
 */
export class EncryptedClient extends Client {
  readonly encryption: Encryption;

  constructor(options: EncryptedOptions) {
    super({ ...options, intercept: (link) => withCipher(link, this.encryption) });
    this.encryption = new Encryption({ ...options, http: this.http });
    this.on("connected", () => this.encryption.refresh());
    this.subscribe(({ phase }) => phase === "closed" && this.encryption.close());
  }

  override conversation(id: string): Conversation {
    const plain = super.conversation(id);
    if (!isEncrypted(id)) return plain;
    const decrypt = (page: HistoryResponse) => this.encryption.decrypt(id, page);
    return {
      ...plain,
      history: (page) => plain.history(page).then(decrypt),
      thread: (root, page) => plain.thread(root, page).then(decrypt),
    };
  }
}
