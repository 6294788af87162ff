//! The stored state of one conversation.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::api::Position;
use crate::bytes::Bytes;
use crate::contacts::Recipient;
use crate::content::{Order, Plaintext};
use crate::messages::Stored;
use crate::ranges::Ranges;

/// With more missing messages, the oldest is forgotten.
const MISSING_MAX: usize = 2_048;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct State {
    /// The `ver` of the last applied change. `None` until the device has chosen where to start.
    pub(crate) ver: Option<u64>,
    /// The highest log epoch among the applied changes.
    pub(super) log_epoch: Option<u64>,
    /// The `seq` of the last applied message.
    pub(crate) last_seq: u64,
    /// Whether the next message is the first after a fork, and may reuse a `seq`.
    pub(super) is_rewound: bool,
    /// The `seq` of the last message that this user has sent.
    pub(super) own_seq: u64,

    /// The saved form of the MLS group.
    pub(super) group: Option<Bytes>,
    pub(super) generation: u64,
    /// The `ver` of the commit that began the current epoch.
    pub(super) commit_ver: u64,
    /// The leaves of the last epoch that this device was in, sorted by index.
    pub(super) leaves: Vec<Recipient>,
    /// This device's commit, until the log shows it or the server rejects it.
    pub(super) pending: Option<PendingCommit>,
    /// When this device last replaced the keys of its leaf, and in which storage.
    pub(super) updated_ms: u64,
    pub(super) storage_id: String,
    /// When a commit by a copy of this device was last seen.
    pub(super) displaced_ms: u64,
    pub(super) epoch: EpochState,

    /// The members as they are shown to the user.
    pub(super) members: BTreeSet<String>,
    /// The other user of a direct conversation. It never changes.
    pub(super) peer: Option<String>,
    /// Whether the conversation was last shown as a direct one with somebody else.
    pub(super) is_disputed: bool,
    /// The members whom this device has removed, until the log shows that.
    #[serde(default)]
    pub(super) removed: BTreeSet<String>,
    /// The `ver` of the last change to the members or the proposals.
    pub(super) members_ver: u64,
    /// The `ver` and the time at which the leaves last matched the members.
    pub(super) reviewed_ver: Option<u64>,
    pub(super) reviewed_ms: u64,
    /// The members for whom no key package was found then.
    pub(super) unreachable: BTreeSet<String>,

    /// This device's latest messages, which MLS cannot decrypt for their sender. Oldest first.
    pub(super) sent: Vec<Sent>,
    /// The short ids of consecutive messages in a pipeline, newest first. They outlive a rejection.
    pub(super) links: Vec<(u64, u64)>,
    /// The `seq`s and shortened ids of the latest messages, to recognize a second copy.
    pub(super) recent: Vec<(u64, u64)>,
    /// The shortened ids of the latest streams of messages or edits, and their highest numbers.
    pub(super) serials: Vec<(u64, u64)>,
    /// Messages that were lost with a region, and may be appended again when it returns.
    pub(super) lost: Vec<Stored>,
    /// The shortened ids of own messages that are missing from the log, and may be reported as lost.
    pub(super) missing: Vec<u64>,
    /// The messages that this device cannot read and has not reported.
    pub(crate) unreported: Ranges,
    /// The reported messages that this device has shown since, and has yet to withdraw.
    #[serde(default)]
    pub(super) shown: Ranges,
    /// The edits that this device has seen, oldest first.
    #[serde(default)]
    pub(crate) edits: Vec<Edited>,
    /// The messages that members cannot read, including this user.
    pub(super) readers: BTreeMap<String, Reader>,
    /// The stored messages after this one have yet to be compared with the server's history.
    pub(crate) unpruned_seq: Option<u64>,

    /// The numbers of the segments that have changed since the backup last collected them.
    #[serde(default)]
    pub(crate) changed: Ranges,
    /// This device has skipped no change after this one.
    #[serde(default)]
    pub(crate) start_ver: u64,
    /// The position of the device whose `readers` this one has last imported.
    #[serde(default)]
    pub(crate) imported_ver: u64,
}

/// The part of the state that starts afresh in every MLS epoch.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct EpochState {
    /// The number of messages and edits that this device has encrypted.
    pub(super) counter: u64,
    /// Whether a copy of this device may have used its next keys.
    pub(super) is_spent: bool,
    /// Whether changes were skipped, because the user was removed and can no longer fetch them.
    #[serde(default)]
    pub(super) has_gap: bool,
    /// The order of the message with the highest counter, by user and device.
    pub(super) orders: BTreeMap<String, Order>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PendingCommit {
    pub(super) request: PostCommit,
    pub(super) generation: u64,
    /// The epoch that the commit begins.
    pub(super) mls_epoch: u64,
    /// The group at that epoch.
    pub(super) next: Bytes,
    pub(super) storage_id: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PostCommit {
    pub(super) client_msg_id: String,
    pub(super) commit: Bytes,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) welcome: Option<Bytes>,
    pub(super) group_info: Bytes,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Sent {
    pub(super) client_msg_id: String,
    pub(super) edit_of: Option<u64>,

    /// The hash of the request, which identifies a retry.
    pub(super) digest: Bytes,
    pub(super) instance: String,
    pub(super) commit_ver: u64,
    /// See [`State::basis`].
    pub(super) basis: u64,
    pub(super) counter: u64,
    pub(super) ciphertext: Bytes,
    /// Moves to the stored messages when the log shows the message.
    pub(super) plaintext: Option<Plaintext>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Reader {
    /// The last message before the user became a member.
    pub(super) joined_seq: u64,
    /// The last message before the user lost their last leaf.
    pub(super) left_seq: u64,
    pub(super) unreadable: Ranges,
}

/// The edit of one message, or a range that covers several old ones.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Edited {
    pub(super) from_seq: u64,
    pub(super) to_seq: u64,
    /// The last message that preceded the edit.
    pub(super) after_seq: u64,
}

impl State {
    pub(crate) fn position(&self) -> Position {
        Position { ver: self.ver.unwrap_or_default(), epoch: self.log_epoch.unwrap_or_default() }
    }

    /// Returns whether this device has followed the log past a message.
    pub(crate) fn has_received(&self, seq: u64, ver: u64) -> bool {
        (1..ver).contains(&self.start_ver) && seq <= self.last_seq
    }

    pub(super) fn add_missing(&mut self, id: u64) {
        self.missing.insert(0, id);
        self.missing.truncate(MISSING_MAX);
    }

    /// Returns the `ver` of the last change that makes the home refuse earlier ciphertexts.
    pub(super) fn basis(&self) -> u64 {
        self.commit_ver.max(self.members_ver)
    }

    /// Returns the messages that were pipelined behind this one.
    pub(super) fn successors(&self, id: u64) -> Vec<u64> {
        let next = |id: &u64| self.links.iter().find(|link| link.0 == *id).map(|link| link.1);
        std::iter::successors(next(&id), next).take(self.links.len()).collect()
    }

    /// Returns the users who have a leaf.
    pub(super) fn present(&self) -> BTreeSet<String> {
        self.leaves.iter().map(|leaf| leaf.user.clone()).collect()
    }

    /// Returns the members who have no leaf.
    pub(crate) fn absent(&self) -> Vec<String> {
        self.members.difference(&self.present()).cloned().collect()
    }
}
