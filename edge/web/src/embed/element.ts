// `<hearth-chat>`, which edges serve at `/sdk/element.js`. It runs in another site's page, as a
// classic script or as a module, and shows the web client in a frame.

import { type HostState, STYLES, type ToFrame, type ToHost } from "./messages.ts";

type TokenFunction = () => Promise<string> | string;

const EDGE = new URL(scriptUrl()).origin;
const TOKEN_TIMEOUT_MS = 15_000;
/** A frame that has failed is recognized by its silence. Only some browsers fire its `load`. */
const LOAD_TIMEOUT_MS = 20_000;
const ANSWER_TIMEOUT_MS = 5_000;
const RELOAD_MS = 30_000;
/** No event reports a change of style. */
const POLL_MS = 250;
const THRESHOLDS = Array.from({ length: 11 }, (_, tenths) => tenths / 10);

/** Unlike a `<style>`, a constructed sheet is allowed by any content security policy. */
const sheet = new CSSStyleSheet();
sheet.replaceSync(`
  :host { display: block; height: 32rem; overflow: hidden }
  :host([hidden]) { display: none }
  :host([theme=light]) { color-scheme: light }
  :host([theme=dark]) { color-scheme: dark }
  iframe { display: block; width: 100%; height: 100%; border: 0 }
`);

/** The frames that share a session, by identity. */
const groups = new Map<string, Group>();
interface Group {
  members: Set<MessagePort>;
  leader?: MessagePort;
}

class HearthChat extends HTMLElement {
  static observedAttributes = ["conversation"];

