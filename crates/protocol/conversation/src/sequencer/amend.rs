//! Edits, deletions and reactions.
//!
//! Deletion is final: any later amendment is rejected. A tenant may limit how long its users can
//! edit a message.

use wire::change::{Event, MlsRequest, Reacted, Reactors, Revised};
use wire::command::{Ack, Actor, Amendment, Command, Edit, MeshCommand, Refusal, UserCommand};
use wire::message::{Draft, Message, Revision};
use wire::timeline::Stretch;
use wire::{ClientMsgId, ConversationKind, ErrorCode, UserId};

use super::draft::check_not_empty;
use super::reactions::{self, ReactionChange};
use super::targets::{MessageMeta, Target};
use super::{Caller, Conversation, Decision, Outcome, check_draft, not_found};
use crate::dates;
use crate::dedupe::{DedupeEntry, FORGOTTEN, fingerprint_of_amendment};
use crate::moving::DecisionContext;
use crate::projection::{LoadedMessage, RequiredMessage};
use crate::redact::without_content;
use crate::rights::{self, Action};
use crate::visibility::Viewer;

/// Runs the checks that do not depend on the conversation's state.
///
/// # Errors
/// Returns `bad_request`, `too_large` or `unknown_type`, with the field name in the message.
pub fn check_amendment(amendment: &Amendment) -> Result<(), Refusal> {
    match amendment {
        Amendment::Edit(edit) => check_draft(&edit.draft),
        Amendment::Delete => Ok(()),
        Amendment::React { emoji, .. } => reactions::check_length(emoji),
    }
}

impl Conversation {
    /// Returns the message that must be loaded with [`Conversation::load_message`] before this
    /// command can be decided, or `None` if nothing is missing.
    #[must_use]
    pub fn needs_message(&self, actor: &Actor, command: &Command) -> Option<RequiredMessage> {
        let command = match command {
            Command::User(command) => command,
            Command::DryRun { command, .. } => return self.needs_message(actor, command),
            Command::Mesh(MeshCommand::Post(draft)) => {
                return self.missing_root(draft.thread?);
            }
            Command::Mesh(MeshCommand::Remove { seq, .. }) => {
                return self.missing_message(*seq, None);
            }
            Command::Mesh(_) | Command::Unknown(_) => return None,
        };
        let (seq, user) = match command {
            UserCommand::Send(draft) | UserCommand::SendAfter { draft, .. } => {
                self.role_of(&actor.user)?;
                return self.missing_root(draft.thread?);
            }
            UserCommand::Amend { seq, amendment, .. } => match amendment {
                Amendment::Edit(_) | Amendment::Delete => (*seq, None),
                Amendment::React { .. } => (*seq, Some(&actor.user)),
            },
            UserCommand::Follow { root } => {
                return self.missing_root(*root).filter(|_| *root < self.first_seq);
            }
            UserCommand::Pin { seq, .. } => (*seq, None),
            UserCommand::RemoveReactions { seq, of, .. } => match of {
                Reactors::User(user) => (*seq, Some(user)),
                Reactors::All => (*seq, None),
            },
            UserCommand::CreateGroup { .. }
            | UserCommand::OpenDirect { .. }
            | UserCommand::PlaceDirect { .. }
            | UserCommand::ChangeMembers { .. }
            | UserCommand::Register
            | UserCommand::SignIn
            | UserCommand::AdoptName(_)
            | UserCommand::JoinOpen { .. }
            | UserCommand::ChangeSettings(_)
            | UserCommand::Leave { .. }
            | UserCommand::Invite { .. }
            | UserCommand::Join { .. }
            | UserCommand::RevokeInvites { .. }
            | UserCommand::Restrict { .. }
            | UserCommand::ChangeProfile(_)
            | UserCommand::Block { .. }
            | UserCommand::Mls(_)
            | UserCommand::Stream { .. }
            | UserCommand::Configure { .. }
            | UserCommand::ChangeThread { .. } => return None,
        };
        self.role_of(&actor.user)?;
        self.missing_message(seq, user)
    }

