//! Scrubbing rules for events. A change is never removed, because `ver` has no gaps.

use wire::change::{
    Change, Created, Event, Message, Scrubbed, Setting, Stored, TableEvent, UserEvent,
};
use wire::command::ScrubTarget;
use wire::{ClientMsgId, Position, UserId};

use super::{Plan, Stage, erased_count, superseded_after};
use crate::dates;
use crate::dedupe::{DedupeEntry, FORGOTTEN};
use crate::moving::stamp;
use crate::projection::{
    ChangeContent, ChangeEntry, ChangeRow, ClusteringKey, DedupeRow, Kind, Partition, RowId,
    change_content,
};
use crate::redact::anonymize::Anonymizer;

/// Returns the event that replaces a forgotten one.
fn blank() -> Event {
    Event::Scrubbed(Scrubbed::default())
}

/// Like [`blank`], but keeps what later scrubs need to find the data that the change led to.
fn trace_of(change: &Change) -> Event {
    Event::Scrubbed(Scrubbed { superseded_after: superseded_after(change), ..Scrubbed::default() })
}

impl Plan<'_> {
    pub(super) fn forget_change(&mut self, entry: &ChangeEntry) {
        let change: &Change = match &entry.content {
            ChangeContent::Change(change) | ChangeContent::Revised(_, change) => change,
            ChangeContent::Message(seq) => match self.page.message(*seq) {
                Some((sent, _)) => sent,
                None => return,
            },
        };
        self.cursor.selection.walked = change.epoch;
        if self.is_revocation(&change.event) && matches!(self.cursor.stage, Stage::Changes(_)) {
            self.cursor.deferred_ver.get_or_insert(change.ver);
            return;
        }
        self.forget_handshakes(change);
        let event = match &self.scrub.target {
            ScrubTarget::Contributions(_) => return,
            ScrubTarget::User(user) => self.without_user(change, user, entry.at),
            ScrubTarget::Superseded { .. } => self.without_superseded(change, entry.at),
            ScrubTarget::Everything => without_anything(&change.event),
            ScrubTarget::Alias { hook, alias } => with_alias(&change.event, hook, alias),
        };
        if event == change.event {
            return;
        }
        if event.request() != change.event.request() {
            self.remove_request(&change.event);
        }
        let rewritten = Change { event, ..*change };
        if rewritten.event.message().is_some() {
            self.put_message(rewritten);
        } else {
            let Change { conversation, ver, .. } = *change;
            let content = change_content(&rewritten.into());
            self.put(&ChangeRow { conversation, ver, at: entry.at, content });
        }
    }

    /// Returns whether a replay would restore something if only this event were forgotten.
    fn is_revocation(&self, event: &Event) -> bool {
        match &self.scrub.target {
            ScrubTarget::User(user) => {
                matches!(event, Event::MembersChanged(it) if it.removed.contains(user))
                    || matches!(event, Event::Reacted(it) if !it.active && it.reactor() == Some(user))
                    || matches!(event, Event::Mls(it) if super::mls::removes_device(it, user))
            }
            ScrubTarget::Superseded { .. } => {
                event.stored().is_some_and(|stored| self.is_obsolete_deletion(stored))
            }
            // A closed conversation stays closed whatever precedes that.
            ScrubTarget::Contributions(_) | ScrubTarget::Everything | ScrubTarget::Alias { .. } => {
                false
            }
        }
    }

    /// Returns whether this deletes a key whose earlier writes are all covered by the scrub.
    pub(super) fn is_obsolete_deletion(&self, stored: &Stored) -> bool {
        let ScrubTarget::Superseded { after_ver } = self.scrub.target else { return false };
        stored.value.is_none()
            && stored.lineage.first.saturating_sub(1) >= after_ver
            && stored.lineage.own <= self.cursor.start_ver
    }

    fn without_user(&mut self, change: &Change, user: &UserId, at: Position) -> Event {
        let mut event = change.event.clone();
        Anonymizer::new(user).event(&mut event, change.ver);
        if event != change.event {
            self.anonymized.push((change.ver, erased_count(&event)));
        }
        if let Event::Reacted(reacted) = &change.event
            && reacted.reactor() == Some(user)
        {
            return self.forget_reaction(reacted, stamp(change, at));
        }
        if let Event::Reacted(reacted) = &mut event {
            self.correct_count(reacted);
        }
        event
    }

    fn without_superseded(&mut self, change: &Change, at: Position) -> Event {
        let (horizon, first_seq) = (self.horizon, self.cursor.first_seq);
        let mut event = change.event.clone();
        match &mut event {
            Event::Created(created) => created.name.clone_from(&horizon.name),
            Event::SettingsChanged(it) => replace_content(&mut it.settings, &horizon.settings),
            Event::Message(message) if message.seq < first_seq => {
                self.on_expired(message.seq, change.ver);
                self.touch(message.draft.thread.unwrap_or(message.seq));
                return Event::expired_message(message.seq);
            }
            Event::Revised(revised) if revised.message.seq < first_seq => return blank(),
            // The scrub of the next expiry starts at `from_seq`, which is after this change.
            Event::Followed(followed)
                if followed.from_seq <= first_seq || self.has_thread_expired(followed.root) =>
            {
                self.touch(followed.root);
                return blank();
            }
            Event::Pinned(pinned) if pinned.seq < first_seq => return blank(),
            Event::Revised(revised) => {
                let Change { epoch, ts_ms, ver, .. } = *change;
                let (seq, fingerprint) = (revised.message.seq, revised.fingerprint);
                let entry = DedupeEntry { seq, epoch, ts_ms, fingerprint, at, ver };
                self.forget_fingerprint(change.event.request(), entry);
                self.forget_original_text(seq);
                revised.fingerprint = FORGOTTEN;
                clear_sent_fingerprint(&mut revised.message);
            }
            Event::Reacted(reacted) if reacted.seq < first_seq || self.is_deleted(reacted.seq) => {
                self.remove_count(reacted);
                self.remove_reactor(reacted);
                return blank();
            }
            Event::User(event) => match event {
                UserEvent::Joined(joined) => joined.name = None,
                UserEvent::ProfileChanged(changed) if changed.since != horizon.person.since() => {
                    return trace_of(change);
                }
                UserEvent::Configured(it)
                    if it.settings.with_default(horizon.inbox.default_level(&it.conversation))
                        != horizon.inbox.settings(&it.conversation) =>
                {
                    return blank();
                }
                UserEvent::ProfileChanged(_)
                | UserEvent::Configured(_)
                | UserEvent::Left(_)
                | UserEvent::Active(_)
                | UserEvent::Consented(_)
                | UserEvent::ThreadChanged(_)
                | UserEvent::Mentioned(_) => {}
            },
            Event::Table(event) => match event {
                TableEvent::Listed(it) if horizon.listed.get(&it.user) != Some(&it.since) => {
                    return blank();
                }
                TableEvent::Stored(stored) if self.is_obsolete_write(stored) => {
                    return trace_of(change);
                }
                TableEvent::Listed(_) | TableEvent::Stored(_) | TableEvent::Split(_) => {}
            },
            // An interrupted scrub may have left the message's rows, and those of its thread, whose
            // root is no longer known.
            Event::Unknown(_) => {
                if let Some(seq) = change.event.expired_seq() {
                    self.on_expired(seq, change.ver);
                    self.touch(1);
                }
            }
            // These are current, or contain nothing that can be superseded.
            Event::Message(_)
            | Event::Pinned(_)
            | Event::Reacted(_)
            | Event::Mls(_)
            | Event::MembersChanged(_)
            | Event::InvitesChanged(_)
            | Event::Followed(_)
            | Event::Blocked(_)
            | Event::MovedOut(_)
            | Event::MovedIn(_)
            | Event::Scrubbed(_)
            | Event::Closed(_)
            | Event::Expired(_) => {}
        }
        event
    }

    fn is_obsolete_write(&self, stored: &Stored) -> bool {
        let is_replaced = self.horizon.entries.get(&stored.key) != Some(&stored.since);
        (stored.value.is_some() && is_replaced) || self.is_obsolete_deletion(stored)
    }

    fn is_deleted(&self, seq: u64) -> bool {
        let revision = self.page.message(seq).and_then(|(_, message)| message.revision.as_ref());
        let is_old = |ms| ms <= self.horizon.ts_ms || dates::is_future(ms, self.context.now_ms);
        revision.is_some_and(|it| it.deleted && is_old(it.ts_ms))
    }

    fn on_expired(&mut self, seq: u64, ver: u64) {
        if seq < self.cursor.first_seq {
            self.cursor.expired_seq.get_or_insert(seq);
            self.cursor.selection.expired_ver = ver;
            self.touch(seq);
        }
    }

    fn touch(&mut self, seq: u64) {
        let (first, last) = self.cursor.touched.unwrap_or((seq, seq));
        self.cursor.touched = Some((first.min(seq), last.max(seq)));
    }

    /// Forgets the fingerprint of an edited or deleted message as it was sent.
    fn forget_original_text(&mut self, seq: u64) {
        self.touch(seq);
        let Some((sent, message)) = self.page.message(seq) else { return };
        // The rows of the users whom a reply mentioned are in the bucket of its root.
        self.touch(message.draft.thread.unwrap_or(seq));
        if let Some(entry) = self.page.sends.iter().find(|entry| entry.seq == seq) {
            self.forget_fingerprint(sent.event.request(), *entry);
        }
        let mut cleared = message.clone();
        clear_sent_fingerprint(&mut cleared);
        if cleared != *message {
            self.put_message(Change { event: Event::Message(cleared), ..*sent });
        }
    }

    /// Clears the fingerprint in a dedupe row, so that a retry is still recognized by its id.
    fn forget_fingerprint(&mut self, request: Option<(&UserId, &ClientMsgId)>, entry: DedupeEntry) {
        let Some((sender, id)) = request.filter(|_| entry.fingerprint != FORGOTTEN) else { return };
        let row = DedupeRow {
            conversation: self.scrub.id,
            sender: sender.clone(),
            client_msg_id: id.clone(),
            entry: DedupeEntry { fingerprint: FORGOTTEN, ..entry },
        };
        if entry.is_live(self.context.now_ms) {
            self.put(&row);
        } else {
            self.remove(RowId::of(&row));
        }
    }

    pub(super) fn remove_request(&mut self, event: &Event) {
        if let Some((sender, id)) = event.request() {
            let partition = Partition::Sender(self.scrub.id, sender.clone());
            let key = ClusteringKey::Send(id.clone());
            self.remove(RowId { partition, kind: Kind::Dedupe, key });
            if self.scrub.user() == Some(sender) {
                self.remove_overflow_marker(sender.clone());
            }
        }
    }
}

