//! Applies a conversation's changes, once each and in `ver` order.
//!
//! `GET /v1/conversations/{id}/changes` is the source. A live event saves the request if it is the
//! very next change.

use mls_member::{Group, epoch_of};

use super::Replica;
use crate::account::PROMPT_APPROVAL_CHECKS;
use crate::api::{
    Change, Changes, Event, Handshake, PAGE_MAX, PAGES_MAX, Position, Update, endless_list,
};
use crate::content::short_id;
use crate::host::{Error, Job, Notice, Pending};

/// Maximum number of lost messages kept in case they are recovered. The newest are kept.
const LOST_MAX: usize = 256;
/// The number of changes before its latest Welcome that a device searches for an earlier one.
const LOOK_BACK: u64 = 100;
const LOOK_BACK_AFTER_RESET: u64 = 2_000;

impl Replica<'_> {
    /// Applies everything up to and including these live changes.
    pub(crate) async fn advance(&mut self, changes: &[Change]) -> Result<(), Error> {
        let mut is_saved = true;
        for change in changes {
            let Some(at) = change.position() else { continue };
            let event = change.event();
            let is_early = self.is_edited_later(&event);
            let is_next = self.state.log_epoch.is_some_and(|known| at.epoch <= known)
                && self.state.ver.is_some_and(|last| at.ver.checked_sub(1) == Some(last));
            if is_early || !is_next {
                if !std::mem::replace(&mut is_saved, true) {
                    self.save().await?;
                }
                // A removed user cannot read the log, but has received its changes live.
                if self.reach(at, is_early).await? || self.group.is_none() {
                    continue;
                }
                if !is_next {
                    self.state.epoch.has_gap = true;
                    self.state.start_ver = self.state.start_ver.max(at.ver.saturating_sub(1));
                    // The skipped changes may include deletions.
                    self.state.unpruned_seq = Some(0);
                }
            }
            self.apply(at, event).await?;
            is_saved = false;
        }
        if is_saved { Ok(()) } else { self.save().await }
    }

    /// An event that is delivered late has the ciphertext of the message's last edit.
    fn is_edited_later(&self, event: &Event) -> bool {
        let epoch = self.group.as_ref().map(Group::epoch);
        matches!(event, Event::Message(it) if it.edited_ts_ms.is_some())
            || matches!(event, Event::Edit(it) if it.ciphertext.as_deref().and_then(epoch_of) != epoch)
    }

    /// Applies everything up to a position that the caller has seen, or up to the head. Returns
    /// false if the user may no longer read the log.
    pub(crate) async fn reach(&mut self, at: Position, to_head: bool) -> Result<bool, Error> {
        let is_applied = self.state.ver >= Some(at.ver);
        let is_same_history = self.state.log_epoch.is_none_or(|known| at.epoch <= known);
        if is_applied && is_same_history && !to_head {
            return Ok(true);
        }
        let pull = async {
            if is_applied && !is_same_history {
                self.rewind_if_forked().await?;
            }
            self.pull(at.ver).await
        };
        match pull.await {
            Err(error) if error.is_gone() => self.reload().await.map(|()| false),
            result => result.map(|()| true),
        }
    }

    /// Applies all changes, from a replica that has at least `at_least_ver`.
    pub(crate) fn pull(&mut self, at_least_ver: u64) -> Pending<'_, ()> {
        Box::pin(async move {
            let mut at_least_ver = at_least_ver;
            let mut head_seq = 0;
            let checks = std::mem::take(&mut self.context.session().approval_checks);
            if checks > PROMPT_APPROVAL_CHECKS {
                self.context.host.schedule(Job::Account, 0);
            }
            if self.state.ver.is_none() {
                self.check_account_once().await?;
                if !self.is_approved() {
                    return Ok(());
                }
                (at_least_ver, head_seq) = self.start().await?;
            }
            let mut pages = 0;
            while self.apply_page(at_least_ver).await? {
                // The applied pages are saved, so the next attempt continues after them.
                pages += 1;
                if pages == PAGES_MAX {
                    return Err(endless_list());
                }
            }
            if self.state.last_seq < head_seq && self.state.ver >= Some(at_least_ver) {
                self.state.last_seq = head_seq;
                self.save().await?;
            }
            self.context.session().caught_up.insert(self.id.to_owned());
            Ok(())
        })
    }

    /// Chooses where to read a conversation that is new to this device. Returns the `ver` and the
    /// `seq` of its head.
    async fn start(&mut self) -> Result<(u64, u64), Error> {
        let view = self.view().await?;
        self.fetch_members().await?;
        let has_leaf =
            view.devices.iter().any(|it| self.context.is_this_device(&it.user_id, &it.device_id));
        let ver = view.welcome_ver.unwrap_or(if has_leaf { 0 } else { view.ver });
        let look_back = if view.generation == 0 { LOOK_BACK } else { LOOK_BACK_AFTER_RESET };
        self.state.ver = Some(ver.saturating_sub(look_back));
        self.state.start_ver = view.ver;
        self.state.unreported.insert(1, view.head_seq);
        self.settle_soon();
        Ok((view.ver, view.head_seq))
    }

    /// Returns whether more changes follow.
    async fn apply_page(&mut self, at_least_ver: u64) -> Result<bool, Error> {
        let after = self.state.ver.unwrap_or_default();
        let Changes { changes, ver, has_more } = self.page(after, at_least_ver, PAGE_MAX).await?;
        let epoch = changes.iter().find_map(Change::position).map(|at| at.epoch);
        if (ver < after || epoch > self.state.log_epoch) && self.rewind_if_forked().await? {
            return Ok(true);
        }
        for change in &changes {
            if let Some(at) = change.position() {
                self.apply(at, change.event()).await?;
            }
        }
        self.state.ver = self.state.ver.max(Some(ver));
        let has_advanced = self.state.ver > Some(after);
        if has_advanced {
            self.save().await?;
        }
        Ok(has_more && has_advanced)
    }

    pub(super) async fn page(
        &self,
        after: u64,
        at_least_ver: u64,
        limit: usize,
    ) -> Result<Changes, Error> {
        let path = format!("/v1/conversations/{}/changes?after_ver={after}&limit={limit}", self.id);
        match self.context.get(format!("{path}&at_least_ver={at_least_ver}")).await {
            // That version has been lost with a region.
            Err(error) if error.code == "conflict" => self.context.get(path).await,
            page => page,
        }
    }

    /// Checks whether applied changes were lost with a region or in a restore. If so, moves back
    /// to the last change that remains, and returns true.
    pub(super) async fn rewind_if_forked(&mut self) -> Result<bool, Error> {
        let at = self.state.position();
        if at.ver == 0 || self.state.log_epoch.is_none() {
            return Ok(false);
        }
        let Some(kept) = self.last_kept(at).await? else { return Ok(false) };
        let (last_seq, removed) = self.messages.truncate(kept).await?;
        let state = &mut self.state;
        for own in removed.iter().filter(|it| it.sender == self.context.user()) {
            state.add_missing(short_id(
                &own.sender,
                own.client_msg_id.as_deref().unwrap_or_default(),
            ));
        }
        state.lost = [removed, std::mem::take(&mut state.lost)].concat();
        state.lost.truncate(LOST_MAX);
        state.ver = Some(kept);
        state.is_rewound = true;
        state.shown.0.clear();
        self.context.session().shown.remove(self.id);
        state.last_seq = state.last_seq.min(last_seq);
        state.recent.retain(|(seq, _)| *seq <= last_seq);
        state.reviewed_ver = None;
        state.members_ver = state.members_ver.min(kept);
        state.start_ver = state.start_ver.min(kept);
        state.imported_ver = state.imported_ver.min(kept);
        if state.commit_ver > kept {
            state.commit_ver = kept;
            self.group = None;
        }
        self.settle_soon();
        self.save().await?;
        Ok(true)
    }

    /// If the server has lost the position of another device, which this one has tried to reach,
    /// returns the last `ver` that remains of that device's history.
    pub(crate) async fn fork_point(&self, at: Position) -> Result<Option<u64>, Error> {
        let own = self.state.position();
        if own.ver == 0 || at.ver == 0 || (at.ver <= own.ver && at.epoch >= own.epoch) {
            return Ok(None);
        }
        match self.last_kept(at).await {
            Err(error) if error.is_gone() => Ok(None),
            kept => kept,
        }
    }

    /// Returns the `ver` of the last change up to this position that remains, if any was lost.
    async fn last_kept(&self, at: Position) -> Result<Option<u64>, Error> {
        if !self.is_lost(at).await? {
            return Ok(None);
        }
        let (mut kept, mut lost) = (0, at.ver);
        while lost - kept > 1 {
            let ver = kept.midpoint(lost);
            *(if self.is_lost(Position { ver, ..at }).await? { &mut lost } else { &mut kept }) =
                ver;
        }
        Ok(Some(kept))
    }

    /// Returns whether the change at `ver` is gone, or has been replaced by one after `epoch`.
    async fn is_lost(&self, Position { ver, epoch }: Position) -> Result<bool, Error> {
        // Only the home may report that a change does not exist, and it serves this request.
        if self.page(ver, 0, 1).await?.ver < ver {
            return Ok(true);
        }
        let page = self.page(ver - 1, ver, 1).await?;
        let mut positions = page.changes.iter().filter_map(Change::position);
        Ok(positions.any(|at| at.ver == ver && at.epoch > epoch))
    }

    fn apply(&mut self, at: Position, event: Event) -> Pending<'_, ()> {
        Box::pin(async move {
            if self.state.ver >= Some(at.ver) {
                return Ok(());
            }
            self.state.ver = Some(at.ver);
            self.state.log_epoch = self.state.log_epoch.max(Some(at.epoch));
            match event {
                Event::Message(message) => self.on_message(&message).await?,
                Event::Edit(edit) => self.on_edit(&edit).await?,
                Event::Deletion(deletion) => self.on_deletion(deletion.seq).await?,
                Event::Update(update) => self.on_update(at.ver, update).await?,
                Event::Commit(commit) => self.on_commit(&commit).await?,
                Event::Welcome(welcome) => self.on_welcome(&welcome).await?,
                Event::Reset(reset) => self.on_reset(&reset),
                Event::Joined | Event::Proposal => {
                    self.state.members_ver = at.ver;
                    self.settle_soon();
                }
                Event::Lost(lost) => self.on_lost(lost),
                Event::Unreadable(report) => self.on_report(report).await?,
                Event::Other => {}
            }
            if self.context.session().archives.contains(self.id) {
                self.context.host.schedule(Job::Import, 0);
            }
            Ok(())
        })
    }

    async fn on_update(&mut self, ver: u64, update: Update) -> Result<(), Error> {
        if !update.added.is_empty() || !update.removed.is_empty() {
            self.state.members_ver = ver;
        }
        for user in &update.removed {
            self.state.members.remove(user);
            self.state.removed.remove(user);
            self.state.readers.remove(user);
            self.state.unreachable.remove(user);
        }
        for added in update.added {
            self.state.removed.remove(&added.user_id);
            if self.add_member(&added.user_id) {
                self.state.readers.entry(added.user_id).or_default().joined_seq =
                    self.state.last_seq;
            }
        }
        if update.rewritten {
            self.state.unpruned_seq = Some(0);
            self.state.lost.clear();
        }
        if let Some(first_seq @ 1..) = update.first_seq {
            // Expired changes are missing from the log, so it would not reveal a copy's messages.
            self.state.epoch.is_spent |= !self.context.session().caught_up.contains(self.id);
            self.state.unreported.remove(0, first_seq - 1);
            self.state.lost.clear();
            self.messages.expire(first_seq).await?;
        }
        Ok(())
    }

    /// Reports a message of this device that was acknowledged and then lost.
    fn on_lost(&self, Handshake { sender, client_msg_id, .. }: Handshake) {
        let is_known = self.state.sent.iter().any(|it| it.client_msg_id == client_msg_id)
            || self.state.missing.contains(&short_id(&sender, &client_msg_id));
        if sender == self.context.user() && is_known {
            // The loss is not stored, so a crash must repeat the notice rather than skip it.
            let conversation = self.id.to_owned();
            self.context.host.notify(Notice::Lost { conversation, client_msg_id });
        }
    }
}
