//! Creates or joins a conversation's MLS group, and commits additions and removals.
//!
//! A commit is saved before it is sent, and takes effect when the log shows it. If its outcome is
//! unknown, the same request is repeated, also after a restart. If another commit wins the epoch,
//! the device applies that one and works out again what remains to be done.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mls_member::{Commit, Group, KeyPackage};
use tokio::time::sleep;
use wire::ErrorCode;
use wire::client::mls::{Base64, MlsGroupResponse, PostCommit, PostJoin, ProposalKind};

use super::keys::{credential, split_credential};
use super::state::{Locked, PendingCommit};
use super::{DeviceError, jitter, now_ms, random_id};
use crate::HttpError;

/// The server's limit on additions in one commit. Also the number of users in one claim.
const ADDS_MAX: usize = 100;
/// Number of rejected commits after which an operation fails.
const REJECTIONS_MAX: u32 = 20;
/// Bounds the steps of one operation. The largest group needs about 100 commits for each device
/// of its members.
const STEPS_MAX: u32 = 2_000;
/// While a member has no device, a sender looks for one this often.
const RECLAIM_INTERVAL_MS: u64 = 5_000;
/// A sender replaces the keys of its leaf this often, for post-compromise security.
const UPDATE_INTERVAL_MS: u64 = 7 * 24 * 3_600_000;

/// The work that [`Locked::settle`] does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Joins, and commits proposals. It claims no key packages for new members, because every
    /// online device would claim some.
    Proposals,
    /// Also adds the members who have no leaf, if the members may have changed.
    Send,
    /// Like `Send`, but always compares the leaves with the members.
    Members,
    /// Like `Members`, and also adds this user's other devices.
    OwnDevices,
}

/// The state of one call to [`Locked::settle`].
struct Progress {
    scope: Scope,
    /// Whether to claim key packages for this user, who already has a leaf.
    adds_own_devices: bool,
    /// The users whose key packages have been claimed.
    claimed: BTreeSet<String>,
    /// The claimed key packages by credential. A rejected commit does not use them up.
    packages: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Key packages that MLS does not accept.
    invalid: BTreeSet<Vec<u8>>,
    may_join_externally: bool,
    rejections: u32,
}

