//! Determines the additions and removals that bring a group in line with its members.

use std::collections::{BTreeMap, BTreeSet};

use mls_member::{Commit, Group, KeyPackage};
use serde::Deserialize;

use super::Replica;
use crate::api::{Entry, GroupView};
use crate::bytes::{Bytes, json};
use crate::contacts::Recipient;
use crate::context::parse_response;
use crate::host::{Error, Notice};

/// The server's limit on additions in one commit. Also the number of users in one claim.
const ADDS_MAX: usize = 100;

/// The work that [`Replica::settle`] does.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// Joins, commits proposals and removes rejected leaves. It claims no key packages for new
    /// members, because every online device would claim some.
    #[default]
    Proposals,
    /// Also adds the members who have no leaf, if the members may have changed.
    Send,
    /// Like `Send`, but always compares the leaves with the members.
    Members,
}

/// A user id and a device id.
type Name = (String, String);

/// The state of one call to [`Replica::settle`].
#[derive(Default)]
pub(super) struct Progress {
    pub(super) scope: Scope,
    /// Whether to claim key packages for this user, who already has a leaf.
    pub(super) adds_own_devices: bool,
    /// The users whose key packages have been claimed.
    pub(super) claimed: BTreeSet<String>,
    /// The claimed key packages of approved devices. A stale commit does not use them up.
    pub(super) packages: BTreeMap<Name, Bytes>,
    /// Key packages that MLS does not accept.
    pub(super) invalid: BTreeSet<Bytes>,
    /// The users about whom a warning has been given.
    pub(super) intruders: BTreeSet<String>,
    /// Whether a reset has been requested.
    pub(super) has_reset: bool,
    pub(super) rejections: u64,
    /// The rejections for which no other commit was the cause.
    pub(super) mismatches: u64,
    /// The rejections because the group has no room. Requests to join are ignored after the first.
    pub(super) overflows: u32,
}

impl Progress {
    /// Returns the limit on additions, which falls to 0 so that a full group can still be used.
    pub(super) fn adds_max(&self) -> usize {
        ADDS_MAX >> (2 * self.overflows)
    }
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) add: BTreeMap<Name, Bytes>,
    pub(super) remove: BTreeSet<u32>,
}

