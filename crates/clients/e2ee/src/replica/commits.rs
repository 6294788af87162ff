//! Creates or joins a conversation's MLS group, and commits additions, removals and key updates.
//!
//! A commit is saved before it is sent, and takes effect when the log shows it. If its outcome is
//! unknown, the same request is repeated, also after a restart. If another commit wins the epoch,
//! the device applies that one and works out again what remains to be done.

use mls_member::{Commit, Group};

use super::Replica;
use super::plan::{Progress, Scope};
use super::state::{PendingCommit, PostCommit};
use crate::api::{GroupView, Position};
use crate::bytes::{Bytes, json, random_id, to_json};
use crate::contacts::Recipient;
use crate::context::{jitter, parse_response};
use crate::host::{Error, Pending};

/// Number of rejected commits after which an operation fails.
const REJECTIONS_MAX: u64 = 20;
/// The same for rejections that no other commit explains.
const MISMATCHES_MAX: u64 = 8;
/// Bounds the steps of one operation. The largest group needs about 20 commits.
const STEPS_MAX: u32 = 200;
/// A device replaces the keys of its leaf this often, for post-compromise security (RFC 9750,
/// section 8.2.2).
const UPDATE_INTERVAL_MS: u64 = 7 * 24 * 3_600_000;
/// A device starts a new epoch after this many messages. The server drops the ciphertexts of edited
/// and deleted ones, and MLS libraries skip at most about 1,000 keys.
pub(super) const MESSAGES_PER_EPOCH: u64 = 500;