impl Locked<'_> {
    /// Catches up and commits until nothing in `scope` is outstanding. If the device then has no
    /// group, it has requested to be added.
    pub(super) async fn settle(&mut self, scope: Scope) -> Result<(), DeviceError> {
        let mut progress = Progress {
            scope,
            adds_own_devices: scope == Scope::OwnDevices,
            claimed: BTreeSet::new(),
            packages: BTreeMap::new(),
            invalid: BTreeSet::new(),
            may_join_externally: true,
            rejections: 0,
        };
        self.pull(0).await?;
        if self.state.pending.is_none() && self.group.is_some() && !self.is_review_due(scope) {
            return Ok(());
        }
        for _ in 0..STEPS_MAX {
            if self.state.pending.is_some() {
                self.submit(&mut progress).await?;
            } else if Box::pin(self.review(&mut progress)).await? {
                return Ok(());
            }
        }
        Err(DeviceError::Contended)
    }

    fn is_review_due(&self, scope: Scope) -> bool {
        let state = &self.state;
        let has_changed = state.reviewed_ver.is_none_or(|ver| ver < state.members_ver);
        let may_reclaim = now_ms().abs_diff(state.reviewed_ms) >= RECLAIM_INTERVAL_MS;
        match scope {
            Scope::Proposals => has_changed,
            Scope::Send => {
                has_changed
                    || (may_reclaim && !state.without_devices.is_empty())
                    || self.is_update_due()
            }
            Scope::Members | Scope::OwnDevices => true,
        }
    }

    fn is_update_due(&self) -> bool {
        now_ms().saturating_sub(self.state.updated_ms) >= UPDATE_INTERVAL_MS
    }

    /// Compares the group with the server's view, and prepares a commit if one is needed. Returns
    /// whether the operation is complete.
    async fn review(&mut self, progress: &mut Progress) -> Result<bool, DeviceError> {
        let view = self.shared.http.mls_group(self.id, self.shared.keys.device()).await?;
        if self.state.ver != Some(view.ver) {
            self.pull(view.ver).await?;
        }
        if self.state.commit_ver > view.ver && self.state.ver > Some(view.ver) {
            return Ok(false);
        }
        let is_removed = view.proposals.iter().any(|it| {
            it.kind == ProposalKind::Remove && self.is_this_device(&it.user_id, &it.device_id)
        });
        // A member cannot commit its own removal, so it replaces its leaf.
        if is_removed || self.epoch() != Some((view.generation, view.mls_epoch)) {
            self.group = None;
        }
        match self.group.as_ref().map(Group::epoch) {
            None if view.mls_epoch > 0 => self.join(&view, progress).await,
            None => {
                let mut group =
                    Group::create(&self.shared.keys.identity, view.group_id.0.to_vec())?;
                (progress.scope, progress.adds_own_devices) = (Scope::Members, true);
                let plan = self.plan(&view, &group.leaves(), progress).await?;
                let commit = build(&mut group, &plan, progress)?;
                self.propose(&view, commit).await.map(|()| false)
            }
            Some(_) => self.maintain(&view, progress).await,
        }
    }

    async fn maintain(
        &mut self,
        view: &MlsGroupResponse,
        progress: &mut Progress,
    ) -> Result<bool, DeviceError> {
        let leaves = self.group.as_ref().map(Group::leaves).unwrap_or_default();
        let plan = self.plan(view, &leaves, progress).await?;
        let is_sender = progress.scope != Scope::Proposals;
        let is_needed =
            !plan.add.is_empty() || !plan.remove.is_empty() || (is_sender && self.is_update_due());
        if let Some(group) = self.group.as_mut().filter(|_| is_needed) {
            let commit = build(group, &plan, progress)?;
            return self.propose(view, commit).await.map(|()| false);
        }
        if is_sender {
            (self.state.reviewed_ver, self.state.reviewed_ms) = (Some(view.ver), now_ms());
            self.state.without_devices = plan.without_devices;
            self.save().await?;
        }
        Ok(self.state.members_ver <= view.ver)
    }

    /// Joins by external commit, which works while all other devices are offline. If the GroupInfo
    /// does not allow that, requests to be added.
    async fn join(
        &mut self,
        view: &MlsGroupResponse,
        progress: &mut Progress,
    ) -> Result<bool, DeviceError> {
        let (http, keys) = (&self.shared.http, &self.shared.keys);
        if let Some(group_info) = view.group_info.as_ref().filter(|_| progress.may_join_externally)
            && let Ok(commit) = Group::join_externally(&keys.identity, &group_info.0)
        {
            // Once this user has a leaf, no other member claims key packages for their devices.
            progress.adds_own_devices |=
                view.devices.iter().all(|it| it.user_id != keys.user().as_str());
            return self.propose(view, commit).await.map(|()| false);
        }
        self.save().await?;
        let is_requested = view.proposals.iter().any(|it| {
            it.kind == ProposalKind::Add && self.is_this_device(&it.user_id, &it.device_id)
        });
        if !is_requested {
            let key_package = self.shared.new_key_packages(1, false).await?.remove(0);
            let join = PostJoin { client_msg_id: random_id(), key_package };
            http.mls_join(self.id, keys.device(), &join).await?;
        }
        Ok(true)
    }

    /// Determines the additions and removals of the next commit.
    async fn plan(
        &self,
        view: &MlsGroupResponse,
        leaves: &[mls_member::Leaf],
        progress: &mut Progress,
    ) -> Result<Plan, DeviceError> {
        let indexes: BTreeMap<_, _> =
            leaves.iter().map(|it| (&it.credential[..], it.index)).collect();
        let (mut plan, own) = (Plan::default(), &self.shared.keys.identity.credential);
        for proposal in &view.proposals {
            let device = credential(&proposal.user_id, &proposal.device_id);
            let package =
                proposal.key_package.as_ref().map(|it| it.0.to_vec()).filter(|package| {
                    !progress.invalid.contains(package) && plan.add.len() < ADDS_MAX
                });
            if device != *own && (proposal.kind == ProposalKind::Remove || package.is_some()) {
                plan.remove.extend(indexes.get(&device[..]));
                plan.add.extend(package.map(|package| (device, package)));
            }
        }
        let lacks_leaf =
            |device: &[u8]| indexes.get(device).is_none_or(|it| plan.remove.contains(it));
        progress.packages.retain(|device, it| lacks_leaf(device) && !progress.invalid.contains(it));
        let mut wanted = BTreeSet::new();
        if progress.scope != Scope::Proposals {
            let kept = leaves.iter().filter(|leaf| !plan.remove.contains(&leaf.index));
            let present: BTreeSet<_> = kept.map(|it| split_credential(&it.credential).0).collect();
            let members = self.shared.http.members(self.id).await?;
            wanted.extend(members.into_iter().map(|member| member.user_id));
            progress.packages.retain(|device, _| wanted.contains(split_credential(device).0));
            wanted.retain(|user| !present.contains(user.as_str()));
            plan.without_devices = wanted.iter().cloned().collect();
        }
        wanted.extend(progress.adds_own_devices.then(|| self.shared.keys.user().to_string()));
        let unclaimed: Vec<_> = wanted.difference(&progress.claimed).cloned().collect();
        for users in unclaimed.chunks(ADDS_MAX) {
            if progress.packages.len() >= ADDS_MAX {
                break;
            }
            for claimed in self.shared.http.claim_key_packages(users).await? {
                let device = credential(&claimed.user_id, &claimed.device_id);
                if lacks_leaf(&device) && users.contains(&claimed.user_id) {
                    progress.packages.insert(device, claimed.key_package.0.to_vec());
                }
            }
            progress.claimed.extend(users.iter().cloned());
        }
        for (device, package) in &progress.packages {
            if plan.add.len() < ADDS_MAX {
                plan.add.entry(device.clone()).or_insert_with(|| package.clone());
            }
        }
        Ok(plan)
    }

    /// Saves a commit for [`Self::submit`]. Does nothing if none could be built.
    async fn propose(
        &mut self,
        view: &MlsGroupResponse,
        commit: impl Into<Option<Commit>>,
    ) -> Result<(), DeviceError> {
        let Some(Commit { message, welcome, group_info, mut next }) = commit.into() else {
            return Ok(());
        };
        self.state.pending = Some(PendingCommit {
            request: PostCommit {
                client_msg_id: random_id(),
                commit: Base64(message.into()),
                welcome: welcome.map(|welcome| Base64(welcome.into())),
                group_info: Base64(group_info.into()),
            },
            generation: view.generation,
            mls_epoch: next.epoch(),
            next: Base64(next.save()?.into()),
        });
        self.save().await
    }

    /// Sends the pending commit and reads the log up to its outcome.
    async fn submit(&mut self, progress: &mut Progress) -> Result<(), DeviceError> {
        let Some(pending) = &self.state.pending else { return Ok(()) };
        let (http, device) = (&self.shared.http, self.shared.keys.device());
        let rejection = match http.mls_commit(self.id, device, &pending.request).await {
            Ok(ack) => {
                self.pull(ack.ack.ver.unwrap_or_default()).await?;
                // The log has normally consumed it. If not, the next review finds out why.
                self.state.pending = None;
                return Ok(());
            }
            Err(error @ HttpError::Refused { .. }) => DeviceError::Http(error),
            Err(error) => return Err(error.into()),
        };
        // An earlier attempt may have been accepted, if the server no longer remembers its id.
        self.pull(0).await?;
        self.state.pending = None;
        self.save().await?;
        progress.rejections += 1;
        let is_external = self.group.is_none() && progress.may_join_externally;
        match rejection.code() {
            ErrorCode::MlsStaleEpoch | ErrorCode::MlsLost => {}
            ErrorCode::MlsClientMismatch | ErrorCode::BadRequest if is_external => {
                progress.may_join_externally = progress.rejections < 2;
            }
            // A claimed device may have been deleted since.
            ErrorCode::MlsClientMismatch if progress.rejections < REJECTIONS_MAX => {
                progress.packages.clear();
                progress.claimed.clear();
            }
            _ => return Err(rejection),
        }
        if progress.rejections >= REJECTIONS_MAX {
            return Err(DeviceError::Contended);
        }
        sleep(jitter(Duration::from_millis(20) * progress.rejections)).await;
        Ok(())
    }
}

