//! Applies a conversation's changes to the device's state, once each and in `ver` order.
//!
//! `GET /v1/conversations/{id}/changes` is the source. A live event saves the request if it is the
//! very next change.

use std::time::Duration;

use mls_member::Group;
use wire::ErrorCode;
use wire::client::Event as Frame;
use wire::client::event::{self, EditedPayload, MessagePayload, UpdatedPayload};
use wire::client::mls::{
    Base64, HandshakeResponse, MlsCommitPayload, MlsEvent, MlsLostPayload, MlsWelcomePayload,
    PostUnprocessable,
};
use wire::limits::HISTORY_PAGE_MAX;

use super::background::Job;
use super::content::{Plaintext, Undecryptable, sha256};
use super::keys::split_credential;
use super::messages::Stored;
use super::state::Locked;
use super::{DeviceError, now_ms};
use crate::{Event, HttpError};

/// Maximum number of lost messages kept in case they are recovered. The newest are kept.
const LOST_MAX: usize = 256;
/// Maximum number of archives waiting to be imported. Further ones are ignored.
const ARCHIVES_MAX: usize = 16;

/// Returns the `ver` and the log epoch of a change.
pub(super) fn position(change: &Frame) -> Option<(u64, u64)> {
    match change {
        Frame::Message(it) => Some((it.ver, it.epoch)),
        Frame::Edited(it) => Some((it.ver, it.epoch)),
        Frame::Deleted(it) => Some((it.ver, it.epoch)),
        Frame::Reaction(it) => Some((it.ver, it.epoch)),
        Frame::Joined(it) => Some((it.ver, it.epoch)),
        Frame::Updated(it) => Some((it.ver, it.epoch)),
        Frame::Mls(it) => Some(it.position()),
        _ => None,
    }
}