impl Replica<'_> {
    /// Returns the leaves that must go although the server has not proposed it.
    pub(super) async fn audit(
        &mut self,
        view: &GroupView,
        progress: &mut Progress,
    ) -> Result<Vec<Recipient>, Error> {
        let is_unexplained = |leaf: &Recipient| !view.removes(&leaf.user, &leaf.device);
        // A failover may have lost the removal of any device.
        let is_thorough = view.needs_commit || progress.mismatches > 0;
        let mut suspects =
            if is_thorough { self.state.leaves.clone() } else { self.rejected().await? };
        // A deletion misses the conversations that its user's inbox does not list yet.
        if self.state.reviewed_ver.is_none() {
            let own = self.state.leaves.iter().filter(|leaf| leaf.user == self.context.user());
            suspects.extend(own.filter(|leaf| leaf.device != self.context.options.device).cloned());
        }
        suspects.retain(|leaf| is_unexplained(leaf) && self.state.members.contains(&leaf.user));
        if suspects.iter().any(|leaf| leaf.user == self.context.user()) {
            self.check_account().await?;
            self.keys.approved()?;
        }
        self.contacts.refresh(&suspects).await?;
        let mut rejected = self.rejected().await?;
        rejected.retain(is_unexplained);
        // A member may have been removed since the view was read.
        if !rejected.is_empty() && self.view().await?.ver == view.ver {
            rejected.iter().for_each(|leaf| self.warn_about(leaf, progress));
        }
        Ok(rejected)
    }

    fn warn_about(&self, leaf: &Recipient, progress: &mut Progress) {
        let is_outdated = self.state.members.contains(&leaf.user)
            && (self.is_of_former_identity(leaf) || self.is_deleted(leaf));
        if !is_outdated && progress.intruders.insert(leaf.user.clone()) {
            let (conversation, user) = (self.id.to_owned(), leaf.user.clone());
            self.context.host.notify(Notice::Intruder { conversation, user });
        }
    }

    /// Plans the next commit of a group with these leaves.
    pub(super) async fn plan(
        &mut self,
        view: &GroupView,
        leaves: &[Recipient],
        rejected: &[Recipient],
        progress: &mut Progress,
    ) -> Result<Plan, Error> {
        let (mut plan, mut kept) = (Plan::default(), BTreeSet::new());
        for (name, package) in self.approved_packages(&view.proposals).await? {
            if progress.overflows == 0
                && !progress.invalid.contains(&package)
                && plan.add.len() < ADDS_MAX
            {
                plan.add.insert(name, package);
            }
        }
        for leaf in leaves {
            let name = (leaf.user.clone(), leaf.device.clone());
            if view.removes(&leaf.user, &leaf.device)
                || rejected.contains(leaf)
                || plan.add.contains_key(&name)
            {
                plan.remove.insert(leaf.index);
            } else {
                kept.insert(name);
            }
        }
        self.claim(&kept, progress).await?;
        for (name, package) in &progress.packages {
            if plan.add.len() < progress.adds_max() {
                plan.add.entry(name.clone()).or_insert_with(|| package.clone());
            }
        }
        Ok(plan)
    }

    /// Claims key packages for the members who have none of the `kept` devices.
    async fn claim(&mut self, kept: &BTreeSet<Name>, progress: &mut Progress) -> Result<(), Error> {
        #[derive(Deserialize)]
        struct Claimed {
            key_packages: Vec<Entry>,
        }
        let mut wanted = BTreeSet::new();
        if progress.scope > Scope::Proposals {
            wanted.clone_from(&self.state.members);
            kept.iter().for_each(|(user, _)| _ = wanted.remove(user));
        }
        // Those who had no device are left to a job, because claims are rate limited.
        wanted
            .retain(|user| progress.scope > Scope::Send || !self.state.unreachable.contains(user));
        wanted.extend(progress.adds_own_devices.then(|| self.context.user().to_owned()));
        progress.packages.retain(|name, package| {
            self.state.members.contains(&name.0)
                && !kept.contains(name)
                && !progress.invalid.contains(package)
        });
        let unclaimed: Vec<_> = wanted.difference(&progress.claimed).cloned().collect();
        for users in unclaimed.chunks(ADDS_MAX) {
            if progress.packages.len() >= progress.adds_max() {
                break;
            }
            let (path, body) = ("/v1/key-packages/claim".to_owned(), json!({"user_ids": users}));
            progress.claimed.extend(users.iter().cloned());
            let claimed: Claimed = match self.context.try_send("POST", path, body).await {
                // The sender is shown that these members cannot read.
                Err(error) if error.code == "rate_limited" => continue,
                response => parse_response(&response?)?,
            };
            let approved = self.approved_packages(&claimed.key_packages).await?;
            progress.packages.extend(approved.into_iter().filter(|(name, _)| !kept.contains(name)));
        }
        Ok(())
    }

    /// Returns the key packages of the members' approved devices, other than this one.
    async fn approved_packages(&mut self, entries: &[Entry]) -> Result<Vec<(Name, Bytes)>, Error> {
        let (mut leaves, mut packages) = (Vec::new(), Vec::new());
        for Entry { user_id, device_id, key_package } in entries {
            if let Some(package) = key_package
                && let Some(leaf) = KeyPackage::leaf(package).as_ref().map(Recipient::new)
                && (&leaf.user, &leaf.device) == (user_id, device_id)
                && self.state.members.contains(user_id)
                && !self.context.is_this_device(user_id, device_id)
            {
                leaves.push(leaf);
                packages.push(package.clone());
            }
        }
        self.contacts.refresh(&leaves).await?;
        let mut approved = Vec::new();
        for (leaf, package) in leaves.into_iter().zip(packages) {
            if self.may_receive(&leaf).await? {
                approved.push(((leaf.user, leaf.device), package));
            }
        }
        Ok(approved)
    }
}

impl Plan {
    /// Builds the commit. If a key package is invalid, records that and returns `None`, so that one
    /// bad device does not block the others.
    pub(super) fn build(
        &self,
        group: &mut Group,
        progress: &mut Progress,
        now_ms: u64,
    ) -> Result<Option<Commit>, Error> {
        let remove: Vec<_> = self.remove.iter().copied().collect();
        let add: Vec<_> = self.add.values().map(|package| &package[..]).collect();
        let error = match group.commit(&add, &remove, now_ms) {
            Ok(commit) => return Ok(Some(commit)),
            Err(error) => error,
        };
        // Key packages that are valid alone can still conflict, for example by sharing a key, so
        // this finds the shortest prefix that fails.
        let lengths: Vec<_> = (1..add.len()).collect();
        let valid = lengths
            .partition_point(|length| group.commit(&add[..*length], &remove, now_ms).is_ok());
        progress.invalid.insert(Bytes(add.get(valid).ok_or(error)?.to_vec()));
        Ok(None)
    }
}
