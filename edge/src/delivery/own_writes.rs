//! Read-your-writes for the inbox: remembers what users have just written over HTTP at this edge.
//!
//! An inbox is assembled from rows that trail the acknowledgements. A read receipt is passed along
//! with the query, so it needs no waiting. For a change to a message, the page is read again until
//! it shows the change.

use std::time::Duration;

use limits::TenantMap;
use tokio::time::Instant;
use wire::command::{Actor, InboxItem};
use wire::{ConversationId, TenantId, UserId};

/// How long a receipt is remembered. It is normally stored within two seconds.
const RECEIPT_RETENTION: Duration = Duration::from_secs(10);
/// How long after its ack a change can delay a read. It may never appear, for example if the user
/// was removed from the conversation.
const CHANGE_RETENTION: Duration = Duration::from_secs(3);
/// Beyond this number, a user's oldest write is forgotten.
const WRITES_PER_USER: usize = 128;
const USERS_MAX: usize = 16_384;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Write {
    /// A read receipt.
    Read { seq: u64 },
    /// A new message.
    Sent { seq: u64, ts_ms: u64 },
    /// An edit or a deletion.
    Revised { ver: u64 },
}

#[derive(Clone, Copy)]
struct Entry {
    conversation: ConversationId,
    write: Write,
    expires: Instant,
}

pub(crate) struct OwnWrites(TenantMap<TenantId, UserId, Vec<Entry>>);

/// The writes of one user at the start of a read.
pub(crate) struct Expected(Vec<Entry>);

impl Default for OwnWrites {
    fn default() -> Self {
        Self(TenantMap::new(USERS_MAX))
    }
}

impl OwnWrites {
    /// Records an acknowledged write. Only the highest of each kind is kept per conversation.
    pub(crate) fn record(&self, actor: &Actor, conversation: ConversationId, write: Write) {
        // The backend has no inbox.
        if actor.is_app() {
            return;
        }
        let retention = match write {
            Write::Read { .. } => RECEIPT_RETENTION,
            Write::Sent { .. } | Write::Revised { .. } => CHANGE_RETENTION,
        };
        let new = Entry { conversation, write, expires: Instant::now() + retention };
        let slot = |entry: &Entry| (entry.conversation, std::mem::discriminant(&entry.write));
        self.0.update((actor.tenant.clone(), actor.user.clone()), Vec::new, |entries| {
            if let Some(index) = entries.iter().position(|old| slot(old) == slot(&new)) {
                if entries[index].write > write {
                    return;
                }
                entries.remove(index);
            } else if entries.len() == WRITES_PER_USER {
                entries.remove(0);
            }
            entries.push(new);
        });
    }

    pub(crate) fn of(&self, actor: &Actor) -> Expected {
        Expected(self.0.with(&actor.tenant, &actor.user, |it| it.clone()).unwrap_or_default())
    }

    pub(crate) fn evict_expired(&self) {
        let now = Instant::now();
        self.0.evict(|entries| {
            entries.retain(|entry| entry.expires > now);
            entries.is_empty()
        });
    }
}

impl Expected {
    /// Returns the `seq` of each read receipt.
    pub(crate) fn receipts(&self) -> impl Iterator<Item = (ConversationId, u64)> {
        self.0.iter().filter_map(|entry| match entry.write {
            Write::Read { seq } => Some((entry.conversation, seq)),
            Write::Sent { .. } | Write::Revised { .. } => None,
        })
    }

    /// Returns whether a page shows all changes that belong on it and are still worth waiting for.
    pub(super) fn is_met_by(&self, lines: &[InboxItem], is_first: bool, is_last: bool) -> bool {
        // The user's stream learns of a join, or of activity in a quiet conversation, after the ack.
        let belongs = |ts_ms| {
            let is_older = |line: &InboxItem| !line.settings.pinned && line.last_ts_ms < ts_ms;
            is_first && (is_last || lines.last().is_some_and(is_older))
        };
        let now = Instant::now();
        self.0.iter().filter(|entry| entry.expires > now).all(|entry| {
            let line = lines.iter().find(|line| line.conversation == entry.conversation);
            match (entry.write, line) {
                (Write::Sent { seq, .. }, Some(line)) => line.head_seq >= seq,
                (Write::Sent { ts_ms, .. }, None) => !belongs(ts_ms),
                (Write::Revised { ver }, Some(line)) => line.preview_ver >= ver,
                (Write::Revised { .. }, None) | (Write::Read { .. }, _) => true,
            }
        })
    }
}