impl Locked<'_> {
    /// Applies everything up to and including a live change.
    pub(super) async fn advance(&mut self, change: &Frame) -> Result<(), DeviceError> {
        let Some((ver, epoch)) = position(change) else { return Ok(()) };
        // A message that is delivered late has the ciphertext of its last edit.
        if matches!(change, Frame::Message(message) if message.edited_ts_ms.is_some()) {
            return self.pull(ver).await;
        }
        let is_same_history = self.state.log_epoch.is_some_and(|known| epoch <= known);
        let is_next = self.state.ver.is_some_and(|last| last + 1 == ver);
        if !(is_same_history && is_next) {
            match self.reach(ver, epoch).await {
                // A removed user cannot read the log, but has received its changes live.
                Err(DeviceError::Http(HttpError::Refused {
                    code: ErrorCode::NotAMember, ..
                })) if self.group.is_some() && self.state.ver < Some(ver) => {}
                result => return result,
            }
        }
        self.apply(change).await?;
        self.state.ver = Some(ver);
        self.save().await
    }

    /// Applies everything up to `ver`, which the caller has seen in the log epoch `epoch`.
    pub(super) async fn reach(&mut self, ver: u64, epoch: u64) -> Result<(), DeviceError> {
        if self.state.ver >= Some(ver) {
            if self.state.log_epoch.is_none_or(|known| epoch <= known) {
                return Ok(());
            }
            self.rewind_if_forked().await?;
        }
        self.pull(ver).await
    }

    /// Applies all changes, from a replica that has at least `at_least_ver`.
    pub(super) async fn pull(&mut self, at_least_ver: u64) -> Result<(), DeviceError> {
        loop {
            let after = match self.state.ver {
                Some(ver) => ver,
                None => self.start().await?,
            };
            let (changes, ver, has_more) = self.page(after, at_least_ver, HISTORY_PAGE_MAX).await?;
            let epoch = changes.iter().find_map(position).map(|(_, epoch)| epoch);
            if (ver < after || epoch > self.state.log_epoch) && self.rewind_if_forked().await? {
                continue;
            }
            for change in &changes {
                self.apply(change).await?;
            }
            if self.state.ver != Some(ver) {
                self.state.ver = Some(ver);
                self.save().await?;
            }
            if !has_more || ver <= after {
                return Ok(());
            }
        }
    }

    async fn page(
        &self,
        after: u64,
        at_least_ver: u64,
        limit: u16,
    ) -> Result<(Vec<Frame>, u64, bool), DeviceError> {
        let page = match self.shared.http.changes(self.id, after, at_least_ver, limit).await {
            // That version has been lost with a region.
            Err(HttpError::Refused { code: ErrorCode::Conflict, .. }) => {
                self.shared.http.changes(self.id, after, 0, limit).await?
            }
            page => page?,
        };
        let changes = page.changes.iter().filter_map(|it| Some(event::parse(it.get()).ok()?.1));
        Ok((changes.collect(), page.ver, page.has_more))
    }

    /// Returns the `ver` after which a device reads a conversation that is new to it.
    async fn start(&self) -> Result<u64, DeviceError> {
        let view = self.shared.http.mls_group(self.id, self.shared.keys.device()).await?;
        let has_leaf =
            view.devices.iter().any(|it| self.is_this_device(&it.user_id, &it.device_id));
        let ver = view.welcome_ver.unwrap_or(if has_leaf { 0 } else { view.ver });
        // One page costs no more requests, and finds a Welcome from just before a reset.
        Ok(ver.saturating_sub(u64::from(HISTORY_PAGE_MAX) / 2))
    }

    /// Checks whether applied changes were lost with a region or in a restore. If so, moves back
    /// to the last change that remains, and returns true.
    async fn rewind_if_forked(&mut self) -> Result<bool, DeviceError> {
        let (Some(last), Some(_)) = (self.state.ver, self.state.log_epoch) else {
            return Ok(false);
        };
        if last == 0 || !self.is_lost(last).await? {
            return Ok(false);
        }
        let (mut kept, mut lost) = (0, last);
        while lost - kept > 1 {
            let middle = kept.midpoint(lost);
            *(if self.is_lost(middle).await? { &mut lost } else { &mut kept }) = middle;
        }
        self.state.lost = self.messages.truncate(kept)?;
        self.state.lost.truncate(LOST_MAX);
        if self.state.commit_ver > kept {
            self.group = None;
        }
        (self.state.ver, self.state.reviewed_ver) = (Some(kept), None);
        self.state.members_ver = self.state.members_ver.min(kept);
        self.save().await?;
        Ok(true)
    }

    /// Returns whether the change that this device applied at `ver` is gone or has been replaced.
    async fn is_lost(&self, ver: u64) -> Result<bool, DeviceError> {
        // Only the home may report that a change does not exist, and it serves this request.
        if self.page(ver, 0, 1).await?.1 < ver {
            return Ok(true);
        }
        let (changes, ..) = self.page(ver - 1, ver, 1).await?;
        let mut positions = changes.iter().filter_map(position);
        Ok(positions.any(|(at, epoch)| at == ver && Some(epoch) > self.state.log_epoch))
    }

    async fn apply(&mut self, change: &Frame) -> Result<(), DeviceError> {
        match change {
            Frame::Message(message) => self.on_message(message)?,
            Frame::Edited(edit) => self.on_edit(edit)?,
            Frame::Deleted(deletion) => self.messages.remove(deletion.seq)?,
            Frame::Joined(joined) => self.state.members_ver = joined.ver,
            Frame::Updated(update) => self.on_update(update)?,
            Frame::Mls(MlsEvent::Commit(commit)) => self.on_commit(commit).await?,
            Frame::Mls(MlsEvent::Welcome(welcome)) => self.on_welcome(welcome).await?,
            Frame::Mls(MlsEvent::Proposal(proposal)) => self.state.members_ver = proposal.ver,
            Frame::Mls(MlsEvent::Lost(lost)) => self.on_lost(lost),
            Frame::Mls(MlsEvent::Reset(reset)) => {
                self.state.pending.take_if(|pending| pending.generation < reset.generation);
                self.enter_epoch(None, reset.generation, reset.ver);
                self.state.members_ver = reset.ver;
            }
            _ => {}
        }
        self.state.log_epoch = self.state.log_epoch.max(position(change).map(|(_, epoch)| epoch));
        Ok(())
    }

    fn on_update(&mut self, update: &UpdatedPayload) -> Result<(), DeviceError> {
        if !update.added.is_empty() || !update.removed.is_empty() {
            self.state.members_ver = update.ver;
        }
        for user in &update.removed {
            self.state.halves.remove(user);
            self.state.changed.remove(user);
        }
        Ok(update.first_seq.map_or(Ok(()), |first_seq| self.messages.expire(first_seq))?)
    }

    /// Reports a message of this device that was acknowledged and then lost.
    fn on_lost(&mut self, lost: &MlsLostPayload) {
        let (state, client_msg_id) = (&self.state, lost.client_msg_id.clone());
        let has_id = |it: &Stored| it.content().is_ok_and(|it| it.client_msg_id == client_msg_id);
        if lost.sender == self.shared.keys.user().as_str()
            && (state.sent.iter().any(|it| it.client_msg_id == client_msg_id)
                || state.lost.iter().any(has_id))
        {
            self.events.push(Event::Lost { conversation: self.id, client_msg_id });
        }
    }

    /// Fetches a commit and its Welcome. Returns `None` if an erasure has removed them.
    async fn handshake(&self, ver: u64) -> Result<Option<HandshakeResponse>, HttpError> {
        match self.shared.http.mls_handshake(self.id, ver).await {
            Err(HttpError::Refused { code: ErrorCode::NotFound, .. }) => Ok(None),
            result => result.map(Some),
        }
    }

    async fn on_commit(&mut self, event: &MlsCommitPayload) -> Result<(), DeviceError> {
        let epoch = (event.generation, event.mls_epoch);
        let pending = self.state.pending.take_if(|it| (it.generation, it.mls_epoch) <= epoch);
        if pending.is_none() && self.epoch().is_none_or(|own| own >= epoch) {
            return Ok(());
        }
        let commit = match &event.commit {
            Some(commit) => Some(commit.clone()),
            None => self.handshake(event.ver).await?.map(|handshake| handshake.commit),
        };
        let is_next = self.epoch().is_some_and(|(generation, own)| (generation, own + 1) == epoch);
        let own = pending.filter(|pending| Some(&pending.request.commit) == commit.as_ref());
        let next = match (own, self.group.take().filter(|_| is_next), commit) {
            (Some(own), ..) => {
                self.state.updated_ms = now_ms();
                Some(Group::load(&self.shared.keys.identity, &own.next.0)?)
            }
            (None, Some(group), Some(commit)) => match group.apply(&commit.0) {
                Ok(next) => next,
                Err(error) => {
                    tracing::warn!(conversation = %self.id, %error, "cannot process a commit");
                    self.report_unprocessable(event).await.map(|()| None)?
                }
            },
            // The device has missed a commit, and joins again.
            (None, ..) => None,
        };
        if next.is_none() {
            self.shared.jobs.schedule(Job::Settle(self.id), Duration::from_secs(1));
        }
        self.enter_epoch(next, event.generation, event.ver);
        Ok(())
    }

    /// Requests a reset of the group.
    async fn report_unprocessable(&self, commit: &MlsCommitPayload) -> Result<(), HttpError> {
        let MlsCommitPayload { generation, mls_epoch, .. } = *commit;
        let device_id = self.shared.keys.device().to_string();
        let report = PostUnprocessable { client_msg_id: None, generation, mls_epoch, device_id };
        match self.shared.http.mls_unprocessable(self.id, &report).await {
            // The device then joins the group as it is.
            Err(HttpError::Refused { .. }) => Ok(()),
            result => result,
        }
    }

    async fn on_welcome(&mut self, event: &MlsWelcomePayload) -> Result<(), DeviceError> {
        let is_invited =
            event.devices.iter().any(|it| self.is_this_device(&it.user_id, &it.device_id));
        if !is_invited || self.epoch() >= Some((event.generation, event.mls_epoch)) {
            return Ok(());
        }
        let welcome = match &event.welcome {
            Some(welcome) => Some(welcome.clone()),
            None => self.handshake(event.ver).await?.and_then(|handshake| handshake.welcome),
        };
        let secrets = self.shared.keys.device_file()?.key_packages;
        let secret_of = |reference: &[u8]| {
            secrets.iter().find(|it| it.reference.0 == reference).map(|it| it.secret.0.to_vec())
        };
        let welcome = welcome.unwrap_or_default().0;
        match Group::join(&self.shared.keys.identity, &welcome, &secret_of) {
            Ok((group, reference)) => {
                self.used_key_packages.push(Base64(reference.into()));
                self.state.updated_ms = now_ms();
                self.enter_epoch(Some(group), event.generation, event.ver);
            }
            // The device joins again by itself.
            Err(error) => tracing::warn!(conversation = %self.id, %error, "cannot use a Welcome"),
        }
        Ok(())
    }

    fn on_message(&mut self, message: &MessagePayload) -> Result<(), DeviceError> {
        let MessagePayload { seq, ver, ts_ms, sender, content, .. } = message;
        if message.deleted {
            return Ok(self.messages.remove(*seq)?);
        }
        // The ciphertext of an edit is decrypted at the position of that edit.
        let Some(ciphertext) =
            content.ciphertext.as_ref().filter(|_| message.edited_ts_ms.is_none())
        else {
            return Ok(());
        };
        let Some(opened) = self.open_ciphertext(&ciphertext.0, sender) else { return Ok(()) };
        let mut stored = Stored { ts_ms: *ts_ms, ver: *ver, ..opened };
        match stored.content() {
            Ok(it) if it.client_msg_id != message.client_msg_id || it.edit_of.is_some() => {
                stored.plaintext = Err(Undecryptable::NotAuthentic);
            }
            Ok(it) if it.archive && self.is_archive_for_this_device(&stored) => {
                self.state
                    .archives
                    .extend((self.state.archives.len() < ARCHIVES_MAX).then_some(*seq));
            }
            Ok(_) => {}
            // An imported copy is better than an explanation.
            Err(_) if self.messages.get(*seq)?.is_some() => return Ok(()),
            Err(_) => {}
        }
        Ok(self.messages.insert(*seq, stored)?)
    }

    fn is_archive_for_this_device(&self, message: &Stored) -> bool {
        let keys = &self.shared.keys;
        message.sender == keys.user().as_str()
            && message.device_id.as_deref() != Some(keys.device().as_str())
            && self.has_only_own_leaves()
    }

    pub(super) fn has_only_own_leaves(&self) -> bool {
        let user = self.shared.keys.user().as_str();
        let mut leaves = self.group.iter().flat_map(Group::leaves);
        leaves.all(|leaf| split_credential(&leaf.credential).0 == user)
    }

    /// Applies an edit. One that cannot be decrypted leaves the stored version as it is.
    fn on_edit(&mut self, edit: &EditedPayload) -> Result<(), DeviceError> {
        let Some(Base64(ciphertext)) = &edit.content.ciphertext else { return Ok(()) };
        let original = self.messages.get(edit.seq)?.cloned();
        // After a purge, earlier edits have the ciphertext of the last one.
        if let Some(same) =
            original.clone().filter(|it| it.edited_ms > 0 && it.digest == sha256(ciphertext))
        {
            return Ok(self.messages.insert(edit.seq, Stored { edited_ms: edit.ts_ms, ..same })?);
        }
        let original = original.map(|it| (it.sender, it.ts_ms, it.ver));
        let (sender, ts_ms, ver) = original.unwrap_or((edit.sender.clone(), edit.ts_ms, 0));
        if let Some(opened) = self.open_ciphertext(ciphertext, &sender)
            && opened.content().is_ok_and(|content| content.edit_of == Some(edit.seq))
        {
            self.messages
                .insert(edit.seq, Stored { ts_ms, ver, edited_ms: edit.ts_ms, ..opened })?;
        }
        Ok(())
    }

    /// Decrypts a ciphertext and checks its sender and franking tag. Returns `None` if the device
    /// is not in the group. The caller fills in the position and the times.
    fn open_ciphertext(&mut self, ciphertext: &[u8], sender: &str) -> Option<Stored> {
        let (digest, keys) = (sha256(ciphertext), &self.shared.keys);
        let recovered = self.state.lost.iter().position(|it| it.digest == digest);
        let own = self.state.sent.iter_mut().find(|sent| sent.ciphertext.0 == ciphertext);
        let (user, device_id, plaintext) = if let Some(index) = recovered {
            let Stored { sender, device_id, plaintext, .. } = self.state.lost.swap_remove(index);
            (sender, device_id, plaintext)
        } else if let Some(plaintext) = own.and_then(|sent| sent.plaintext.take()) {
            (keys.user().to_string(), Some(keys.device().to_string()), Ok(plaintext))
        } else if let Ok(message) = self.group.as_mut()?.decrypt(ciphertext) {
            let (user, device) = split_credential(&message.sender);
            let plaintext = Plaintext::verify(&message.data, &message.authenticated_data);
            (user.to_owned(), Some(device.to_owned()), plaintext.ok_or(Undecryptable::NotAuthentic))
        } else {
            (sender.to_owned(), None, Err(Undecryptable::Damaged))
        };
        let plaintext = if user == sender { plaintext } else { Err(Undecryptable::NotAuthentic) };
        let sender = sender.to_owned();
        Some(Stored { sender, device_id, ts_ms: 0, ver: 0, edited_ms: 0, digest, plaintext })
    }
}
