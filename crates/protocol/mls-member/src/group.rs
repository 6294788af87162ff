//! The state of a group at one epoch, and the operations that advance it.

use mls_rs::extension::ExtensionType;
use mls_rs::extension::built_in::RatchetTreeExt;
use mls_rs::group::{CommitEffect, ContentType, Member, ReceivedMessage};
use mls_rs::mls_rs_codec::{self, MlsDecode, MlsEncode, MlsSize};
use mls_rs::storage_provider::KeyPackageData;
use mls_rs::{
    Client, Extension, ExtensionList, GroupStateStorage as _, MlsMessage, MlsMessageDescription,
};
use mls_rs_core::group::{EpochRecord, GroupState};

use crate::crypto::{HpkeKey, hpke_seal};
use crate::identity::{Config, not_before};
use crate::{Error, Identity, Leaf};

/// The server accepts messages of this many epochs before the current one.
const PRIOR_EPOCHS: u64 = 2;
/// The number of messages that are accepted from one leaf in one epoch. Skipped keys are kept, so a
/// sender could otherwise grow the state of every member without bound.
const GENERATIONS_MAX: u32 = 2_048;
/// The GroupInfo extension with the epoch's key for [`seal_commit`]. The type is for private use.
const EPOCH_KEY: ExtensionType = ExtensionType::new(0xf0e2);
const SEALED_COMMIT: &[u8] = b"hearth sealed commit v1";

/// A member's view of a group, including its secrets.
pub struct Group {
    identity: Identity,
    /// Owns the in-memory storage of `group`, which holds no other group.
    client: Box<Client<Config>>,
    group: Box<mls_rs::Group<Config>>,
}

/// A commit that the delivery service has yet to accept. All messages are encoded `MLSMessage`s.
pub struct Commit {
    /// The commit.
    pub message: Vec<u8>,
    /// The Welcome for the added members, if there are any.
    pub welcome: Option<Vec<u8>>,
    /// The GroupInfo of the new epoch, which allows external commits.
    pub group_info: Vec<u8>,
    /// The state to adopt once the commit is accepted.
    pub next: Group,
}

/// An authenticated application message.
pub struct Decrypted {
    /// The sender's leaf.
    pub sender: Leaf,
    /// The plaintext.
    pub data: Vec<u8>,
    /// The data that was authenticated but not encrypted.
    pub authenticated_data: Vec<u8>,
}

#[derive(MlsSize, MlsEncode, MlsDecode)]
struct Snapshot {
    group_id: Vec<u8>,
    #[mls_codec(with = "mls_rs_codec::byte_vec")]
    state: Vec<u8>,
    prior_epochs: Vec<PriorEpoch>,
}

#[derive(MlsSize, MlsEncode, MlsDecode)]
struct PriorEpoch {
    epoch: u64,
    #[mls_codec(with = "mls_rs_codec::byte_vec")]
    secrets: Vec<u8>,
}

impl Group {
    fn new(identity: &Identity, client: Client<Config>, group: mls_rs::Group<Config>) -> Self {
        Self { identity: identity.clone(), client: Box::new(client), group: Box::new(group) }
    }

    /// Creates a group at epoch 0 with one member.
    ///
    /// # Errors
    /// Fails if the signature key is malformed.
    pub fn create(identity: &Identity, group_id: Vec<u8>, now_ms: u64) -> Result<Self, Error> {
        let client = identity.client();
        let group = client.create_group_with_id(
            group_id,
            ExtensionList::new(),
            identity.leaf_extensions(),
            Some(not_before(now_ms)),
        )?;
        Ok(Self::new(identity, client, group))
    }

    /// Joins by a Welcome. `secret_of` returns the private keys of the key package with a given
    /// reference. Also returns the reference of the key package that was used.
    ///
    /// # Errors
    /// Fails if the Welcome is invalid or is not for a known key package.
    pub fn join(
        identity: &Identity,
        welcome: &[u8],
        secret_of: &dyn Fn(&[u8]) -> Option<Vec<u8>>,
    ) -> Result<(Self, Vec<u8>), Error> {
        let (client, welcome) = (identity.client(), MlsMessage::from_bytes(welcome)?);
        let mut references = welcome.welcome_key_package_references().into_iter();
        let (reference, secret) = references
            .find_map(|reference| Some((reference.to_vec(), secret_of(reference)?)))
            .ok_or_else(|| Error::new("the Welcome is for an unknown key package"))?;
        let secret = KeyPackageData::mls_decode(&mut &*secret)?;
        client.key_package_store().insert(reference.clone(), secret);
        let (group, _) = client.join_group(None, &welcome, None)?;
        Ok((Self::new(identity, client, group), reference))
    }