fn replace_content(former: &mut [Setting], current: &[Setting]) {
    for old in former.iter_mut().filter(|old| old.is_content()) {
        if let Some(new) = current.iter().find(|new| new.kind() == old.kind()) {
            old.clone_from(new);
        }
    }
}

fn clear_sent_fingerprint(message: &mut Message) {
    if let Some(revision) = &mut message.revision {
        revision.sent_fingerprint = FORGOTTEN;
    }
}

fn with_alias(event: &Event, hook: &UserId, alias: &UserId) -> Event {
    let mut event = event.clone();
    if let Event::Message(message) = &mut event
        && message.sender == *hook
        && !message.is_deleted()
    {
        message.draft.sender_alias.get_or_insert_with(|| alias.clone().into());
    }
    event
}

/// Keeps only what a replay needs to locate the conversation and find it closed.
fn without_anything(event: &Event) -> Event {
    match event {
        Event::Created(Created { tenant, .. }) => {
            let (tenant, by) = (tenant.clone(), UserId::erased());
            Event::Created(Created {
                tenant,
                name: None,
                by,
                members: Vec::new(),
                follows_members: false,
            })
        }
        Event::MovedOut(_) | Event::MovedIn(_) | Event::Closed(_) => event.clone(),
        Event::Message(_)
        | Event::MembersChanged(_)
        | Event::Revised(_)
        | Event::Reacted(_)
        | Event::SettingsChanged(_)
        | Event::Pinned(_)
        | Event::InvitesChanged(_)
        | Event::Followed(_)
        | Event::Blocked(_)
        | Event::Mls(_)
        | Event::Scrubbed(_)
        | Event::Expired(_)
        | Event::User(
            UserEvent::Joined(_)
            | UserEvent::Left(_)
            | UserEvent::Active(_)
            | UserEvent::Consented(_)
            | UserEvent::ThreadChanged(_)
            | UserEvent::Mentioned(_),
        )
        | Event::User(UserEvent::ProfileChanged(_) | UserEvent::Configured(_))
        | Event::Table(TableEvent::Listed(_) | TableEvent::Stored(_) | TableEvent::Split(_))
        | Event::Unknown(_) => blank(),
    }
}
