//! Protocol and storage limits.

/// Maximum size of a client's WebSocket text frame. A larger frame closes the session with 1009.
pub const FRAME_BYTES: usize = 64 * 1024;
/// Maximum size of a message body in UTF-8.
pub const BODY_BYTES: usize = 16 * 1024;
/// Maximum size of the `meta` of a message, group or profile, as JSON.
pub const META_BYTES: usize = 4 * 1024;
/// Maximum size of a group's `external_id`.
pub const EXTERNAL_ID_BYTES: usize = 256;
/// Default number of conversations in a page of the tenant's list.
pub const CONVERSATIONS_PAGE_DEFAULT: u16 = 100;
/// Maximum number of conversations in a page of the tenant's list.
pub const CONVERSATIONS_PAGE_MAX: u16 = 1_000;
/// Maximum number of user ids in `mentions`.
pub const MENTIONS: usize = 64;
/// Maximum size of a group in which members other than admins may use `@all`.
pub const MENTION_ALL_MEMBERS: usize = 200;
/// Maximum number of attachments per message.
pub const ATTACHMENTS: usize = 10;
/// Maximum number of characters in a file name. No common file system allows more.
pub const MEDIA_NAME_CHARS: usize = 255;
/// Maximum size of a file name in UTF-8.
pub const MEDIA_NAME_BYTES: usize = 4 * MEDIA_NAME_CHARS;
/// Maximum size of a file's content type.
pub const MEDIA_TYPE_BYTES: usize = 255;
/// Maximum size of a reaction in UTF-8. The minimum is 1.
pub const EMOJI_BYTES: usize = 64;
/// Maximum number of distinct reactions per message.
pub const REACTION_KINDS: usize = 50;
/// Maximum number of reactions by one user to one message.
pub const REACTIONS_PER_USER: usize = 10;
/// Maximum number of users in a page of reactors or bans.
pub const USERS_PAGE_MAX: u16 = 1_000;
/// Default number of users in a page of reactors or bans.
pub const USERS_PAGE_DEFAULT: u16 = 100;
/// Maximum number of bans and mutes in force per group.
pub const RESTRICTIONS: usize = 10_000;
/// Maximum size of a user, tenant or device id. The minimum is 1.
pub const NAME_BYTES: usize = 128;
/// Maximum length of a `client_msg_id`. The minimum is 1.
pub const CLIENT_MSG_ID_CHARS: usize = 64;
/// Maximum length of a client frame's `id`.
pub const REQUEST_ID_CHARS: usize = 64;
/// Maximum size of a group name in UTF-8. The minimum is 1.
pub const GROUP_NAME_BYTES: usize = 256;
/// Maximum size of a group topic in UTF-8.
pub const TOPIC_BYTES: usize = 1024;
/// Maximum number of pinned messages per conversation.
pub const PINS: usize = 50;
/// Maximum number of valid invite links per group.
pub const INVITES: usize = 50;
/// Maximum number of valid invite links created by a member who is not an admin.
pub const INVITES_PER_MEMBER: usize = 5;
/// Maximum lifetime of an invite link: one year.
pub const INVITE_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1000;
/// Default lifetime of an invite link: one week.
pub const INVITE_MS_DEFAULT: u64 = 7 * 24 * 60 * 60 * 1000;
/// Maximum size of a display name in UTF-8.
pub const DISPLAY_NAME_BYTES: usize = 128;
/// Maximum size of a status text in UTF-8.
pub const STATUS_TEXT_BYTES: usize = 512;
/// Number of conversations over which a catalog of a directory is spread. Stored ids depend on it.
pub const DIRECTORY_PARTS: u8 = 16;
/// Number of entries, including removed ones, at which a part of a directory splits.
pub const PEOPLE_PER_PART: usize = 50_000;
/// Default number of results of a search for users.
pub const PEOPLE_RESULTS_DEFAULT: u16 = 20;
/// Default number of entries in other pages of the directory.
pub const DIRECTORY_PAGE_DEFAULT: u16 = 50;
/// Maximum number of entries in a page of the directory.
pub const DIRECTORY_PAGE_MAX: u16 = 200;
/// Maximum number of a tenant's groups that have `auto_join`.
pub const AUTO_JOIN_GROUPS: u16 = 32;
/// Maximum number of profiles read in one request.
pub const USERS_PER_REQUEST: usize = 200;
/// Maximum length of a media id.
pub const MEDIA_ID_CHARS: usize = 64;
/// Maximum number of users that one user can ever block, including those since unblocked.
pub const BLOCKS: usize = 5_000;
/// Maximum number of pinned conversations per user.
pub const PINNED_CONVERSATIONS: usize = 100;
/// Maximum number of conversations marked as unread that an edge tracks for a session.
pub const MARKS_LISTED: usize = 256;
/// Maximum number of members in a group.
pub const GROUP_MEMBERS: usize = 10_000;
/// Maximum number of members in a channel.
pub const CHANNEL_MEMBERS: usize = 1_000_000;
/// Maximum number of users in one membership change.
pub const MEMBERS_PER_CHANGE: usize = 1_000;
/// Page size of the member list in a conversation view.
pub const MEMBERS_PER_PAGE: usize = 1_000;
/// Maximum number of conversations in one `sync`.
pub const SYNC_CONVERSATIONS: usize = 1_000;
/// Maximum number of changes per conversation that a `sync` by `ver` replays. A client that is
/// further behind receives `sync.reset`.
pub const SYNC_CHANGES: u64 = 1_000;
/// Time for which a typing signal remains valid.
pub const TYPING_MS: u64 = 6_000;
/// Minimum interval between repeated typing signals.
pub const TYPING_INTERVAL_MS: u64 = 2_000;
/// Maximum sustained rate of one sender's drafts in a conversation.
pub const DRAFTS_PER_SECOND: u32 = 20;
/// Maximum size of a conversation in which typing signals and receipts are broadcast.
pub const SIGNAL_MEMBERS: usize = 200;
/// Maximum number of users whose presence one session can watch.
pub const PRESENCE_WATCHES: usize = 1_000;
/// Maximum number of messages in a history page.
pub const HISTORY_PAGE_MAX: u16 = 200;
/// Default number of messages in a history page.
pub const HISTORY_PAGE_DEFAULT: u16 = 50;
/// Maximum number of conversations in an inbox page.
pub const INBOX_PAGE_MAX: u16 = 200;
/// Default number of conversations in an inbox page.
pub const INBOX_PAGE_DEFAULT: u16 = 50;
/// Length of the message preview in an inbox.
pub const PREVIEW_CHARS: usize = 120;
/// The value at which an inbox's count of unread mentions saturates.
pub const MENTIONS_COUNTED: usize = 50;
/// Maximum number of threads, and of mentions, that a user stream keeps.
pub const THREADS_PER_USER: u16 = 1_000;
/// Maximum number of a thread's earlier participants who are notified of a reply.
pub const THREAD_FOLLOWERS: usize = 1_000;
/// Maximum number of conversations in one activity note to a user stream.
pub const ACTIVITIES_PER_NOTE: usize = 500;
/// Maximum size of an HTTP request body.
pub const HTTP_BODY_BYTES: usize = 256 * 1024;
/// Maximum size of the MLS message that replaces a message body.
pub const CIPHERTEXT_BYTES: usize = 32 * 1024;
/// Maximum size of the HTTP request body that carries an MLS commit.
pub const MLS_BODY_BYTES: usize = 1024 * 1024;
/// Maximum encoded size of a commit with its Welcome, GroupInfo and changed devices. It leaves room
/// for the envelope in a frame between nodes.
pub const MLS_BUNDLE_BYTES: usize = 896 * 1024;
/// Maximum size of a commit or Welcome that is included in its event.
pub const MLS_INLINE_BYTES: usize = 32 * 1024;
/// Maximum size of an MLS group id.
pub const MLS_GROUP_ID_BYTES: usize = 255;
/// Maximum number of devices in an MLS group.
pub const MLS_DEVICES: usize = 2_000;
/// Maximum number of one user's devices in an MLS group, and of those with key packages.
pub const MLS_DEVICES_PER_USER: usize = 32;
/// Maximum number of devices that one commit adds, and of pending requests to join.
pub const MLS_ADDS: usize = 100;
/// Size of a user's public identity key.
pub const IDENTITY_KEY_BYTES: usize = 32;
/// Maximum size of an identity's recovery data, and of a device's approval request and grant.
pub const IDENTITY_DATA_BYTES: usize = 2 * 1024;
/// Maximum size of a key package.
pub const KEY_PACKAGE_BYTES: usize = 2 * 1024;
/// Maximum number of single-use key packages in one request.
pub const KEY_PACKAGES_PER_REQUEST: usize = 100;
/// Maximum number of unclaimed single-use key packages per device.
pub const KEY_PACKAGES_PER_DEVICE: usize = 200;
/// Maximum size of a frame between nodes.
pub const MESH_FRAME_BYTES: usize = 1024 * 1024;
/// Size at which a shard log frame is closed. A single entry always fits.
pub const LOG_FRAME_BYTES: usize = 64 * 1024;
/// Time for which a `client_msg_id` is remembered: 30 days.
pub const DEDUPE_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// Number of shard log slots per store partition.
pub const SLOTS_PER_CHUNK: u64 = 256;
/// Number of a conversation's messages per store partition.
pub const SEQS_PER_BUCKET: u64 = 2_048;
/// Number of store partitions across which a channel's members are spread.
pub const CHANNEL_SEGMENTS: u8 = 64;
