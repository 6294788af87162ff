//! Decides whom this device encrypts for and accepts messages from: the approved devices of the
//! members that it shows to the user (RFC 9750, sections 6.1 and 8.4).

use std::collections::BTreeMap;

use mls_member::Leaf;
use serde::Serialize;

use super::Replica;
use crate::api::{self, ERASED, Event, PAGE_MAX};
use crate::contacts::{Contact, Recipient, Trust, fingerprint, safety_number};
use crate::host::{Error, Notice};

/// A member of a conversation, or a user whom a leaf of its group names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Participant {
    /// The user id.
    pub user: String,
    /// Whether the user is a member.
    pub is_member: bool,
    /// The devices that can read new messages. Empty if the user has none in the group.
    pub devices: Vec<String>,
    /// The devices that must leave the group before this device sends again.
    pub rejected: Vec<String>,
    /// The state of the user's identity. This device's own user is always verified.
    pub trust: Trust,
    /// Twelve groups of five digits, which both users compare over another channel. Empty while
    /// either has no known identity.
    pub safety_number: String,
}

impl Replica<'_> {
    /// Returns whether the user may be a member. A direct conversation keeps its first peer.
    pub(super) fn add_member(&mut self, user: &str) -> bool {
        let is_allowed = user != ERASED
            && (!self.class.is_direct
                || user == self.context.user()
                || self.state.peer.get_or_insert_with(|| user.to_owned()) == user);
        if is_allowed {
            self.state.members.insert(user.to_owned());
        }
        is_allowed
    }

    pub(super) async fn fetch_members(&mut self) -> Result<(), Error> {
        let members = api::members(self.context, self.id).await?;
        self.state.members.clear();
        self.add_member(self.context.user());
        members.iter().for_each(|user| _ = self.add_member(user));
        Ok(())
    }

    /// Stops encrypting for members whose removal the server has acknowledged.
    pub(crate) async fn exclude(&mut self, users: &[String]) -> Result<(), Error> {
        let state = &mut self.state;
        let members =
            users.iter().filter(|it| state.members.contains(*it) && *it != self.context.user());
        state.removed.extend(members.cloned());
        self.save().await
    }

    /// Records that the conversation is shown as the direct one with `peer`.
    pub(crate) async fn bind_peer(&mut self, peer: &str) -> Result<(), Error> {
        let is_new = self.class.is_direct && self.state.peer.is_none();
        if is_new {
            self.state.peer = Some(peer.to_owned());
        }
        let is_disputed = self.state.peer.as_deref() != Some(peer);
        if is_new || is_disputed != self.state.is_disputed {
            self.state.is_disputed = is_disputed;
            self.save().await?;
        }
        self.check_peer()
    }

    pub(super) fn check_peer(&self) -> Result<(), Error> {
        if self.state.is_disputed {
            return Err(Error::new(
                "forbidden",
                "this is not the direct conversation with that user",
            ));
        }
        Ok(())
    }

    /// Records the leaves of a new epoch, and pins the identities of new contacts.
    pub(super) async fn on_leaves(&mut self, leaves: &[Leaf]) -> Result<(), Error> {
        let leaves: Vec<_> =
            leaves.iter().map(|it| Recipient::among(&self.state.leaves, it)).collect();
        if leaves == self.state.leaves {
            return Ok(());
        }
        let before = self.state.present();
        self.state.leaves = leaves;
        let added = self.track_readers(&before);
        self.notices.push(Notice::RecipientsChanged { conversation: self.id.to_owned(), added });

        let mut first = BTreeMap::new();
        for leaf in self.state.leaves.iter().filter(|leaf| !before.contains(&leaf.user)) {
            first.entry(leaf.user.as_str()).or_insert(leaf);
        }
        let users: Vec<_> = first.keys().copied().collect();
        self.contacts.update(&users, &|user, contact| contact.pin_if_new(first[user])).await?;
        if !self.rejected().await?.is_empty() {
            self.settle_soon();
        }
        Ok(())
    }

    /// Returns whether the group has a leaf with this device's current keys.
    pub(super) fn has_current_leaf(&self) -> bool {
        let own = self.keys.member();
        let own = fingerprint(&own.credential, &own.public_key, &own.certificate);
        self.group.is_some() && self.state.leaves.iter().any(|leaf| leaf.fingerprint == own)
    }

    /// This user's own identity is the one that the device holds, whatever the directory lists.
    pub(super) async fn contact(&mut self, user: &str) -> Result<Contact, Error> {
        if user == self.context.user() {
            return Ok(Contact::own(self.keys.identity_key()));
        }
        self.contacts.get(user).await
    }

    /// Returns whether messages may be encrypted for a leaf.
    pub(super) async fn may_receive(&mut self, leaf: &Recipient) -> Result<bool, Error> {
        Ok(!self.is_deleted(leaf)
            && self.state.members.contains(&leaf.user)
            && !self.state.removed.contains(&leaf.user)
            && self.contact(&leaf.user).await?.has_approved(leaf))
    }

    /// Returns the leaves for which nothing may be encrypted.
    pub(super) async fn rejected(&mut self) -> Result<Vec<Recipient>, Error> {
        let mut rejected = Vec::new();
        for leaf in self.state.leaves.clone() {
            if !self.may_receive(&leaf).await? {
                rejected.push(leaf);
            }
        }
        Ok(rejected)
    }

    /// Returns whether a leaf's message is accepted at the current position of the log.
    pub(super) async fn may_send(&mut self, leaf: &Recipient) -> Result<bool, Error> {
        if !self.was_member(&leaf.user).await? {
            return Ok(false);
        }
        if self.contact(&leaf.user).await?.has_approved(leaf) {
            return Ok(true);
        }
        if !self.is_of_former_identity(leaf) {
            self.contacts.refresh(std::slice::from_ref(leaf)).await?;
        }
        let contact = self.contact(&leaf.user).await?;
        if contact.has_approved(leaf) {
            return Ok(true);
        }
        // The message may predate a change of identity, but only the server claims that.
        let is_tolerated = self.is_of_former_identity(leaf)
            && leaf.user != self.context.user()
            && contact.trust() != Trust::Verified;
        if is_tolerated {
            self.contacts.update(&[&leaf.user], &|_, contact| contact.has_changed = true).await?;
        }
        Ok(is_tolerated)
    }

    pub(super) fn is_deleted(&self, leaf: &Recipient) -> bool {
        let listing = self.contacts.listings.get(&leaf.user);
        listing.is_some_and(|it| it.deleted_devices.contains(&leaf.device))
            || (leaf.user == self.context.user()
                && self.keys.deleted_devices.contains(&leaf.device))
    }

    pub(super) fn is_of_former_identity(&self, leaf: &Recipient) -> bool {
        self.contacts
            .listings
            .get(&leaf.user)
            .is_some_and(|it| it.former_keys.contains(&leaf.anchor))
    }

    /// The list of members can be newer than the position in the log. A user who is not on it was a
    /// member if the log goes on to remove them.
    async fn was_member(&mut self, user: &str) -> Result<bool, Error> {
        if self.state.members.contains(user) || self.leaving.contains(user) {
            return Ok(true);
        }
        if self.class.is_direct {
            return Ok(self.state.peer.as_deref() == Some(user));
        }
        if api::members(self.context, self.id).await?.iter().any(|member| member == user) {
            return Ok(self.add_member(user));
        }
        let (mut after, head) = (self.state.ver.unwrap_or_default(), self.view().await?.ver);
        loop {
            let page = self.page(after, head, PAGE_MAX).await?;
            for change in &page.changes {
                if let Event::Update(update) = change.event() {
                    self.leaving.extend(update.removed);
                }
            }
            if self.leaving.contains(user) || !page.has_more || page.ver <= after {
                return Ok(self.leaving.contains(user));
            }
            after = page.ver;
        }
    }

    pub(crate) async fn participants(&mut self) -> Result<Vec<Participant>, Error> {
        let own = self.contact(self.context.user()).await?.keys;
        let mut all = Vec::new();
        for user in &self.state.members | &self.state.present() {
            let contact = self.contact(&user).await?;
            all.push(Participant {
                is_member: self.state.members.contains(&user),
                devices: Vec::new(),
                rejected: Vec::new(),
                trust: contact.trust(),
                safety_number: safety_number([(self.context.user(), &own), (&user, &contact.keys)]),
                user,
            });
        }
        for leaf in self.state.leaves.clone() {
            let may_receive = self.may_receive(&leaf).await?;
            let at = all.partition_point(|it| it.user < leaf.user);
            let Participant { devices, rejected, .. } = &mut all[at];
            (if may_receive { devices } else { rejected }).push(leaf.device);
        }
        Ok(all)
    }
}
