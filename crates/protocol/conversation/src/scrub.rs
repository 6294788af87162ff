//! Scrubbing: rewrites and removes the rows of a conversation so that they no longer contain a
//! user's id, superseded values, or any content at all. See `docs/internals/deletion.md`.
//!
//! A scrub is a series of bounded steps. For each, the shard owner reads one [`Page`] of projected
//! rows, decides on it without any other change in between, and commits the result as
//! [`Event::Scrubbed`]. The caller holds the only progress, an opaque cursor.
//!
//! After a fork, any subset of the rows of a lost step may remain. Two rules make that harmless:
//!
//! - A value counts as superseded only according to a [`Horizon`] that every region has.
//! - A change or row that earlier changes depend on, such as the removal of a member, is forgotten
//!   only after every region has the rewrites of those earlier changes.

mod changes;
mod index;
mod mls;
mod plan;
mod queries;
mod reactions;
mod rows;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use wire::change::{
    Change, Event, Message, Recorded, Setting, StreamPosition, TableEvent, UserEvent,
};
use wire::command::{Answer, ScrubTarget};
use wire::{ConversationId, Epoch, UserId, codec};

use crate::dedupe::{DedupeEntry, FORGOTTEN};
use crate::inbox::Inbox;
use crate::people::Person;
use crate::projection::{ChangeContent, ChangeEntry, LoadedMessage, RequiredMessage, StampedRow};

pub(crate) use crate::redact::anonymize::{erased_count, request_id};
pub(crate) use index::Selection;
pub use index::contribution_queries;
pub(crate) use plan::{CurrentState, Plan};
pub use queries::RowQuery;

/// Maximum number of changes per step, and of rows per range query.
pub const PAGE_ROWS: usize = 512;

/// The name of a zone's own table. It lists nodes and tables, and has no content of any tenant.
pub const ZONE_TABLE: &str = "zone";

/// One step of a scrub, for a conversation with the given heads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scrub {
    pub(crate) id: ConversationId,
    pub(crate) target: ScrubTarget,
    pub(crate) cursor: Cursor,
    pub(crate) head_ver: u64,
    pub(crate) head_seq: u64,
}

/// The progress of a scrub.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) stage: Stage,
    /// The client-visible epoch in which the scrub started.
    pub(crate) epoch: Epoch,
    /// The head when the scrub started.
    pub(crate) start_ver: u64,
    /// The first unexpired message when the scrub started.
    pub(crate) first_seq: u64,
    /// Every region must have this change before the next step.
    pub(crate) required_ver: u64,
    /// The first change that was left for [`Stage::Revocations`].
    pub(crate) deferred_ver: Option<u64>,
    /// The first expired message whose changes this scrub covers.
    pub(crate) expired_seq: Option<u64>,
    /// The lowest and highest seq of the edited, deleted and expired messages.
    pub(crate) touched: Option<(u64, u64)>,
    pub(crate) selection: Selection,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// Rewrites the changes after this `ver`, except those that revoke an earlier one.
    Changes(u64),
    /// Rewrites the remaining changes after this `ver`.
    Revocations(u64),
    /// Reads other rows, starting at a key of the query with this index.
    Rows { pass: Pass, query: usize, from: Vec<u8> },
    /// Waits until every region has the result.
    Confirm,
}

impl Stage {
    pub(crate) fn first(pass: Pass) -> Self {
        Self::Rows { pass, query: 0, from: Vec::new() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Pass {
    /// Before the changes, finds the buckets that may name the user.
    Lookup,
    /// After the changes, rewrites all rows except those of the index.
    Content,
    /// Finally removes the index rows that lead to nothing any more.
    Index,
}

impl Cursor {
    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut bytes = Vec::new();
        codec::write(self, &mut bytes);
        bytes.into()
    }
}

/// A snapshot of a conversation's replaceable values. A busy conversation is never fully
/// replicated, but a snapshot of it soon is.
#[derive(Clone, Debug)]
pub struct Horizon {
    /// The last change that the snapshot includes.
    pub ver: u64,
    pub(crate) ts_ms: u64,
    pub(crate) name: Option<SmolStr>,
    pub(crate) settings: Vec<Setting>,
    pub(crate) person: Person,
    pub(crate) inbox: Arc<Inbox>,
    /// The last write of each table key.
    pub(crate) entries: BTreeMap<SmolStr, StreamPosition>,
    /// The last listing of each user in a directory.
    pub(crate) listed: BTreeMap<UserId, StreamPosition>,
    /// The change that started the current MLS epoch.
    pub(crate) mls_epoch_ver: u64,
}

/// The rows on which one step is decided. They must be read in the order of these fields, after
/// all of the conversation's changes and receipts have been projected.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// The result of [`Scrub::changes`].
    pub entries: Vec<ChangeEntry>,
    /// The result of each of [`Scrub::queries`]. The stamps are not used.
    pub rows: Vec<Vec<StampedRow>>,
    /// The result of [`Scrub::seqs`], ordered by seq.
    pub messages: Vec<Recorded>,
    /// The dedupe entries of [`Scrub::sends`].
    pub sends: Vec<DedupeEntry>,
    /// The result of [`Scrub::annotated`], by seq.
    pub annotated: BTreeMap<u64, LoadedMessage>,
}

impl Page {
    pub(crate) fn message(&self, seq: u64) -> Option<(&Change, &Message)> {
        let seq_of = |change: &Recorded| change.event.message().map(|message| message.seq);
        let change = &self.messages[self.messages.binary_search_by_key(&Some(seq), seq_of).ok()?];
        Some((change, change.event.message()?))
    }
}

/// The result of one step.
#[derive(Clone, Debug)]
pub struct Step {
    /// The changes to commit in one frame. May be empty.
    pub changes: Vec<Change>,
    /// The cursor for the next step, or `None` if the scrub is complete.
    pub next: Option<Bytes>,
}

impl Step {
    /// Returns the response to the caller.
    #[must_use]
    pub fn answer(&self) -> Answer {
        let deleted = self.changes.iter().filter(|it| matches!(it.event, Event::Revised(_)));
        let deleted = u32::try_from(deleted.count()).unwrap_or(u32::MAX);
        Answer::Scrubbed { next: self.next.clone(), deleted, is_waiting: false }
    }
}

impl Scrub {
    /// Returns the `ver` that the step's [`Horizon`] must include.
    #[must_use]
    pub fn required_ver(&self) -> u64 {
        self.cursor.required_ver
    }

