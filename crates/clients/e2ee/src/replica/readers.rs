//! Tracks who cannot read which messages, so that none is silently unreadable.
//!
//! A sender knows which members have no leaf. Every other cause is known only to the recipient's
//! device, which reports it through the log before it sends a receipt. A report is withdrawn by
//! the first device of that user that shows the message.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Replica;
use super::state::Edited;
use crate::api::Report;
use crate::bytes::json;
use crate::host::{Error, Notice};
use crate::messages::Stored;

/// With more edits, the two oldest are merged, which can only mark more messages as unreadable.
const EDITS_MAX: usize = 128;
/// The number of shown messages for which a later report is withdrawn without showing them again.
const SHOWN_MAX: usize = 200;

/// The messages that one member cannot read. Receipts do not apply to them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unreadable {
    /// The member.
    pub user: String,
    /// The last message from before their membership, or 0. Those need no warning.
    pub joined_seq: u64,
    /// Sorted and inclusive ranges of `seq`s, which may have been merged. While the member has no
    /// device in the group, the last one ends at [`Self::OPEN_END`].
    pub ranges: Vec<(u64, u64)>,
}

impl Unreadable {
    /// The largest integer that JavaScript represents exactly.
    pub const OPEN_END: u64 = (1 << 53) - 1;
}