impl Replica<'_> {
    /// Catches up and commits until this device is in the group and nothing in `scope` remains.
    pub(crate) fn settle(&mut self, scope: Scope) -> Pending<'_, ()> {
        Box::pin(async move {
            self.check_account_once().await?;
            self.keys.approved()?;
            self.pull(0).await?;
            if self.is_settled(scope).await? {
                return Ok(());
            }
            let mut progress = Progress { scope, ..Progress::default() };
            let mut is_clock_checked = false;
            for _ in 0..STEPS_MAX {
                // Valid key packages are refused too if the host's clock has been set since the
                // last check.
                if !progress.invalid.is_empty() && !std::mem::replace(&mut is_clock_checked, true) {
                    self.check_account().await?;
                    self.keys.approved()?;
                    progress.invalid.clear();
                }
                if self.state.pending.is_some() {
                    self.submit(&mut progress).await?;
                } else if self.review(&mut progress).await? {
                    return Ok(());
                }
            }
            Err(Error::contended())
        })
    }

    /// Returns whether nothing in `scope` remains, as far as the stored state shows.
    pub(crate) async fn is_settled(&mut self, scope: Scope) -> Result<bool, Error> {
        Ok(scope <= Scope::Send
            && self.state.pending.is_none()
            && self.state.reviewed_ver >= Some(self.state.members_ver)
            && self.has_current_leaf()
            && !self.is_update_due(scope)
            && self.rejected().await?.is_empty())
    }

    fn is_update_due(&self, scope: Scope) -> bool {
        let state = &self.state;
        let cannot_send = state.epoch.is_spent
            || state.epoch.counter >= MESSAGES_PER_EPOCH
            || state.storage_id != self.context.options.storage_id;
        (cannot_send && scope > Scope::Proposals)
            || self.context.has_elapsed(state.updated_ms, UPDATE_INTERVAL_MS)
    }

    /// Compares the group with the server's view, and prepares a commit if one is needed. Returns
    /// whether the operation is complete.
    async fn review(&mut self, progress: &mut Progress) -> Result<bool, Error> {
        let view = self.view().await?;
        // The new history may have reached the same `ver`, so that the log alone shows no fork.
        if view.needs_commit || self.state.reviewed_ver.is_none() {
            self.rewind_if_forked().await?;
        }
        if self.state.ver != Some(view.ver) {
            self.pull(view.ver).await?;
        }
        if self.state.basis() > view.ver || self.state.ver < Some(view.ver) {
            return self.back_off(progress).await.map(|()| false);
        }
        // An offline device whose epoch was lost cannot follow a commit, but it can use a Welcome.
        if view.needs_reset && !std::mem::replace(&mut progress.has_reset, true) {
            return match self.request_reset(view.generation).await {
                Err(error) if error.is_transient && error.code != "rate_limited" => Err(error),
                Ok(()) | Err(_) => Ok(false),
            };
        }
        // A member cannot commit its own removal, so it replaces its leaf.
        let is_in_group = self.has_current_leaf()
            && self.epoch() == Some((view.generation, view.mls_epoch))
            && !view.removes(self.context.user(), &self.context.options.device);
        if is_in_group {
            return self.maintain(&view, progress).await;
        }
        self.check_account().await?;
        self.keys.approved()?;
        let commit = match &view.group_info {
            Some(group_info) => {
                // Once this user has a leaf, no other member claims packages for their devices.
                progress.adds_own_devices |=
                    view.devices.iter().all(|it| it.user_id != self.context.user());
                Some(Group::join_externally(&self.keys.member(), group_info)?)
            }
            None => self.create(&view, progress).await?,
        };
        self.propose(&view, commit).await.map(|()| false)
    }

    pub(crate) async fn request_reset(&self, generation: u64) -> Result<(), Error> {
        let body = json!({"generation": generation});
        self.context.try_send("POST", self.path("mls/reset"), body).await.map(drop)
    }

    async fn create(
        &mut self,
        view: &GroupView,
        progress: &mut Progress,
    ) -> Result<Option<Commit>, Error> {
        // The id is random, so that a member cannot use it up in an earlier generation.
        let (group_id, now_ms) = (random_id().into_bytes(), self.context.server_ms());
        let mut group = Group::create(&self.keys.member(), group_id, now_ms)?;
        progress.scope = progress.scope.max(Scope::Members);
        progress.adds_own_devices = true;
        self.fetch_members().await?;
        let leaves: Vec<_> = group.leaves().iter().map(Recipient::new).collect();
        self.plan(view, &leaves, &[], progress).await?.build(&mut group, progress, now_ms)
    }

    async fn maintain(&mut self, view: &GroupView, progress: &mut Progress) -> Result<bool, Error> {
        self.fetch_members().await?;
        let rejected = self.audit(view, progress).await?;
        let leaves = self.state.leaves.clone();
        let plan = self.plan(view, &leaves, &rejected, progress).await?;
        let is_needed = !plan.add.is_empty()
            || !plan.remove.is_empty()
            || view.needs_commit
            || self.is_update_due(progress.scope);
        if let Some(group) = self.group.as_mut().filter(|_| is_needed) {
            let commit = plan.build(group, progress, self.context.server_ms())?;
            return self.propose(view, commit).await.map(|()| false);
        }
        if progress.scope > Scope::Proposals || self.state.absent().is_empty() {
            self.state.reviewed_ver = Some(view.ver);
            if progress.scope > Scope::Send || self.state.unreachable.is_empty() {
                self.state.reviewed_ms = self.context.host.now_ms();
            }
            self.state.unreachable = self.state.absent().into_iter().collect();
        }
        self.save().await?;
        // Looking at a key package can reveal that a leaf has a former identity.
        Ok(self.rejected().await?.is_empty())
    }

    /// Saves a commit for [`Self::submit`]. Does nothing if none could be built.
    async fn propose(&mut self, view: &GroupView, commit: Option<Commit>) -> Result<(), Error> {
        let Some(Commit { message, welcome, group_info, mut next }) = commit else { return Ok(()) };
        self.state.pending = Some(PendingCommit {
            request: PostCommit {
                client_msg_id: random_id(),
                commit: Bytes(message),
                welcome: welcome.map(Bytes),
                group_info: Bytes(group_info),
            },
            generation: view.generation,
            mls_epoch: next.epoch(),
            next: Bytes(next.save()?),
            storage_id: self.context.options.storage_id.clone(),
        });
        self.save().await
    }

    /// Sends the pending commit and reads the log up to its outcome.
    async fn submit(&mut self, progress: &mut Progress) -> Result<(), Error> {
        let Some(pending) = &self.state.pending else { return Ok(()) };
        let rejection =
            match self.context.send("POST", self.path("mls"), to_json(&pending.request)).await {
                Ok(ack) => {
                    self.pull(parse_response::<Position>(&ack)?.ver).await?;
                    // The log has normally consumed it. If not, the next review finds out why.
                    let is_missing = self.state.pending.take().is_some();
                    return if is_missing { self.back_off(progress).await } else { Ok(()) };
                }
                Err(error) if error.is_transient => return Err(error),
                Err(error) => error,
            };
        // An earlier attempt may have been accepted, if the server no longer remembers its id.
        let basis = self.state.basis();
        self.pull(0).await?;
        self.state.pending = None;
        self.state.reviewed_ver = None;
        self.save().await?;
        match rejection.code.as_str() {
            "mls_stale_epoch" | "mls_lost" => {}
            "quota_exceeded" | "too_large" if progress.adds_max() > 0 => progress.overflows += 1,
            // A claimed device may have been deleted since.
            "mls_client_mismatch" if progress.mismatches < MISMATCHES_MAX => {
                progress.mismatches += u64::from(basis == self.state.basis());
                progress.packages.clear();
                progress.claimed.clear();
            }
            _ if progress.intruders.is_empty() => return Err(rejection),
            _ => {
                let message =
                    "the server refuses to remove an unknown device from the conversation";
                return Err(Error::new("forbidden", message));
            }
        }
        self.back_off(progress).await
    }

    async fn back_off(&self, progress: &mut Progress) -> Result<(), Error> {
        progress.rejections += 1;
        if progress.rejections >= REJECTIONS_MAX {
            return Err(Error::contended());
        }
        self.context.host.sleep(jitter(20 * progress.rejections)).await
    }
}