    /// Builds an external commit (RFC 9420, section 12.4.3.2). It replaces the leaf with the same
    /// credential, if there is one.
    ///
    /// # Errors
    /// Fails if the GroupInfo is invalid, or lacks the ratchet tree or the external public key.
    pub fn join_externally(identity: &Identity, group_info: &[u8]) -> Result<Commit, Error> {
        let (client, group_info) = (identity.client(), MlsMessage::from_bytes(group_info)?);
        let tree = group_info
            .as_group_info()
            .and_then(|info| info.extensions().get_as::<RatchetTreeExt>().ok()?)
            .ok_or_else(|| Error::new("the GroupInfo has no ratchet tree"))?;
        let mut builder =
            client.external_commit_builder()?.with_leaf_node_extensions(identity.leaf_extensions());
        let mut leaves = tree.tree_data.roster().members().into_iter().map(leaf);
        if let Some(former) = leaves.find(|leaf| leaf.credential == identity.credential) {
            builder = builder.with_removal(former.index);
        }
        let (group, message) = builder.build(group_info)?;
        Self::new(identity, client, group).into_commit(&message, None)
    }

    /// Restores the result of [`Group::save`].
    ///
    /// # Errors
    /// Fails if the bytes are malformed.
    pub fn load(identity: &Identity, mut saved: &[u8]) -> Result<Self, Error> {
        let Snapshot { group_id, state, prior_epochs } = Snapshot::mls_decode(&mut saved)?;
        let client = identity.client();
        let state = GroupState { id: group_id.clone(), data: state.into() };
        let epochs =
            prior_epochs.into_iter().map(|it| EpochRecord::new(it.epoch, it.secrets.into()));
        let Ok(()) = client.group_state_storage().write(state, epochs.collect(), Vec::new());
        let group = client.load_group(&group_id)?;
        Ok(Self::new(identity, client, group))
    }

    /// Encodes the state, including all secrets.
    ///
    /// # Errors
    /// Fails if the state exceeds the limits of the encoding.
    pub fn save(&mut self) -> Result<Vec<u8>, Error> {
        self.group.write_to_storage()?;
        let (storage, group_id) = (self.client.group_state_storage(), self.group.group_id());
        let Ok(state) = storage.state(group_id);
        let prior = |epoch| {
            let Ok(secrets) = storage.epoch(group_id, epoch);
            Some(PriorEpoch { epoch, secrets: secrets?.to_vec() })
        };
        let epochs = self.epoch().saturating_sub(PRIOR_EPOCHS)..self.epoch();
        let snapshot = Snapshot {
            group_id: group_id.to_vec(),
            state: state.expect("the state was just written").to_vec(),
            prior_epochs: epochs.filter_map(prior).collect(),
        };
        Ok(snapshot.mls_encode_to_vec()?)
    }

