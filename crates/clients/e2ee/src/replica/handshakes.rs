//! Follows the MLS group through commits, Welcomes and resets.
//!
//! Every valid commit is applied, whomever it adds, because a device cannot skip an epoch. The
//! leaves are checked before anything is encrypted for them or accepted from them.

use mls_member::Group;

use super::Replica;
use super::state::EpochState;
use crate::account::key_packages::{SECRETS, Secret};
use crate::api::Handshake;
use crate::bytes::{Bytes, digest, json};
use crate::host::{Error, Job};

/// Two running copies of a device replace each other's leaf, at most this often while idle.
const DISPLACED_MS: u64 = 600_000;

impl Replica<'_> {
    /// Fetches messages that are not in their event. They are absent if an erasure has removed them.
    async fn fetch_handshake(&self, route: String) -> Result<Handshake, Error> {
        match self.context.get(self.path(&route)).await {
            Err(error) if error.code == "not_found" => Ok(Handshake::default()),
            result => result,
        }
    }

    async fn commit_of(&self, event: &Handshake) -> Result<Option<Bytes>, Error> {
        if event.commit.is_some() {
            return Ok(event.commit.clone());
        }
        let route = format!("mls/commits/{}", event.ver);
        let fetched = self.fetch_handshake(route.clone()).await?.commit;
        let (None, Some(group)) = (&fetched, &self.group) else { return Ok(fetched) };
        let sealed = self.fetch_handshake(format!("{route}/sealed")).await?.sealed_commit;
        Ok(sealed.and_then(|sealed| group.unseal_commit(&sealed)).map(Bytes))
    }

    pub(super) async fn on_commit(&mut self, event: &Handshake) -> Result<(), Error> {
        let epoch = (event.generation, event.mls_epoch);
        let pending = self.state.pending.take_if(|it| (it.generation, it.mls_epoch) <= epoch);
        if pending.is_none() && self.epoch().is_none_or(|own| own >= epoch) {
            return Ok(());
        }
        let is_own = self.context.is_this_device(&event.sender, &event.device_id);
        if let Some(own) =
            pending.filter(|it| is_own && it.request.client_msg_id == event.client_msg_id)
        {
            self.state.updated_ms = self.context.host.now_ms();
            self.state.storage_id = own.storage_id;
            let group = Group::load(&self.keys.member(), &own.next)?;
            return self.enter_epoch(group, event.generation, event.ver).await;
        }
        if is_own {
            self.on_displaced(event.ver);
            return Ok(());
        }
        let is_next = self
            .epoch()
            .is_some_and(|(generation, own)| (generation, own.saturating_add(1)) == epoch);
        let commit = if is_next { self.commit_of(event).await? } else { None };
        match self.group.take().zip(commit).map(|(group, commit)| group.apply(&commit)) {
            Some(Ok(Some(next))) => {
                return self.enter_epoch(next, event.generation, event.ver).await;
            }
            Some(Err(_)) => self.report_unprocessable(event).await,
            // The device was removed or has missed a commit.
            Some(Ok(None)) | None => {}
        }
        self.state.commit_ver = event.ver;
        self.settle_soon();
        Ok(())
    }

    /// Handles a commit that a copy of this device has made. Only that copy has its secrets.
    fn on_displaced(&mut self, ver: u64) {
        let is_repeated = !self.context.has_elapsed(self.state.displaced_ms, DISPLACED_MS);
        let delay_ms = if is_repeated { DISPLACED_MS } else { 0 };
        self.context.host.schedule(Job::Settle(self.id.to_owned()), delay_ms);
        self.state.displaced_ms = self.context.host.now_ms();
        self.state.commit_ver = ver;
        self.group = None;
    }

    /// Requests a reset, which also repairs the group for offline devices. If the server refuses,
    /// this device joins the group as it is.
    async fn report_unprocessable(&self, commit: &Handshake) {
        let report = json!({
            "generation": commit.generation,
            "mls_epoch": commit.mls_epoch,
            "device_id": self.context.options.device,
        });
        _ = self.context.try_send("POST", self.path("mls/unprocessable"), report).await;
    }

    pub(super) fn on_reset(&mut self, reset: &Handshake) {
        self.state.pending.take_if(|pending| pending.generation < reset.generation);
        self.group = None;
        self.state.commit_ver = reset.ver;
        self.state.members_ver = reset.ver;
        self.settle_soon();
    }

    pub(super) async fn on_welcome(&mut self, event: &Handshake) -> Result<(), Error> {
        let is_invited =
            event.devices.iter().any(|it| self.context.is_this_device(&it.user_id, &it.device_id));
        if !is_invited || self.epoch() >= Some((event.generation, event.mls_epoch)) {
            return Ok(());
        }
        let welcome = match &event.welcome {
            Some(welcome) => Some(welcome.clone()),
            None => self.fetch_handshake(format!("mls/commits/{}", event.ver)).await?.welcome,
        };
        // That route fails once an erasure has removed the commit.
        let welcome = if welcome.is_some() { welcome } else { self.pending_welcome(event).await? };
        let secrets: Vec<Secret> = self.context.load(SECRETS).await?;
        let Some(group) = self.accept_welcome(&welcome.unwrap_or_default(), &secrets) else {
            // The device joins by itself, and reports what it has missed.
            self.settle_soon();
            return Ok(());
        };
        self.state.updated_ms = self.context.host.now_ms();
        if self.keys.storage_id == self.context.options.storage_id {
            self.state.storage_id.clone_from(&self.keys.storage_id);
        }
        self.enter_epoch(group, event.generation, event.ver.saturating_sub(1)).await
    }

    async fn pending_welcome(&self, event: &Handshake) -> Result<Option<Bytes>, Error> {
        let view = self.view().await?;
        Ok(view.welcome.filter(|_| view.welcome_ver == event.ver.checked_sub(1)))
    }

    /// Returns `None` if the Welcome is invalid or has been used before.
    fn accept_welcome(&mut self, welcome: &[u8], secrets: &[Secret]) -> Option<Group> {
        let find = |reference: &[u8]| secrets.iter().find(|it| *it.reference == *reference);
        let secret_of = |reference: &[u8]| Some(find(reference)?.secret.to_vec());
        let (group, reference) = Group::join(&self.keys.member(), welcome, &secret_of).ok()?;
        let epoch = digest(&group.epoch_authenticator());
        if find(&reference)?.joined.contains(&epoch) || self.welcomes.iter().any(|it| it.1 == epoch)
        {
            return None;
        }
        self.welcomes.push((Bytes(reference), epoch));
        Some(group)
    }

    /// Adopts the group that results from the commit at `ver`.
    async fn enter_epoch(&mut self, group: Group, generation: u64, ver: u64) -> Result<(), Error> {
        let leaves = group.leaves();
        self.group = Some(group);
        self.state.generation = generation;
        self.state.commit_ver = ver;
        self.state.epoch = EpochState::default();
        self.on_leaves(&leaves).await
    }
}