    /// Like [`Conversation::needs_message`], for the message with which a retried send is compared.
    /// `stored` is the request's entry in the store.
    #[must_use]
    pub fn needs_first_attempt(
        &self,
        actor: &Actor,
        command: &Command,
        stored: Option<&DedupeEntry>,
    ) -> Option<RequiredMessage> {
        if let Command::DryRun { command, .. } = command {
            return self.needs_first_attempt(actor, command, stored);
        }
        let Command::User(UserCommand::Send(draft) | UserCommand::SendAfter { draft, .. }) =
            command
        else {
            return None;
        };
        let first = self.first_attempt(&actor.user, draft, stored)?;
        self.role_of(&actor.user)?;
        self.missing_message(first.seq, None)
    }

    /// Unlike other messages, the root of a thread is also loaded after it has expired.
    pub(super) fn missing_root(&self, seq: u64) -> Option<RequiredMessage> {
        let is_missing = (1..=self.head_seq).contains(&seq) && self.targets.get(seq).is_none();
        is_missing.then_some(RequiredMessage { seq, user: None })
    }

    pub(super) fn missing_message(
        &self,
        seq: u64,
        user: Option<&UserId>,
    ) -> Option<RequiredMessage> {
        let is_known = self
            .targets
            .get(seq)
            .filter(|target| !target.is_unread_root)
            .is_some_and(|target| user.is_none_or(|user| target.is_user_cached(user)));
        let exists = (self.first_seq..=self.head_seq).contains(&seq);
        (exists && !is_known).then(|| RequiredMessage { seq, user: user.cloned() })
    }

    /// Returns the current generation of the message cache. Call this before starting a read, and
    /// pass the value to [`Conversation::load_message`].
    #[must_use]
    pub fn messages_generation(&self) -> u64 {
        self.targets.generation()
    }

    /// Caches a message read from the projections. When the read started, all changes to the
    /// message that were not in memory must have been projected.
    pub fn load_message(
        &mut self,
        generation: u64,
        needed: &RequiredMessage,
        mut loaded: LoadedMessage,
    ) {
        // The row of an expired message remains until the next scrub.
        loaded.change.take_if(|_| needed.seq < self.first_seq);
        self.targets.load(generation, needed.seq, needed.user.as_ref(), loaded);
    }

    /// Like [`Conversation::load_message`], for a message that cannot be read but is known not to be
    /// a reply. That is enough to decide the replies in its thread, and nothing else.
    pub fn load_unread_root(&mut self, generation: u64, seq: u64, mut loaded: LoadedMessage) {
        loaded.change = None;
        self.targets.load_unread_root(generation, seq, loaded);
    }

    /// Evicts cached messages if the cache exceeds its limit, given that everything up to
    /// `projected_ver` is projected.
    pub fn evict_messages(&mut self, projected_ver: u64) {
        self.targets.evict(projected_ver);
    }