    /// Returns the current epoch.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.group.current_epoch()
    }

    /// Returns a value that identifies the secrets of the current epoch (RFC 9420, section 8.7).
    #[must_use]
    pub fn epoch_authenticator(&self) -> Vec<u8> {
        self.group.epoch_authenticator().map(|it| it.to_vec()).unwrap_or_default()
    }

    /// Returns all members, including this one.
    #[must_use]
    pub fn leaves(&self) -> Vec<Leaf> {
        self.group.roster().members_iter().map(leaf).collect()
    }

    /// Builds a commit that adds the key packages, removes the leaves and updates this member's
    /// keys. The state does not change.
    ///
    /// # Errors
    /// Fails if a key package is invalid or a leaf does not exist.
    pub fn commit(&mut self, add: &[&[u8]], remove: &[u32], now_ms: u64) -> Result<Commit, Error> {
        let saved = self.save()?;
        let mut next = Self::load(&self.identity, &saved)?;
        let mut builder = next.group.commit_builder().commit_time((now_ms / 1_000).into());
        for index in remove {
            builder = builder.remove_member(*index)?;
        }
        for key_package in add {
            builder = builder.add_member(MlsMessage::from_bytes(key_package)?)?;
        }
        let output = builder.build()?;
        next.group.apply_pending_commit()?;
        next.into_commit(&output.commit_message, output.welcome_messages.first())
    }

    fn into_commit(
        self,
        message: &MlsMessage,
        welcome: Option<&MlsMessage>,
    ) -> Result<Commit, Error> {
        let extensions = vec![Extension::new(EPOCH_KEY, self.epoch_key()?.public)].into();
        let group_info =
            self.group.group_info_message_allowing_ext_commit_with_extensions(true, extensions)?;
        Ok(Commit {
            message: message.to_bytes()?,
            welcome: welcome.map(MlsMessage::to_bytes).transpose()?,
            group_info: group_info.to_bytes()?,
            next: self,
        })
    }

    fn epoch_key(&self) -> Result<HpkeKey, Error> {
        Ok(HpkeKey::derive(&self.group.export_secret(SEALED_COMMIT, &[], 32)?))
    }

    /// Decrypts the result of [`seal_commit`] for the commit that ends the current epoch.
    #[must_use]
    pub fn unseal_commit(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        self.epoch_key().ok()?.open(SEALED_COMMIT, None, sealed)
    }

    /// Applies another member's commit. Returns `None` if it removes this member.
    ///
    /// # Errors
    /// Fails if the commit cannot be processed.
    pub fn apply(mut self, commit: &[u8]) -> Result<Option<Self>, Error> {
        let commit = MlsMessage::from_bytes(commit)?;
        let ReceivedMessage::Commit(applied) = self.group.process_incoming_message(commit)? else {
            return Err(Error::new("the message is not a commit"));
        };
        match applied.effect {
            CommitEffect::NewEpoch(_) => Ok(Some(self)),
            CommitEffect::Removed { .. } => Ok(None),
            CommitEffect::ReInit(_) => Err(Error::new("reinitialization is not supported")),
        }
    }

    /// Encrypts an application message. Save the state before sending the result, or a restart
    /// reuses its key.
    ///
    /// # Errors
    /// Fails if the state is unusable.
    pub fn encrypt(&mut self, data: &[u8], authenticated_data: Vec<u8>) -> Result<Vec<u8>, Error> {
        Ok(self.group.encrypt_application_message(data, authenticated_data)?.to_bytes()?)
    }

    /// Decrypts another member's application message and deletes its key.
    ///
    /// # Errors
    /// Fails if the message is not authentic or its key is not available. The state then does not
    /// change, so that one member cannot use up the keys of another.
    pub fn decrypt(&mut self, ciphertext: &[u8]) -> Result<Decrypted, Error> {
        let not_application = || Error::new("the message is not an application message");
        let message = MlsMessage::from_bytes(ciphertext)?;
        // Processing a handshake here would change the group outside the order of the commits.
        if content_type(&message) != Some(ContentType::Application) {
            return Err(not_application());
        }
        let mut next = self.group.clone();
        let ReceivedMessage::ApplicationMessage(message) =
            next.process_incoming_message(message)?
        else {
            return Err(not_application());
        };
        if message.unauthenticated_key_generation >= Some(GENERATIONS_MAX) {
            return Err(Error::new("the sender has used too many keys in this epoch"));
        }
        let sender = leaf(next.roster().member_with_index(message.sender_index)?);
        self.group = next;
        Ok(Decrypted {
            sender,
            data: message.data().to_vec(),
            authenticated_data: message.authenticated_data,
        })
    }
}

/// Encrypts a commit to the members of the epoch that it ends, given that epoch's GroupInfo. The
/// result names no user, so it can outlive an erasure. Returns `None` if the GroupInfo has no key.
#[must_use]
pub fn seal_commit(group_info: &[u8], commit: &[u8]) -> Option<Vec<u8>> {
    let group_info = MlsMessage::from_bytes(group_info).ok()?;
    let key = group_info.as_group_info()?.extensions().get(EPOCH_KEY)?;
    hpke_seal(&key.extension_data, SEALED_COMMIT, None, commit).ok()
}

/// Returns the epoch in the header of an encoded message, without validating it.
#[must_use]
pub fn epoch_of(message: &[u8]) -> Option<u64> {
    MlsMessage::from_bytes(message).ok()?.epoch()
}

fn leaf(member: Member) -> Leaf {
    Leaf::new(member.index, &member.signing_identity, &member.extensions)
}