    /// Returns whether the step must wait until no fork is open and every region has its horizon.
    #[must_use]
    pub fn needs_replication(&self) -> bool {
        !matches!(self.target, ScrubTarget::Contributions(_))
    }

    /// Returns whether the receipts received so far must be projected before the page is read.
    #[must_use]
    pub fn reads_receipts(&self) -> bool {
        matches!(self.cursor.stage, Stage::Rows { pass: Pass::Content, query: 0, .. })
            && !matches!(self.target, ScrubTarget::Superseded { .. })
    }

    /// Returns the response for a step that has to wait.
    #[must_use]
    pub fn waiting(&self) -> Answer {
        Answer::Scrubbed { next: Some(self.cursor.to_bytes()), deleted: 0, is_waiting: true }
    }

    /// Returns the `ver` after which changes must be read, and their number.
    #[must_use]
    pub fn changes(&self) -> (u64, usize) {
        match self.cursor.stage {
            Stage::Changes(after) | Stage::Revocations(after) => {
                let after = self.skip_from(after);
                (after, self.last_ver().saturating_sub(after).min(PAGE_ROWS as u64) as usize)
            }
            Stage::Rows { .. } | Stage::Confirm => (0, 0),
        }
    }

    /// Returns the seqs of the messages that must be read, in ascending order.
    #[must_use]
    pub fn seqs(&self, page: &Page) -> Vec<u64> {
        let reads_all = !matches!(self.target, ScrubTarget::Superseded { .. });
        let of_entry = |entry: &ChangeEntry| match &entry.content {
            ChangeContent::Message(seq) => {
                (reads_all || *seq < self.cursor.first_seq).then_some(*seq)
            }
            ChangeContent::Revised(seq, _) => (!reads_all).then_some(*seq),
            ChangeContent::Change(change) => {
                let Event::Reacted(reacted) = &change.event else { return None };
                (!reads_all).then_some(reacted.seq)
            }
        };
        let mentions = self.reachable_rows(page).filter_map(|row| self.mention_to_check(row));
        let roots = self.reachable_rows(page).filter_map(|row| self.outlived_root(row));
        let mut seqs: Vec<u64> =
            page.entries.iter().filter_map(of_entry).chain(mentions).chain(roots).collect();
        seqs.sort_unstable();
        seqs.dedup();
        seqs
    }