    pub(super) fn decide_amend(
        &self,
        context: DecisionContext<'_>,
        Caller { actor, standing }: Caller<'_>,
        client_msg_id: ClientMsgId,
        seq: u64,
        amendment: Amendment,
        stored: Option<&DedupeEntry>,
    ) -> Result<Decision, Refusal> {
        if self.id.kind == ConversationKind::User {
            return Err(not_found());
        }
        check_amendment(&amendment)?;
        let fingerprint = fingerprint_of_amendment(seq, &amendment);
        let expected = if let Amendment::Edit(edit) = &amendment {
            self.fingerprint_of_retry(&actor.user, &edit.draft, stored, |draft| {
                fingerprint_of_amendment(
                    seq,
                    &Amendment::Edit(Edit { draft: draft.clone(), ..edit.clone() }),
                )
            })
        } else {
            fingerprint
        };
        if let Some(ack) = self.find_duplicate(context, actor, &client_msg_id, expected, stored)? {
            return Ok(Decision::AlreadyApplied(Outcome::Ack(ack)));
        }
        let (target, sent) = self.amendable(&actor.user, seq)?;
        let is_author = sent.message.sender == actor.user;
        let ts_ms = self.ts_ms(context);
        let event = match amendment {
            Amendment::Edit(_) if !is_author => {
                let message = "only the author can edit a message";
                return Err(Refusal::new(ErrorCode::Forbidden, message));
            }
            Amendment::Edit(_)
                if context.edit_window_ms.is_some_and(|window| {
                    let (ver, newest) = self.newest_dates;
                    let stretch = if sent.ver > ver { newest } else { Stretch::UNKNOWN };
                    let period = context.timeline.grant(sent.ts_ms..sent.ts_ms + window, stretch);
                    !dates::is_running(&period, ts_ms)
                }) =>
            {
                let message = "it is too late to edit this message";
                return Err(Refusal::new(ErrorCode::Forbidden, message));
            }
            Amendment::Edit(edit) => {
                check_not_empty(&edit.draft.body, &sent.message.draft.attachments)?;
                if edit.draft.mentions.iter().any(UserId::is_everyone) {
                    rights::check(&standing, Action::MentionAll)?;
                }
                self.check_encryption(context, actor, &edit.draft.body)?;
                let by = Requester { by: &actor.user, client_msg_id, fingerprint };
                Event::Revised(revise(ts_ms, sent, by, Some(edited(sent, edit))))
            }
            Amendment::Delete => {
                if !is_author {
                    rights::check(&standing, Action::DeleteAny)?;
                }
                let by = Requester { by: &actor.user, client_msg_id, fingerprint };
                self.without_pins(revise(ts_ms, sent, by, None))
            }
            Amendment::React { emoji, active } => {
                let by = Requester { by: &actor.user, client_msg_id, fingerprint };
                let change = ReactionChange::Own { active };
                let emoji = self.resolve_reaction(context, &change, target, &actor.user, &emoji)?;
                Event::Reacted(change.event(target, sent, by, emoji)?)
            }
        };
        Ok(self.commit(context, event))
    }

    /// Returns the cached message with this seq, unless it is deleted or hidden from the user.
    pub(super) fn amendable(
        &self,
        user: &UserId,
        seq: u64,
    ) -> Result<(&Target, &MessageMeta), Refusal> {
        if !(self.first_visible_seq(user)..=self.head_seq).contains(&seq) {
            return Err(no_message());
        }
        let target = self.targets.get(seq).ok_or_else(message_not_loaded)?;
        let sent = target.meta.as_ref().filter(|sent| Viewer::member(user).notices(&sent.message));
        Ok((target, sent.ok_or_else(no_message)?))
    }

    /// Returns the acknowledgement of an earlier identical request with this `client_msg_id`, if
    /// any. Fails if the id was used for a different request.
    pub(super) fn find_duplicate(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        client_msg_id: &ClientMsgId,
        fingerprint: u64,
        stored: Option<&DedupeEntry>,
    ) -> Result<Option<Ack>, Refusal> {
        let stored = self.dedupe.find(&actor.user, client_msg_id).or(stored);
        let Some(stored) = stored.filter(|stored| stored.is_live(context.now_ms)) else {
            return Ok(None);
        };
        if stored.seq == MlsRequest::LOST_SEQ {
            // The id may be used again for the same content with a new ciphertext.
            let lost = || Refusal::new(ErrorCode::MlsLost, "the MLS epoch was lost with a region");
            return if fingerprint == stored.fingerprint { Err(lost()) } else { Ok(None) };
        }
        if ![fingerprint, FORGOTTEN].contains(&stored.fingerprint) {
            let message = "this client_msg_id was used for another message";
            return Err(Refusal::new(ErrorCode::ClientMsgIdReused, message));
        }
        let DedupeEntry { seq, epoch, ts_ms, ver, .. } = *stored;
        Ok(Some(Ack { seq, epoch, ts_ms, duplicate: true, ver }))
    }