  readonly #root = this.attachShadow({ mode: "open" });
  readonly #observer = new IntersectionObserver((entries) => this.#onScroll(entries), {
    threshold: THRESHOLDS,
  });
  #token: TokenFunction | null = null;
  #hasHadToken = false;
  /** Identifies the latest call of the token function. Earlier results are dropped. */
  #tokenCall = 0;
  #port?: MessagePort;
  #group?: Group;
  #sentState = "";
  #isInViewport = false;
  #unread?: { count: number; total: number };
  #pollTimer?: number;
  #loadTimer?: number;

  constructor() {
    super();
    this.#root.adoptedStyleSheets = [sheet];
  }

  get token(): TokenFunction | null {
    return this.#token;
  }

  /** Another function for the same user keeps the session, and `null` ends it. */
  set token(token: TokenFunction | null | undefined) {
    if (!this.#hasHadToken) clearTimeout(this.#loadTimer);
    this.#hasHadToken = true;
    if (token === this.#token) return;
    this.#token = token ?? null;
    if (this.#token && this.#root.firstChild) {
      this.#post({ type: "source-changed" });
      void this.#sendToken();
    } else this.#restart();
  }

  get conversation(): string | null {
    return this.getAttribute("conversation");
  }

  set conversation(id: string | null | undefined) {
    if (id) this.setAttribute("conversation", id);
    else this.removeAttribute("conversation");
  }

  get unread(): number {
    return this.#unread?.count ?? 0;
  }

  connectedCallback(): void {
    // A property that was set before this class was defined hides its accessor.
    for (const name of ["conversation", "token"]) {
      if (!Object.hasOwn(this, name)) continue;
      const value = Reflect.get(this, name);
      Reflect.deleteProperty(this, name);
      Reflect.set(this, name, value);
    }
    // React drops a function that it cannot set as a property yet, but keeps it with the element.
    const reactProps = Object.entries(this).find(([key]) => key.startsWith("__reactProps$"))?.[1];
    if (!this.#hasHadToken && reactProps?.token) this.token = reactProps.token;
    this.#observer.observe(this);
    if (!this.#root.firstChild) this.#restart();
  }

  disconnectedCallback(): void {
    this.#observer.disconnect();
    this.#onScroll([]);
    this.#restart();
  }

  /** Its presence makes `moveBefore` keep the frame. */
  connectedMoveCallback(): void {}

  attributeChangedCallback(): void {
    this.#sendState();
  }

  /** Replaces the frame, because navigating it would add to the host's history. */
  #restart(): void {
    this.#closePort();
    this.#root.replaceChildren();
    if (this.#token && this.isConnected) {
      const frame = document.createElement("iframe");
      const origins = [window.origin, ...Array.from(location.ancestorOrigins ?? [])];
      frame.src = `${EDGE}/embed?${new URLSearchParams(origins.map((it) => ["origin", it]))}`;
      frame.title = this.ariaLabel ?? "Chat";
      frame.allow = "clipboard-write; fullscreen; microphone";
      frame.referrerPolicy = "origin";
      frame.onload = () => this.#openPort(frame);
      this.#root.append(frame);
      this.#expectAnswer(LOAD_TIMEOUT_MS);
    } else if (this.isConnected && !this.#hasHadToken) {
      const fail = () => this.#fail("token_failed", "the property `token` has not been set");
      this.#loadTimer = window.setTimeout(fail, TOKEN_TIMEOUT_MS);
    }
    if (this.#unread) this.#setUnread(0, 0);
  }

  #openPort(frame: HTMLIFrameElement): void {
    this.#closePort();
    const { port1, port2 } = new MessageChannel();
    // The browser delivers the port only if the frame still has the edge's origin.
    frame.contentWindow?.postMessage("hearth-chat", EDGE, [port2]);
    port1.onmessage = ({ data }) => port1 === this.#port && this.#receive(data, port1);
    this.#port = port1;
    this.#sendState();
    this.#expectAnswer(ANSWER_TIMEOUT_MS);
  }

  #expectAnswer(timeoutMs: number): void {
    this.#loadTimer = window.setTimeout(() => {
      this.#loadTimer = window.setTimeout(() => this.#restart(), RELOAD_MS);
      const hint = window.origin.includes("[") ? "; use a host name, not an IPv6 address" : "";
      this.#fail("load_failed", `${EDGE} is unreachable or does not allow ${window.origin}${hint}`);
    }, timeoutMs);
  }

  #closePort(): void {
    clearTimeout(this.#loadTimer);
    if (this.#group && this.#port) {
      this.#group.members.delete(this.#port);
      const [next] = this.#group.members;
      if (this.#group.leader === this.#port) elect(this.#group, next);
    }
    this.#group = undefined;
    this.#port?.close();
    this.#port = undefined;
    this.#sentState = "";
    this.#tokenCall++;
  }

  #receive(message: ToHost, port: MessagePort): void {
    clearTimeout(this.#loadTimer);
    switch (message.type) {
      case "token-needed":
        void this.#sendToken();
        break;
      case "check":
        this.#sendState();
        this.#post({ type: "checked" });
        break;
      case "join":
        this.#group = groups.get(message.identity) ?? { members: new Set() };
        this.#group.members.add(port);
        groups.set(message.identity, this.#group);
        break;
      case "relay":
        for (const other of this.#group?.members ?? [])
          if (other !== port) other.postMessage(message);
        break;
      case "lead":
        if (this.#group && (message.steal || !this.#group.leader)) elect(this.#group, port);
        break;
      case "unread":
        this.#setUnread(message.count, message.total);
        break;
      case "error":
        this.#fail(message.code, message.message);
        break;
      case "restart":
        this.#restart();
    }
  }

  async #sendToken(): Promise<void> {
    if (!this.#port) return;
    const call = ++this.#tokenCall;
    try {
      const token = await obtainToken(this.#token);
      if (call === this.#tokenCall) this.#post({ type: "token", token });
    } catch (error) {
      if (call !== this.#tokenCall) return;
      this.#post({ type: "token" });
      this.#fail("token_failed", String(error));
    }
  }

  #onScroll(entries: IntersectionObserverEntry[]): void {
    const latest = entries.at(-1);
    const fillsViewport = (latest?.intersectionRect.height ?? 0) > innerHeight / 2;
    this.#isInViewport = fillsViewport || (latest?.intersectionRatio ?? 0) >= 0.5;
    clearInterval(this.#pollTimer);
    if (latest?.isIntersecting)
      this.#pollTimer = window.setInterval(() => this.#sendState(), POLL_MS);
    this.#sendState();
  }

  #sendState(): void {
    if (!this.#port) return;
    const style = getComputedStyle(this);
    // The observer reports a move only after the next paint.
    const { top, bottom } = this.getBoundingClientRect();
    const isRendered =
      top < innerHeight &&
      bottom > 0 &&
      this.clientWidth * this.clientHeight > 0 &&
      this.checkVisibility({ opacityProperty: true, visibilityProperty: true });
    const state: HostState = {
      conversation: this.conversation || undefined,
      language: this.closest<HTMLElement>("[lang]")?.lang ?? document.documentElement.lang,
      colorScheme: style.colorScheme,
      styles: Object.fromEntries(
        STYLES.map((name) => [name, style.getPropertyValue(`--hearth-${name}`)]),
      ),
      isVisible: this.#isInViewport && isRendered,
      isFocused: document.hasFocus(),
    };
    const encoded = JSON.stringify(state);
    if (encoded !== this.#sentState) this.#post({ type: "state", state });
    this.#sentState = encoded;
  }

  #post(message: ToFrame): void {
    this.#port?.postMessage(message);
  }

  #setUnread(count: number, total: number): void {
    if (count === this.#unread?.count && total === this.#unread.total) return;
    this.#unread = { count, total };
    const options = { detail: { count, total }, bubbles: true, composed: true };
    this.dispatchEvent(new CustomEvent("unread", options));
  }

  /** The event does not bubble, because it would reach the host's handler of script errors. */
  #fail(code: string, message: string): void {
    console.warn(`<hearth-chat>: ${code}: ${message}`);
    this.dispatchEvent(new CustomEvent("error", { detail: { code, message } }));
  }
}

function elect(group: Group, leader: MessagePort | undefined): void {
  group.leader?.postMessage({ type: "leader", isLeader: false } satisfies ToFrame);
  group.leader = leader;
  leader?.postMessage({ type: "leader", isLeader: true } satisfies ToFrame);
}

async function obtainToken(source: TokenFunction | null): Promise<string> {
  if (typeof source !== "function") throw new TypeError("`token` must be a function");
  const timeout = new Promise<never>((_, reject) =>
    setTimeout(reject, TOKEN_TIMEOUT_MS, "`token` timed out"),
  );
  timeout.catch(() => {});
  const token: unknown = await Promise.race([source(), timeout]);
  // A typical mistake returns the backend's error page, or the JSON around the token.
  if (typeof token !== "string" || !/^[\w-]+\.[\w-]+\.[\w-]+$/.test(token.trim()))
    throw new TypeError("`token` must return a JWT as a string");
  return token.trim();
}

/** A module has no `currentScript`, and `import.meta` is a syntax error in a classic script. */
function scriptUrl(): string {
  const url =
    /https?:\/\/[^/\s]+\/sdk\/element\.js/.exec(new Error().stack ?? "")?.[0] ??
    document.querySelector<HTMLScriptElement>("script[src*='/sdk/element.js']")?.src;
  if (!url) throw new Error("<hearth-chat> must be loaded from an edge's /sdk/element.js");
  return url;
}

if (!customElements.get("hearth-chat")) customElements.define("hearth-chat", HearthChat);
