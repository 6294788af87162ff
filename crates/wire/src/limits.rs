//! The limits of every wire, in one place, tested from both sides.

/// Largest WebSocket text frame from a client, bytes. Over it the session is closed with 1009.
pub const FRAME_BYTES: usize = 64 * 1024;
/// Largest message body, bytes of UTF-8; the smallest is 1.
pub const BODY_BYTES: usize = 16 * 1024;
/// Largest `meta` of a message, bytes of JSON.
pub const META_BYTES: usize = 4 * 1024;
/// Most user ids in `mentions`.
pub const MENTIONS: usize = 64;
/// Most attachments of a message.
pub const ATTACHMENTS: usize = 10;
/// Longest name or content type of a file, bytes of UTF-8.
pub const MEDIA_NAME_BYTES: usize = 255;
/// Longest reaction, bytes of UTF-8; the shortest is 1.
pub const EMOJI_BYTES: usize = 64;
/// Most kinds of reactions to one message.
pub const REACTION_KINDS: usize = 50;
/// Longest user, tenant or device id, bytes; the shortest is 1.
pub const NAME_BYTES: usize = 128;
/// Longest `client_msg_id`, characters of `A-Za-z0-9_-`; the shortest is 1.
pub const CLIENT_MSG_ID_CHARS: usize = 64;
/// Longest `id` of a client frame, characters.
pub const REQUEST_ID_CHARS: usize = 64;
/// Longest name of a group, bytes of UTF-8; the shortest is 1.
pub const GROUP_NAME_BYTES: usize = 256;
/// Longest topic of a group, bytes of UTF-8.
pub const TOPIC_BYTES: usize = 1024;
/// Most pinned messages of a conversation.
pub const PINS: usize = 50;
/// Most invite links of a group that are still good, and of a member who is no admin.
pub const INVITES: usize = 50;
/// See [`INVITES`].
pub const INVITES_PER_MEMBER: usize = 5;
/// How long an invite link lasts at most, milliseconds: a year; and when nothing is said: a week.
pub const INVITE_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1000;
/// See [`INVITE_MS_MAX`].
pub const INVITE_MS_DEFAULT: u64 = 7 * 24 * 60 * 60 * 1000;
/// Longest display name of a user, bytes of UTF-8.
pub const DISPLAY_NAME_BYTES: usize = 128;
/// Longest status text of a user, bytes of UTF-8.
pub const STATUS_TEXT_BYTES: usize = 512;
/// People whose names or ids begin with one letter, in the directory of a tenant. More are not found.
pub const PEOPLE_PER_LETTER: usize = 50_000;
/// People found at once.
pub const PEOPLE_FOUND: u16 = 20;
/// Users whose profiles are read at once.
pub const USERS_PER_REQUEST: usize = 200;
/// Longest id of a medium, characters.
pub const MEDIA_ID_CHARS: usize = 64;
/// Users that one user may ever have blocked, those that they no longer block included.
pub const BLOCKS: usize = 5_000;
/// Conversations that a user may have pinned.
pub const PINNED_CONVERSATIONS: usize = 100;
/// Most members of one group.
pub const GROUP_MEMBERS: usize = 10_000;
/// Most members of one channel.
pub const CHANNEL_MEMBERS: usize = 1_000_000;
/// Most users named in one change of members.
pub const MEMBERS_PER_CHANGE: usize = 1_000;
/// Members shown at once in the view of a group; the rest is paged.
pub const MEMBERS_PER_PAGE: usize = 1_000;
/// Most conversations in one `sync`.
pub const SYNC_CONVERSATIONS: usize = 1_000;
/// Most changes of one conversation that a `sync` by `ver` brings. Where more are missing, the client
/// is told to read the pages that it shows.
pub const SYNC_CHANGES: u64 = 1_000;
/// How long a user counts as writing after they said so, milliseconds.
pub const TYPING_MS: u64 = 6_000;
/// Writing is said again no sooner than this, milliseconds.
pub const TYPING_INTERVAL_MS: u64 = 2_000;
/// Members of the largest conversation in which it is told who writes, and who has read.
pub const SIGNAL_MEMBERS: usize = 200;
/// Most users whom one session watches.
pub const PRESENCE_WATCHES: usize = 1_000;
/// Largest page of history, messages; and the page when none is asked for.
pub const HISTORY_PAGE_MAX: u16 = 200;
/// See [`HISTORY_PAGE_MAX`].
pub const HISTORY_PAGE_DEFAULT: u16 = 50;
/// Largest page of the inbox, conversations; and the page when none is asked for.
pub const INBOX_PAGE_MAX: u16 = 200;
/// See [`INBOX_PAGE_MAX`].
pub const INBOX_PAGE_DEFAULT: u16 = 50;
/// How much of its last message an inbox shows, characters.
pub const PREVIEW_CHARS: usize = 120;
/// Unread mentions of a conversation that an inbox counts. More are as many.
pub const MENTIONS_COUNTED: usize = 50;
/// Most conversations in one note to a user's own stream that they are active.
pub const ACTIVITIES_PER_NOTE: usize = 500;
/// Largest HTTP request body, bytes.
pub const HTTP_BODY_BYTES: usize = 256 * 1024;
/// Largest frame between two nodes, bytes.
pub const MESH_FRAME_BYTES: usize = 1024 * 1024;
/// A frame of the shard log is closed when it holds this many bytes; one entry always fits.
pub const LOG_FRAME_BYTES: usize = 64 * 1024;
/// How long a `client_msg_id` is remembered, milliseconds: 30 days.
pub const DEDUPE_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// Slots of the shard log in one partition of the store.
pub const SLOTS_PER_CHUNK: u64 = 256;
/// Messages of a conversation in one partition of the store.
pub const SEQS_PER_BUCKET: u64 = 2_048;
/// Partitions of the store over which the members of a channel are spread.
pub const CHANNEL_SEGMENTS: u8 = 64;