    /// Returns the fingerprint that an earlier attempt of this draft has. Edges replace the mention
    /// of a user who has been erased since, so such a draft is compared with the stored message.
    /// If that has been replaced, the id alone identifies the retry, as it does after a purge.
    pub(super) fn fingerprint_of_retry(
        &self,
        sender: &UserId,
        draft: &Draft,
        stored: Option<&DedupeEntry>,
        hash: impl Fn(&Draft) -> u64,
    ) -> u64 {
        let Some(first) = self.first_attempt(sender, draft, stored) else { return hash(draft) };
        let Some(Target { meta: Some(sent), .. }) = self.targets.get(first.seq) else {
            return if first.seq < self.first_seq { first.fingerprint } else { hash(draft) };
        };
        if sent.message.revision.is_some() {
            return first.fingerprint;
        }
        let mut original = draft.clone();
        let mentions = original.mentions.iter_mut().zip(&sent.message.draft.mentions);
        mentions
            .filter(|(user, _)| user.is_erased())
            .for_each(|(user, sent)| user.clone_from(sent));
        let is_retry = [first.fingerprint, sent.fingerprint].contains(&hash(&original));
        if is_retry { first.fingerprint } else { hash(draft) }
    }

    /// Returns the earlier request with the same id as a draft that mentions an erased user.
    fn first_attempt(
        &self,
        sender: &UserId,
        draft: &Draft,
        stored: Option<&DedupeEntry>,
    ) -> Option<DedupeEntry> {
        draft.mentions.iter().find(|user| user.is_erased())?;
        self.dedupe.find(sender, &draft.client_msg_id).or(stored).copied()
    }

    /// Returns the number of the next reply in a thread, for a sender who sees the messages from
    /// `first_seq` on. An earlier root needs a reply that they can see, so that the result reveals
    /// nothing about hidden messages.
    pub(super) fn next_reply(
        &self,
        thread: Option<u64>,
        first_seq: u64,
    ) -> Result<Option<u32>, Refusal> {
        let Some(root) = thread else { return Ok(None) };
        let target = self.targets.get(root).ok_or_else(message_not_loaded)?;
        if root < first_seq {
            if target.last_reply_seq < first_seq {
                return Err(no_message());
            }
        } else if !target.is_unread_root
            && target.meta.as_ref().ok_or_else(no_message)?.message.draft.thread.is_some()
        {
            let message = "thread: this message is itself a reply in a thread";
            return Err(Refusal::new(ErrorCode::BadRequest, message));
        }
        Ok(Some(target.replies.saturating_add(1)))
    }

    /// Reapplies a stranded edit or deletion to the current state of the message (R7). Returns
    /// `None` if the message is deleted or does not exist.
    pub(super) fn recover_revised(
        &self,
        context: DecisionContext<'_>,
        stranded: &Revised,
        stored: Option<&DedupeEntry>,
        first_seq: u64,
    ) -> Option<Revised> {
        let Revised { message, client_msg_id, fingerprint, .. } = stranded;
        let revision = message.revision.as_ref()?;
        let target = self.recoverable(&revision.by, client_msg_id, stored, |state| {
            state.current_seq(message.seq, &message.sender, &message.draft.client_msg_id, first_seq)
        })?;
        // The row of this very deletion may have been replicated without its frame, or the message
        // may have been recovered with this deletion already applied.
        let sent = target.meta.as_ref().filter(|sent| {
            !sent.message.is_deleted() || sent.message.revision == message.revision
        })?;
        let draft = (!revision.deleted).then(|| message.draft.clone());
        let by = Requester {
            by: &revision.by,
            client_msg_id: client_msg_id.clone(),
            fingerprint: *fingerprint,
        };
        let detached = stranded.detached.clone();
        Some(Revised { detached, ..revise(self.ts_ms(context), sent, by, draft) })
    }

    /// Builds the event for a revision, unpinning the message if it is deleted.
    pub(super) fn without_pins(&self, revised: Revised) -> Event {
        let is_deleted = revised.message.is_deleted();
        let pins = self.pins_after_deletion(revised.message.seq).filter(|_| is_deleted);
        Event::Revised(Revised { pins, ..revised })
    }