    /// Returns the messages whose dedupe entries must be read.
    #[must_use]
    pub fn sends<'a>(&self, page: &'a Page) -> Vec<&'a Message> {
        let is_needed = |message: &&Message| {
            matches!(self.target, ScrubTarget::Superseded { .. })
                && message.revision.as_ref().is_some_and(|it| it.sent_fingerprint != FORGOTTEN)
        };
        page.messages.iter().filter_map(|it| it.event.message()).filter(is_needed).collect()
    }

    /// Returns the messages that must be read with the erased user's reactions, or with the end of
    /// their thread.
    #[must_use]
    pub fn annotated(&self, page: &Page) -> Vec<RequiredMessage> {
        let seqs = page.entries.iter().filter_map(|entry| {
            let reacted = self.reacted_seq(entry).or_else(|| self.recounted_seq(entry));
            reacted.or_else(|| self.followed_root(entry))
        });
        let roots = self
            .reachable_rows(page)
            .filter_map(|row| self.thread_to_check(row).or_else(|| self.root_to_check(row)));
        let seqs: std::collections::BTreeSet<u64> = seqs.chain(roots).collect();
        seqs.into_iter().map(|seq| RequiredMessage { seq, user: self.user().cloned() }).collect()
    }

    /// Returns the rows up to the end of the first full page, where the step ends at the latest.
    fn reachable_rows<'a>(&self, page: &'a Page) -> impl Iterator<Item = &'a StampedRow> {
        let first_full = std::iter::zip(self.queries(), &page.rows)
            .position(|(query, rows)| query.is_paged() && rows.len() >= PAGE_ROWS);
        page.rows.iter().take(first_full.map_or(page.rows.len(), |index| index + 1)).flatten()
    }

    /// Returns the message to which the erased user added a reaction with this change, if any.
    pub(crate) fn reacted_seq(&self, entry: &ChangeEntry) -> Option<u64> {
        let ChangeContent::Change(change) = &entry.content else { return None };
        let Event::Reacted(reacted) = &change.event else { return None };
        (reacted.active && Some(&reacted.by) == self.user()).then_some(reacted.seq)
    }

    /// If this change follows a thread that may have expired completely, returns the root.
    fn followed_root(&self, entry: &ChangeEntry) -> Option<u64> {
        let ScrubTarget::Superseded { .. } = self.target else { return None };
        let ChangeContent::Change(change) = &entry.content else { return None };
        let Event::Followed(followed) = &change.event else { return None };
        (followed.root < self.cursor.first_seq).then_some(followed.root)
    }

    pub(crate) fn user(&self) -> Option<&UserId> {
        match &self.target {
            ScrubTarget::Contributions(user) | ScrubTarget::User(user) => Some(user),
            ScrubTarget::Superseded { .. }
            | ScrubTarget::Everything
            | ScrubTarget::Alias { .. } => None,
        }
    }

    /// Returns the last change that the scrub examines.
    pub(crate) fn last_ver(&self) -> u64 {
        match self.target {
            ScrubTarget::Contributions(_)
            | ScrubTarget::Superseded { .. }
            | ScrubTarget::Alias { .. } => self.cursor.start_ver,
            ScrubTarget::User(_) | ScrubTarget::Everything => self.head_ver,
        }
    }
}

/// If this change calls for a [`ScrubTarget::Superseded`], returns the `after_ver` for it.
/// The change may be a row that an interrupted scrub has already rewritten.
#[must_use]
pub fn superseded_after(change: &Change) -> Option<u64> {
    let first_ver = match &change.event {
        Event::Revised(revised) if revised.message.is_deleted() => Some(revised.sent_ver),
        Event::Revised(_) => Some(change.ver),
        Event::SettingsChanged(it) => it.settings.iter().any(Setting::is_content).then_some(1),
        Event::User(event) => match event {
            UserEvent::ProfileChanged(changed) => changed.is_replacement.then_some(1),
            // The name is needed only until the group's own rows are readable.
            UserEvent::Joined(joined) => joined.conversation.kind.has_roles().then_some(change.ver),
            // These flags need no scrub of their own. Any scrub that passes them drops them.
            UserEvent::Configured(_) => None,
            UserEvent::Left(_)
            | UserEvent::Active(_)
            | UserEvent::Consented(_)
            | UserEvent::ThreadChanged(_)
            | UserEvent::Mentioned(_) => None,
        },
        Event::Table(event) => match event {
            TableEvent::Split(_) => None,
            TableEvent::Listed(listed) => (!listed.is_first).then_some(1),
            TableEvent::Stored(it) if it.value.is_none() => Some(it.lineage.first),
            TableEvent::Stored(it) => Some(it.lineage.previous).filter(|ver| *ver != change.ver),
        },
        Event::Expired(expired) => Some(expired.after_ver + 1),
        Event::Mls(changed) => mls::superseded_ver(changed),
        Event::Scrubbed(scrubbed) => scrubbed.superseded_after.map(|ver| ver + 1),
        Event::Created(_)
        | Event::Message(_)
        | Event::MembersChanged(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::Reacted(_)
        | Event::Pinned(_)
        | Event::InvitesChanged(_)
        | Event::Followed(_)
        | Event::Blocked(_)
        | Event::Closed(_)
        | Event::Unknown(_) => None,
    };
    first_ver.map(|ver| ver.saturating_sub(1))
}

/// Returns whether a change only adds data. Its frame and the rows that it replaces then contain
/// nothing that the rows of the changes do not, so it gives a purge nothing to remove.
#[must_use]
pub fn hides_nothing(change: &Change) -> bool {
    match &change.event {
        Event::User(UserEvent::Joined(_)) => true,
        Event::Table(TableEvent::Stored(stored)) if stored.table == ZONE_TABLE => true,
        Event::Created(_)
        | Event::Message(_)
        | Event::MembersChanged(_)
        | Event::Reacted(_)
        | Event::SettingsChanged(_)
        | Event::Pinned(_)
        | Event::InvitesChanged(_)
        | Event::Followed(_)
        | Event::Blocked(_)
        | Event::User(_)
        | Event::Table(_) => superseded_after(change).is_none(),
        Event::Revised(_)
        | Event::Scrubbed(_)
        | Event::Closed(_)
        | Event::Expired(_)
        | Event::Mls(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::Unknown(_) => false,
    }
}
