//! Tracks who cannot read which messages, so that none is silently unreadable.
//!
//! A sender knows which members have no leaf. Every other cause is known only to the recipient's
//! device, which reports it through the log before it sends a receipt.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Replica;
use crate::api::Report;
use crate::host::{Error, Notice};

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

    pub(super) fn on_report(&mut self, Report { user_id: user, from_seq, to_seq }: Report) {
        if user == self.context.user() || !self.state.members.contains(&user) {
            return;
        }
        let reader = self.state.readers.entry(user.clone()).or_default();
        let is_known = reader.unreadable.0.iter().any(|it| it.0 <= from_seq && to_seq <= it.1);
        reader.unreadable.insert(from_seq, to_seq);
        let from_seq = from_seq.max(reader.joined_seq.saturating_add(1));
        if !is_known && from_seq <= to_seq.min(self.state.own_seq) {
            let conversation = self.id.to_owned();
            self.notices.push(Notice::Unreadable { conversation, user, from_seq, to_seq });
        }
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
        if self.state.last_seq < seq || !self.state.unreported.0.is_empty() {
            self.pull(0).await?;
        }
        while let Some((from_seq, to_seq)) = self.state.unreported.0.pop() {
            let device_id = &self.context.options.device;
            let report = json!({"device_id": device_id, "from_seq": from_seq, "to_seq": to_seq});
            self.context.send("POST", self.path("mls/unreadable"), &report).await?;
            self.save().await?;
        }
        Ok(self.state.last_seq >= seq)
    }
}