fn content_type(message: &MlsMessage) -> Option<ContentType> {
    match message.description() {
        MlsMessageDescription::PrivateProtocolMessage { content_type, .. }
        | MlsMessageDescription::PublicProtocolMessage { content_type, .. } => Some(content_type),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Years before the machine's clock, which must not matter.
    const NOW_MS: u64 = 1_600_000_000_000;

    fn identity(name: &str) -> Identity {
        let device = Identity::generate(name.into());
        let certificate =
            crate::IdentityKey::generate().certify(&device.credential, &device.public_key);
        Identity { certificate: certificate.unwrap(), ..device }
    }

    fn reloaded(mut group: Group) -> Group {
        let saved = group.save().unwrap();
        Group::load(&group.identity, &saved).unwrap()
    }

    fn ann_and_bob() -> (Group, Group) {
        let bob = identity("bob");
        let package = bob.key_package(NOW_MS).unwrap();
        let mut ann = Group::create(&identity("ann"), b"group".to_vec(), NOW_MS).unwrap();
        let commit = ann.commit(&[&package.message], &[], NOW_MS).unwrap();
        let secret_of = |it: &[u8]| (it == package.reference).then(|| package.secret.clone());
        (commit.next, Group::join(&bob, &commit.welcome.unwrap(), &secret_of).unwrap().0)
    }

    #[test]
    fn a_saved_state_decrypts_two_prior_epochs_and_each_message_once() {
        let (mut ann, mut bob) = ann_and_bob();
        let mut sent = Vec::new();
        for _ in 0..3 {
            sent.push(ann.encrypt(b"text", b"tag".to_vec()).unwrap());
            let commit = ann.commit(&[], &[], NOW_MS).unwrap();
            (ann, bob) = (commit.next, reloaded(bob.apply(&commit.message).unwrap().unwrap()));
        }
        assert!(bob.decrypt(&sent[0]).is_err());
        let Decrypted { sender, data, authenticated_data } = bob.decrypt(&sent[1]).unwrap();
        assert_eq!([sender.credential, data, authenticated_data], [&b"ann"[..], b"text", b"tag"]);
        assert!(reloaded(bob).decrypt(&sent[1]).is_err());
    }

    #[test]
    fn a_certificate_covers_one_credential_and_one_key() {
        let [ann, bob] = ann_and_bob().0.leaves().try_into().unwrap();
        assert!(ann.identity_key().is_some());
        assert_eq!(Leaf { credential: bob.credential, ..ann.clone() }.identity_key(), None);
        assert_eq!(Leaf { signature_key: bob.signature_key, ..ann }.identity_key(), None);
    }

    #[test]
    fn only_the_epoch_that_a_sealed_commit_ends_can_open_it() {
        let (mut ann, bob) = ann_and_bob();
        let mut first = ann.commit(&[], &[], NOW_MS).unwrap();
        let second = first.next.commit(&[], &[], NOW_MS).unwrap();
        let sealed = seal_commit(&first.group_info, &second.message).unwrap();
        assert_eq!([bob.unseal_commit(&sealed), second.next.unseal_commit(&sealed)], [None, None]);
        let bob = bob.apply(&first.message).unwrap().unwrap();
        assert_eq!(bob.unseal_commit(&sealed), Some(second.message));
    }

    #[test]
    fn a_damaged_copy_does_not_use_up_the_key_of_a_message() {
        let (mut ann, mut bob) = ann_and_bob();
        let message = ann.encrypt(b"text", Vec::new()).unwrap();
        let mut damaged = message.clone();
        *damaged.last_mut().unwrap() ^= 1;
        assert!(bob.decrypt(&damaged).is_err());
        assert_eq!(bob.decrypt(&message).unwrap().data, b"text");
    }

    #[test]
    fn a_commit_in_place_of_a_message_is_not_applied() {
        let (mut ann, mut bob) = ann_and_bob();
        assert!(bob.decrypt(&ann.commit(&[], &[], NOW_MS).unwrap().message).is_err());
        assert_eq!(bob.epoch(), 1);
    }

    #[test]
    fn an_external_commit_replaces_the_former_leaf_of_the_device() {
        let (mut ann, bob) = ann_and_bob();
        let update = ann.commit(&[], &[], NOW_MS).unwrap();
        let rejoin = Group::join_externally(&bob.identity, &update.group_info).unwrap();
        let mut ann = update.next.apply(&rejoin.message).unwrap().unwrap();
        assert_eq!(ann.leaves().len(), 2);
        assert!(ann.leaves().iter().all(|leaf| leaf.identity_key().is_some()));
        let message = reloaded(rejoin.next).encrypt(b"back", Vec::new()).unwrap();
        assert_eq!(ann.decrypt(&message).unwrap().data, b"back");
    }
}