    /// Like [`Conversation::recover_revised`], but for a stranded reaction.
    pub(super) fn recover_reacted(
        &self,
        stranded: &Reacted,
        stored: Option<&DedupeEntry>,
        first_seq: u64,
    ) -> Option<Reacted> {
        let Reacted { seq, by, emoji, client_msg_id, fingerprint, .. } = stranded;
        let target = self.recoverable(by, client_msg_id, stored, |state| {
            state.current_seq(*seq, &stranded.author, &stranded.sent_as, first_seq)
        })?;
        let by = Requester { by, client_msg_id: client_msg_id.clone(), fingerprint: *fingerprint };
        let sent = target.meta.as_ref().filter(|sent| !sent.message.is_deleted())?;
        ReactionChange::of(stranded).event(target, sent, by, emoji.clone()).ok()
    }

    fn recoverable(
        &self,
        by: &UserId,
        client_msg_id: &ClientMsgId,
        stored: Option<&DedupeEntry>,
        seq: impl Fn(&Self) -> Option<u64>,
    ) -> Option<&Target> {
        if self.dedupe.find(by, client_msg_id).or(stored).is_some() {
            return None;
        }
        self.targets.get(seq(self)?)
    }

    /// Returns the current seq of a message that had `seq` on the lost branch of a fork. Messages
    /// from `first_seq` on were recovered under new seqs before their amendments.
    pub(super) fn current_seq(
        &self,
        seq: u64,
        sender: &UserId,
        client_msg_id: &ClientMsgId,
        first_seq: u64,
    ) -> Option<u64> {
        if seq < first_seq {
            return Some(seq);
        }
        let conflicts = self.conflicts.as_ref();
        let found = conflicts.and_then(|conflicts| conflicts.seq_of(sender, client_msg_id));
        let found = found.or_else(|| self.dedupe.find(sender, client_msg_id).map(|it| it.seq));
        found.filter(|seq| *seq != MlsRequest::LOST_SEQ)
    }
}

/// The user who requests an amendment, and the request's `client_msg_id` and fingerprint.
pub(super) struct Requester<'a> {
    pub(super) by: &'a UserId,
    pub(super) client_msg_id: ClientMsgId,
    pub(super) fingerprint: u64,
}

/// Returns the content of a message after an edit.
fn edited(sent: &MessageMeta, Edit { mut draft, keeps_mentions, keeps_meta }: Edit) -> Draft {
    if keeps_mentions {
        draft.mentions.clone_from(&sent.message.draft.mentions);
    }
    if keeps_meta {
        draft.meta.clone_from(&sent.message.draft.meta);
    }
    draft
}

/// Builds the revision that replaces a message's content, or deletes it if `content` is `None`.
pub(super) fn revise(
    ts_ms: u64,
    sent: &MessageMeta,
    Requester { by, client_msg_id, fingerprint: request }: Requester<'_>,
    content: Option<Draft>,
) -> Revised {
    let before = &sent.message;
    let (by, deleted, sent_fingerprint) = (by.clone(), content.is_none(), sent.fingerprint);
    let revision = Revision { by, ts_ms, deleted, sent_fingerprint };
    let message = match content {
        Some(Draft { body, mentions, meta, .. }) => {
            let draft = Draft { body, mentions, meta, ..before.draft.clone() };
            Message { draft, ..before.clone() }
        }
        None => without_content(before.clone()),
    };
    let mentions = message.draft.mentions.iter().zip(0..u64::BITS);
    let added = mentions.filter(|(user, _)| !before.draft.mentions.contains(user));
    let added_mentions = added.fold(0_u64, |bits, (_, index)| bits | (1_u64 << index));
    let detached = before.draft.attachments.iter().filter(|_| deleted);
    Revised {
        message: Message { revision: Some(revision), ..message },
        sent_ver: sent.ver,
        sent_epoch: sent.epoch,
        sent_ts_ms: sent.ts_ms,
        client_msg_id,
        fingerprint: request,
        pins: None,
        detached: detached.map(|attachment| attachment.media_id.clone()).collect(),
        recovered_from: None,
        added_mentions,
    }
}

pub(super) fn no_message() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such message, or it was deleted")
}

/// Returns the error for a message that is not cached. Clients should never see it, because the
/// driver first loads the message returned by [`Conversation::needs_message`].
pub(super) fn message_not_loaded() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "the message is being read; try again")
}
