/**
 * Hooks over `@hearth/client/state`, for React 18 and later and React Native. Nothing connects until
 * an effect runs, so a server renders the empty state.
 */

import type { ReadonlySignal } from "@preact/signals-core";
import {
  createContext,
  createElement,
  type DetailedHTMLProps,
  type HTMLAttributes,
  type ReactElement,
  type ReactNode,
  useCallback,
  useContext,
  useEffect,
  useMemo,
  useRef,
  useState,
  useSyncExternalStore,
} from "react";
import type { HearthChatElement, HearthChatEvents } from "./element.ts";
import type {
  Client,
  GroupPayload,
  HearthError,
  InboxEntry,
  MessageContent,
  OutboxEntry,
  PresencePayload,
  Sent,
  State,
} from "./index.ts";
import { Chat, type ChatOptions, type Conversation, type Row } from "./state/index.ts";

const NONE: never[] = [];
const CONNECTING: State = { phase: "connecting", behind: false, storeFailed: false };

export interface Session {
  client: Client;
  chat: Chat;
}

const Context = createContext<Session | undefined | null>(null);

export interface ChatProviderProps extends ChatOptions {
  /** Creates a client for `user`. It is called at mount and when `user` changes. */
  connect(): Client;
  children?: ReactNode;
}

/** Owns a client and its state, and closes both when it unmounts. */
export function ChatProvider(props: ChatProviderProps): ReactElement {
  const { user, children } = props;
  const [session, setSession] = useState<Session>();
  const latest = useRef(props);
  useEffect(() => {
    latest.current = props;
  });
  useEffect(() => {
    const { connect, cache, onError } = latest.current;
    const client = connect();
    const chat = new Chat(client, { user, cache, onError });
    setSession({ client, chat });
    return () => {
      chat.close();
      void client.close();
    };
  }, [user]);
  // Not even one render shows the previous user's messages.
  const value = session?.chat.user === user ? session : undefined;
  return createElement(Context.Provider, { value }, children);
}

/** Returns the client and its state, or `undefined` in the provider's first render. */
export function useSession(): Session | undefined {
  const session = useContext(Context);
  if (session === null) throw new Error("Hearth's hooks need a <ChatProvider> above them");
  return session;
}

/** Returns the value of any signal of the state, and renders again when it changes. */
export function useValue<Value>(signal: ReadonlySignal<Value> | undefined): Value | undefined {
  const subscribe = useCallback(
    (onChange: () => void) => signal?.subscribe(() => onChange()) ?? (() => {}),
    [signal],
  );
  return useSyncExternalStore(
    subscribe,
    () => signal?.peek(),
    () => undefined,
  );
}

export function useConnection(): State {
  return useValue(useSession()?.chat.connection) ?? CONNECTING;
}

/** Returns the conversations, pinned and then newest first, or `undefined` until they are known. */
export function useInbox(): InboxEntry[] | undefined {
  const inbox = useSession()?.chat.inbox;
  const rows = useValue(inbox?.sorted);
  return useValue(inbox?.isLoaded) ? rows : undefined;
}

/** Returns the unread messages of one conversation, or without an id the number for a badge. */
export function useUnreadCount(id?: string): number {
  const inbox = useSession()?.chat.inbox;
  const row = useValue(id ? inbox?.at(id) : undefined);
  return useValue(id ? undefined : inbox?.badge) ?? row?.unread ?? 0;
}

export function usePresence(user: string | undefined): PresencePayload | undefined {
  const people = useSession()?.chat.people;
  useEffect(() => (user ? people?.watch([user]) : undefined), [people, user]);
  return useValue(user ? people?.presence(user) : undefined);
}

export interface ConversationActions {
  /** Shows the message at once, and sends it when there is a connection. */
  send(content: MessageContent): Sent;
  /** Call it when the user has seen the loaded messages. */
  markRead(): void;
  /** May be called on every keystroke. */
  signalTyping(): void;
  loadOlder(): Promise<void>;
  loadNewer(): Promise<void>;
}

export interface ConversationView extends ConversationActions {
  /** Oldest first. A row with an `entry` has not been acknowledged and echoed yet. */
  rows: Row[];
  /** Rejected operations. Pass an `id` to the client's `retry` or `discard`. */
  failures: OutboxEntry[];
  group: GroupPayload | undefined;
  /** The ids of the users who are typing. */
  typing: string[];
  isLoading: boolean;
  hasOlder: boolean;
  /** At most 400 messages stay loaded, so reading far back drops the newest. */
  hasNewer: boolean;
  mayPost: boolean;
  /** Whether the user is not a member, or the conversation does not exist. */
  isUnavailable: boolean;
  error: HearthError | undefined;
  /** For receipts, threads and quoted messages. */
  conversation: Conversation | undefined;
}

export function useConversation(id: string): ConversationView {
  const session = useSession();
  const conversation = useMemo(() => session?.chat.open(id), [session, id]);
  useEffect(() => conversation?.show(), [conversation]);
  const actions = useMemo(() => actionsOf(session?.client, conversation), [session, conversation]);
  const isUnavailable = useValue(conversation?.unavailable) ?? false;
  const window = useValue(conversation?.timeline.window);
  const rows = useValue(conversation?.rows);
  const error = useValue(conversation?.error);
  return {
    ...actions,
    rows: (!isUnavailable && rows) || NONE,
    failures: useValue(conversation?.failures) ?? NONE,
    group: useValue(conversation?.group),
    typing: useValue(conversation?.typing) ?? NONE,
    isLoading: !window && !error && !isUnavailable,
    hasOlder: window?.hasOlder ?? false,
    hasNewer: window?.hasNewer ?? false,
    mayPost: (useValue(conversation?.mayPost) ?? false) && !isUnavailable,
    isUnavailable,
    error,
    conversation,
  };
}

function actionsOf(client?: Client, conversation?: Conversation): ConversationActions {
  const timeline = conversation?.timeline;
  return {
    send(content) {
      if (!client || !conversation) throw new Error("the <ChatProvider> has not mounted yet");
      // The message is sent even if the end of the conversation cannot be loaded now.
      if (timeline?.window.peek()?.hasNewer) timeline.jump().catch(() => {});
      return client.send(conversation.id, content);
    },
    markRead() {
      const last = timeline?.window.peek()?.messages.at(-1);
      if (timeline && last) conversation.markRead(timeline, last.seq);
    },
    signalTyping: () => conversation && client?.typing(conversation.id),
    loadOlder: async () => timeline?.extend("older"),
    loadNewer: async () => timeline?.extend("newer"),
  };
}

/** The properties of `<hearth-chat>` in React 19. Its event handlers have lower-case names. */
export interface HearthChatProps
  extends DetailedHTMLProps<HTMLAttributes<HearthChatElement>, HearthChatElement>,
    Partial<Pick<HearthChatElement, "token" | "conversation">> {
  theme?: "light" | "dark";
  onunread?(event: HearthChatEvents["unread"]): void;
  onerror?(event: HearthChatEvents["error"]): void;
}

declare module "react" {
  namespace JSX {
    interface IntrinsicElements {
      "hearth-chat": HearthChatProps;
    }
  }
}
