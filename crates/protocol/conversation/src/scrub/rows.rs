//! Scrubbing rules for each kind of row. [`queries`](super::queries) selects the rows.

use wire::UserId;
use wire::command::ScrubTarget;

use super::{Plan, Scrub};
use crate::projection::{
    ClusteringKey, DedupeRow, DeletedReplyRow, EntryRow, FactsRow, FollowerRow, HandshakeRow,
    InboxRow, InviteRow, Kind, MemberRow, MentionRow, MessageRow, MlsDeviceRow, Partition,
    PreviewRow, ReactorIndexRow, ReactorRow, ReplyRow, RestrictionRow, RowId, StampedRow,
    SummaryRow, ThreadRow, WholeRow, bucket_of, stamp_of_receipt,
};
use crate::redact::anonymize::Anonymizer;

impl Scrub {
    /// If this row is a mention that an edit, a deletion or expiry may have ended, returns its seq.
    pub(super) fn mention_to_check(&self, row: &StampedRow) -> Option<u64> {
        let ((first, last), seq) = (self.cursor.touched?, row.read::<MentionRow>()?.seq);
        (first..=last).contains(&seq).then_some(seq)
    }

    /// If this row is a thread that stays open after its root has expired, returns the root.
    pub(super) fn outlived_root(&self, row: &StampedRow) -> Option<u64> {
        let ThreadRow { root, last_seq, .. } = row.read::<ThreadRow>()?;
        let first_seq = self.cursor.first_seq;
        (root < first_seq && last_seq >= first_seq).then_some(root)
    }

    /// If this row is a follower whose thread may have expired completely, returns the root.
    pub(super) fn thread_to_check(&self, row: &StampedRow) -> Option<u64> {
        let ScrubTarget::Superseded { .. } = self.target else { return None };
        let FollowerRow { root, .. } = row.read::<FollowerRow>()?;
        (root < self.cursor.first_seq).then_some(root)
    }

    /// If this row is a follower whom only the root has mentioned, and the root may have been
    /// edited or deleted, returns the root.
    pub(super) fn root_to_check(&self, row: &StampedRow) -> Option<u64> {
        let FollowerRow { root, seq, is_participant, .. } = row.read::<FollowerRow>()?;
        let (first, last) = self.cursor.touched?;
        (seq == root && !is_participant && (first..=last).contains(&root)).then_some(root)
    }
}