impl Replica<'_> {
    /// Compares the users who have a leaf with those who had one, and returns the new ones.
    pub(super) fn track_readers(&mut self, before: &BTreeSet<String>) -> Vec<String> {
        if before.is_empty() {
            return Vec::new();
        }
        let state = &mut self.state;
        let (last_seq, after) = (state.last_seq, state.present());
        for user in before.difference(&after).filter(|user| state.members.contains(*user)) {
            state.readers.entry(user.clone()).or_default().left_seq = last_seq;
        }
        for user in after.difference(before) {
            state.unreachable.remove(user);
            let reader = state.readers.entry(user.clone()).or_default();
            reader.unreadable.insert(reader.left_seq.saturating_add(1), last_seq);
        }
        after.difference(before).cloned().collect()
    }

    /// Forgets what applied to the lost messages after `last_seq`.
    pub(super) fn truncate_readers(&mut self, last_seq: u64) {
        for reader in self.state.readers.values_mut() {
            reader.joined_seq = reader.joined_seq.min(last_seq);
            reader.left_seq = reader.left_seq.min(last_seq);
            reader.unreadable.remove(last_seq + 1, u64::MAX);
        }
    }

    pub(super) fn track_edit(&mut self, seq: u64) {
        // A device that has just started to read the log does not know the last message.
        let last_seq = self.state.last_seq;
        let after_seq = if last_seq < seq { Unreadable::OPEN_END } else { last_seq };
        self.add_edit(Edited { from_seq: seq, to_seq: seq, after_seq });
        // A withdrawal applies only to the version that was shown.
        self.context.session().shown.entry(self.id.to_owned()).or_default().remove(&seq);
        if self.state.shown.is_full() {
            self.state.shown.0.pop();
        }
        self.state.shown.remove(seq, seq);
    }

    pub(crate) fn add_edit(&mut self, edit: Edited) {
        let edits = &mut self.state.edits;
        let range = (edit.from_seq, edit.to_seq);
        edits.retain(|it| (it.from_seq, it.to_seq) != range || it.after_seq > edit.after_seq);
        edits.insert(edits.partition_point(|it| it.after_seq <= edit.after_seq), edit);
        if edits.len() > EDITS_MAX {
            let oldest = edits.remove(0);
            edits[0].from_seq = edits[0].from_seq.min(oldest.from_seq);
            edits[0].to_seq = edits[0].to_seq.max(oldest.to_seq);
        }
    }

    pub(super) async fn on_report(&mut self, report: Report) -> Result<(), Error> {
        let Report { user_id: user, from_seq, to_seq, read_seq, withdrawn } = report;
        if from_seq > to_seq || !self.state.members.contains(&user) {
            return Ok(());
        }
        let is_own = user == self.context.user();
        if withdrawn {
            let marked = &mut self.state.readers.entry(user).or_default().unreadable;
            if !is_own && marked.0.iter().any(|it| it.0 <= to_seq && from_seq <= it.1) {
                self.notices.push(Notice::Readable { conversation: self.id.to_owned() });
            }
            marked.remove(from_seq, to_seq);
            return Ok(());
        }
        // The device that read up to `read_seq` had received only the edits before that message.
        let edits = self.state.edits.iter().filter(|it| it.after_seq >= read_seq);
        let mut unread = vec![(read_seq.saturating_add(1), to_seq)];
        unread.extend(edits.map(|it| (it.from_seq, it.to_seq)));
        for (from, to) in unread {
            self.mark(user.clone(), from.max(from_seq), to.min(to_seq));
        }
        let shown = self.context.session().shown.get(self.id).filter(|_| is_own).cloned();
        for seq in shown.unwrap_or_default() {
            // Another process of this device may have stored an unreadable edit.
            let is_readable = |it: &Stored| it.plaintext.is_ok() && it.quarantine.is_none();
            if self.messages.get(seq).await?.is_some_and(is_readable) {
                self.withdraw(seq);
            }
        }
        Ok(())
    }

    fn mark(&mut self, user: String, from_seq: u64, to_seq: u64) {
        let reader = self.state.readers.entry(user.clone()).or_default();
        let is_known = user == self.context.user() || reader.unreadable.covers(from_seq, to_seq);
        reader.unreadable.insert(from_seq, to_seq);
        let from_seq = from_seq.max(reader.joined_seq.saturating_add(1));
        if !is_known && from_seq <= to_seq.min(self.state.own_seq) {
            let conversation = self.id.to_owned();
            self.notices.push(Notice::Unreadable { conversation, user, from_seq, to_seq });
        }
    }

    /// Queues the withdrawal of the reports that cover these messages, which have just been shown.
    pub(crate) async fn on_shown(&mut self, seqs: Vec<u64>) -> Result<(), Error> {
        let mut has_changed = false;
        for seq in seqs {
            has_changed |= self.withdraw(seq);
            let mut session = self.context.session();
            let shown = session.shown.entry(self.id.to_owned()).or_default();
            shown.insert(seq);
            if shown.len() > SHOWN_MAX {
                shown.pop_first();
            }
        }
        if has_changed { self.save().await } else { Ok(()) }
    }

    /// Returns whether the message was reported, or was about to be.
    fn withdraw(&mut self, seq: u64) -> bool {
        let state = &mut self.state;
        let is_pending = state.unreported.covers(seq, seq);
        state.unreported.remove(seq, seq);
        let own = state.readers.get(self.context.user());
        let is_reported = own.is_some_and(|own| own.unreadable.covers(seq, seq));
        if is_reported && !state.shown.is_full() {
            state.shown.insert(seq, seq);
        }
        is_pending || is_reported
    }

    pub(crate) fn unreadable(&self) -> Vec<Unreadable> {
        let present = self.state.present();
        let describe = |user: &String| {
            let mut reader = self.state.readers.get(user).cloned().unwrap_or_default();
            if !present.is_empty() && !present.contains(user) {
                reader.unreadable.insert(reader.left_seq.saturating_add(1), Unreadable::OPEN_END);
            }
            Unreadable {
                user: user.clone(),
                joined_seq: reader.joined_seq,
                ranges: reader.unreadable.0,
            }
        };
        let others = self.state.members.iter().filter(|user| *user != self.context.user());
        others.map(describe).filter(|it| !it.ranges.is_empty()).collect()
    }

    /// Takes over what another device of this user knew about the messages up to `last_seq`.
    pub(crate) fn import_unreadable(&mut self, unreadable: Vec<Unreadable>, last_seq: u64) {
        for Unreadable { user, joined_seq, ranges } in unreadable {
            let reader = self.state.readers.entry(user).or_default();
            reader.joined_seq = reader.joined_seq.max(joined_seq);
            for (from, to) in ranges {
                reader.unreadable.insert(from, to.min(last_seq));
            }
        }
    }

    /// Reports the messages that this device cannot read, after applying the log at least up to
    /// the message `seq`. Returns whether the log has reached that message.
    pub(crate) async fn report(&mut self, seq: u64) -> Result<bool, Error> {
        if self.state.last_seq < seq || self.has_reports() {
            self.pull(0).await?;
        }
        while let Some(range) = self.state.unreported.0.pop() {
            self.post_report(range, false).await?;
        }
        while let Some(range) = self.state.shown.0.pop() {
            self.post_report(range, true).await?;
        }
        Ok(self.state.last_seq >= seq)
    }

    pub(super) fn has_reports(&self) -> bool {
        !self.state.unreported.0.is_empty() || !self.state.shown.0.is_empty()
    }

    async fn post_report(&mut self, range: (u64, u64), withdrawn: bool) -> Result<(), Error> {
        let (from_seq, to_seq) = range;
        let report = json!({
            "device_id": self.context.options.device,
            "from_seq": from_seq,
            "to_seq": to_seq,
            "withdrawn": withdrawn,
        });
        self.context.send("POST", self.path("mls/unreadable"), report).await?;
        // The server may drop a withdrawal, which must not be repeated then.
        if withdrawn && let Some(own) = self.state.readers.get_mut(self.context.user()) {
            own.unreadable.remove(from_seq, to_seq);
        }
        self.save().await
    }
}