#[derive(Default)]
struct Plan {
    /// Key packages by credential.
    add: BTreeMap<Vec<u8>, Vec<u8>>,
    remove: BTreeSet<u32>,
    without_devices: Vec<String>,
}

/// Builds the planned commit. If a key package is invalid, records that and returns `None`, so that
/// one bad device does not block the others.
fn build(
    group: &mut Group,
    plan: &Plan,
    progress: &mut Progress,
) -> Result<Option<Commit>, DeviceError> {
    let remove: Vec<_> = plan.remove.iter().copied().collect();
    let before = progress.invalid.len();
    let misnamed =
        plan.add.iter().filter(|(device, it)| KeyPackage::credential(it).as_ref() != Some(device));
    progress.invalid.extend(misnamed.map(|(_, package)| package.clone()));
    if progress.invalid.len() > before {
        return Ok(None);
    }
    let add: Vec<_> = plan.add.values().map(Vec::as_slice).collect();
    let error = match group.commit(&add, &remove) {
        Ok(commit) => return Ok(Some(commit)),
        Err(error) => error,
    };
    let invalid = add.iter().filter(|package| group.commit(&[package], &remove).is_err());
    progress.invalid.extend(invalid.map(|package| package.to_vec()));
    // Key packages that are valid alone can still conflict, for example by sharing a key.
    if progress.invalid.len() == before {
        progress.invalid.insert(add.last().ok_or(error)?.to_vec());
    }
    Ok(None)
}