impl Plan<'_> {
    pub(super) fn forget_row(&mut self, row: &StampedRow) {
        if self.scrub.target == ScrubTarget::Everything {
            return self.erase_row(row);
        }
        let scrub = self.scrub;
        if let ScrubTarget::Alias { hook, alias } = &scrub.target {
            return self.update(row, |it: &mut PreviewRow| {
                if it.message.sender == *hook {
                    it.message.sender = alias.clone();
                }
            });
        }
        let (user, horizon) = (scrub.user(), self.horizon);
        let anonymize = |id: &mut UserId| _ = user.map(|user| Anonymizer::new(user).id(id));
        match row.id.kind {
            Kind::Facts => self.update(row, |facts: &mut FactsRow| {
                anonymize(&mut facts.by);
                if user.is_none() {
                    facts.name.clone_from(&horizon.name);
                }
            }),
            Kind::Summary => {
                self.update(row, |it: &mut SummaryRow| it.pair.iter_mut().for_each(anonymize));
            }
            Kind::Preview => {
                self.update(row, |it: &mut PreviewRow| anonymize(&mut it.message.sender));
            }
            Kind::Invite => self.update(row, |it: &mut InviteRow| anonymize(&mut it.invite.by)),
            Kind::Restriction => self.update(row, |it: &mut RestrictionRow| {
                if let Some(user) = user {
                    Anonymizer::new(user).restriction(&mut it.restriction);
                }
            }),
            Kind::Inbox => self.clear_cached_name(row),
            Kind::Listed => self.forget_listing(row),
            Kind::Entry => self.remove_tombstone(row),
            Kind::MlsDevice => {
                if row.read::<MlsDeviceRow>().is_some_and(|it| Some(&it.device.user) == user) {
                    self.remove(row.id.clone());
                }
            }
            Kind::Handshake => {
                let at = row.read::<HandshakeRow>().map(|it| it.at);
                if at.is_some_and(|at| self.state.is_abandoned(at, self.context.starts)) {
                    self.remove(row.id.clone());
                }
            }
            Kind::Mention if user.is_none() => self.remove_ended_mention(row),
            Kind::Follower => self.remove_ended_follower(row),
            Kind::UserIndex => self.forget_index_row(row),
            Kind::Reactor => self.remove_with_index(row),
            // A thread stays open after its root has expired.
            Kind::Thread if self.has_unexpired_reply(row) => self.keep_author_as_follower(row),
            Kind::Reply | Kind::DeletedReply if self.has_unexpired_reply(row) => {}
            // Only the rows of the user, of expired messages, or beyond the head are selected.
            Kind::Member
            | Kind::Role
            | Kind::ReadCursor
            | Kind::ReadReceipt
            | Kind::Delivered
            | Kind::LastMention
            | Kind::LastReply
            | Kind::Mention
            | Kind::Block
            | Kind::Dedupe
            | Kind::Message
            | Kind::Change
            | Kind::Reaction
            | Kind::ReactorIndex
            | Kind::Thread
            | Kind::Reply
            | Kind::DeletedReply => self.remove(row.id.clone()),
            // These name no other user, and each change overwrites the former value.
            Kind::Head
            | Kind::Home
            | Kind::Closed
            | Kind::Floor
            | Kind::ScrubMark
            | Kind::ColdObject
            | Kind::LastMessage
            | Kind::LastDeleted
            | Kind::Setting
            | Kind::Pins
            | Kind::Split
            | Kind::Profile
            | Kind::Activity
            | Kind::Consent
            | Kind::NewestReply
            | Kind::UserThread
            | Kind::UserMention
            | Kind::MlsGroup
            | Kind::Configured => {}
        }
    }

    fn erase_row(&mut self, row: &StampedRow) {
        if row.id.kind == Kind::Facts {
            // Consumers look up the tenant here.
            return self
                .update(row, |it: &mut FactsRow| (it.name, it.by) = (None, UserId::erased()));
        }
        // A message from the lost side of a fork has no change that leads to its dedupe row.
        if let Some(sent) = row.read::<MessageRow>() {
            self.remove_request(&sent.event);
        }
        if let Some(member) = row.read::<MemberRow>() {
            self.remove_overflow_marker(member.user);
        }
        self.remove(row.id.clone());
    }

    /// The marker's partition key names the sender. It is removed even if this store has none,
    /// because a store into which the log is restored writes its own.
    pub(super) fn remove_overflow_marker(&mut self, sender: UserId) {
        let partition = Partition::Sender(self.scrub.id, sender);
        let key = ClusteringKey::Encoded(DedupeRow::OVERFLOW_MARKER.into());
        self.remove(RowId { partition, kind: Kind::Dedupe, key });
    }

    /// Rewrites a row if `edit` changes it. The row keeps its `at`, and therefore its validity.
    fn update<T>(&mut self, row: &StampedRow, edit: impl FnOnce(&mut T))
    where
        T: WholeRow + Clone + PartialEq,
    {
        let Some(old) = row.read::<T>() else { return };
        let mut new = old.clone();
        edit(&mut new);
        if new != old {
            self.put(&new);
        }
    }

    fn has_unexpired_reply(&self, row: &StampedRow) -> bool {
        let reply_seq = row.read::<ReplyRow>().map(|it| it.seq);
        let deleted_seq = row.read::<DeletedReplyRow>().map(|it| it.seq);
        let last_seq = row.read::<ThreadRow>().map(|it| it.last_seq);
        reply_seq.or(deleted_seq).or(last_seq).is_some_and(|seq| seq >= self.cursor.first_seq)
    }

    fn clear_cached_name(&mut self, row: &StampedRow) {
        let inbox = &self.horizon.inbox;
        self.update(row, |it: &mut InboxRow| {
            if inbox.get(&it.conversation).is_some() {
                it.name = None;
            }
        });
    }

    fn forget_listing(&mut self, row: &StampedRow) {
        if self.scrub.user().is_some_and(|user| row.id.key == ClusteringKey::User(user.clone())) {
            self.remove(row.id.clone());
        }
    }

    fn remove_tombstone(&mut self, row: &StampedRow) {
        let Some(EntryRow { stored, .. }) = row.read::<EntryRow>() else { return };
        // The row may come from the lost side of a fork and cover a valid one.
        let is_current = self.state.last_write(&stored.key).is_none_or(|it| it == stored.since);
        if is_current && self.is_obsolete_deletion(&stored) {
            self.remove(row.id.clone());
        }
    }

    fn remove_with_index(&mut self, row: &StampedRow) {
        self.remove(row.id.clone());
        if let Some(reactor) = row.read::<ReactorRow>() {
            self.remove(RowId::of(&ReactorIndexRow(reactor)));
        }
    }

    fn keep_author_as_follower(&mut self, row: &StampedRow) {
        let Some(ThreadRow { conversation, root, at, .. }) = row.read::<ThreadRow>() else {
            return;
        };
        let Some((_, message)) = self.page.message(root) else { return };
        let user = message.sender.clone();
        if self.state.has_member_since(&user, root) {
            self.put(&FollowerRow {
                conversation,
                root,
                user,
                seq: root,
                is_participant: true,
                at,
            });
        }
    }

    /// Returns whether the root and all replies have expired. The page must have the root.
    pub(super) fn has_thread_expired(&self, root: u64) -> bool {
        let first_seq = self.cursor.first_seq;
        root < first_seq
            && self.page.annotated.get(&root).is_some_and(|it| it.last_reply_seq < first_seq)
    }

    fn remove_ended_follower(&mut self, row: &StampedRow) {
        let Some(FollowerRow { user, root: root_seq, .. }) = row.read::<FollowerRow>() else {
            return;
        };
        let has_expired = self.has_thread_expired(root_seq);
        // A reply has made the mentioned users follow the thread, which outlives its root.
        let mentioning = self.scrub.root_to_check(row).and_then(|it| self.page.annotated.get(&it));
        let is_withdrawn = mentioning.is_some_and(|root| {
            let message = root.change.as_ref().and_then(|sent| sent.event.message());
            root.last_reply_seq == 0 && message.is_some_and(|it| !it.draft.mentions.contains(&user))
        });
        let has_ended = match self.scrub.user() {
            Some(erased) => user == *erased,
            None => {
                has_expired || is_withdrawn || !(user.is_everyone() || self.state.has_member(&user))
            }
        };
        if has_ended {
            self.remove(row.id.clone());
        } else {
            self.cursor.selection.followed.insert(bucket_of(root_seq));
        }
    }

    fn remove_ended_mention(&mut self, row: &StampedRow) {
        let mention = self.scrub.mention_to_check(row).and_then(|_| row.read::<MentionRow>());
        let Some(MentionRow { conversation, user, seq }) = mention else { return };
        let message = self.page.message(seq).filter(|_| seq >= self.cursor.first_seq);
        if message.is_some_and(|(_, message)| message.draft.mentions.contains(&user)) {
            return;
        }
        self.remove(row.id.clone());
        // The row of a member, or of `@all`, also covers earlier mentions.
        if !user.is_everyone() && !self.state.has_member(&user) {
            let partition = Partition::of_member(conversation, &user);
            let key = ClusteringKey::of_member(conversation, &user);
            self.write(
                RowId { partition, kind: Kind::LastMention, key },
                None,
                Some(stamp_of_receipt(seq)),
            );
        }
    }
}
