//! Verifies key packages and the public handshakes of MLS groups (RFC 9420) with `mls-rs`.
//!
//! The edge follows a group as an observer without any secret. It keeps no state: it restores the
//! previous epoch from the stored GroupInfo, and the shard owner accepts the result only if that
//! epoch is still current. Signature checks therefore never delay a shard.

mod joinable;

use bytes::Bytes;
use limits::FairSemaphore;
use mls_member::Leaf;
use mls_rs::error::MlsError;
use mls_rs::external_client::builder::MlsConfig;
use mls_rs::external_client::{ExternalClient, ExternalReceivedMessage};
use mls_rs::group::proposal::{AddProposal, Proposal};
use mls_rs::group::{CommitEffect, ContentType, Roster, Sender};
use mls_rs::identity::basic::BasicIdentityProvider;
use mls_rs::time::MlsTime;
use mls_rs::{CipherSuite, CryptoProvider, MlsMessage, MlsMessageDescription, WireFormat};
use mls_rs_crypto_rustcrypto::RustCryptoProvider;
use wire::command::{Actor, Refusal};
use wire::limits::{KEY_PACKAGE_BYTES, MLS_ADDS, MLS_GROUP_ID_BYTES};
use wire::{DeviceId, ErrorCode, TenantId, UserId};

/// The only cipher suite, because a claim cannot choose between several.
const SUITE: CipherSuite = CipherSuite::CURVE25519_AES128;
/// Less input than this has so few signatures that it is verified on the request's own task.
const INLINE_BYTES: usize = 8 * 1024;
/// Maximum number of threads that verify larger input. One user can keep them all busy, so they
/// also take at most half of the cores.
const THREADS_MAX: usize = 2;

/// Runs verifications without blocking the edge's runtime. Users take turns.
pub(crate) struct Verifier(FairSemaphore<TenantId, UserId>);

impl Default for Verifier {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self(FairSemaphore::new((cores / 2).clamp(1, THREADS_MAX)))
    }
}

impl Verifier {
    /// Runs `verify`, whose input has the given size.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        actor: &Actor,
        bytes: usize,
        verify: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        if bytes < INLINE_BYTES {
            return verify();
        }
        let turn = self.0.acquire(actor.tenant.clone(), actor.user.clone()).await;
        let verified = tokio::task::spawn_blocking(move || (verify(), drop(turn)).0).await;
        verified.unwrap_or_else(|_| Err(bad("the MLS message could not be verified")))
    }
}

/// The owner of a leaf or key package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) user: UserId,
    pub(crate) device: DeviceId,
    pub(crate) signature_key: Bytes,
    /// The identity key that has certified the device, if its certificate is valid.
    pub(crate) identity_key: Option<Bytes>,
}

impl Identity {
    fn new(leaf: Leaf) -> Result<Self, Refusal> {
        let parsed = wire::mls::parse_credential(&leaf.credential);
        let message = "a credential is not a user id, a zero byte and a device id";
        let (user, device) = parsed.ok_or_else(|| bad(message))?;
        let identity_key = leaf.identity_key().map(Bytes::copy_from_slice);
        Ok(Self { user, device, signature_key: leaf.signature_key.into(), identity_key })
    }

    fn at(roster: &Roster<'_>, index: u32) -> Result<Self, Refusal> {
        let member = roster.member_with_index(index).map_err(invalid("commit"))?;
        Self::new(Leaf::new(index, &member.signing_identity, &member.extensions))
    }

    fn added_by(add: &AddProposal) -> Result<Self, Refusal> {
        Self::new(Leaf::new(0, add.signing_identity(), &add.leaf_node_extensions()))
    }

    /// Returns the owner of a key package that was verified earlier.
    pub(crate) fn of_key_package(package: &[u8]) -> Option<Self> {
        Self::new(mls_member::KeyPackage::leaf(package)?).ok()
    }
}

/// Verifies a key package. Returns its owner and the end of its lifetime in Unix milliseconds.
pub(crate) fn verify_key_package(package: &[u8], now_ms: u64) -> Result<(Identity, u64), Refusal> {
    if package.len() > KEY_PACKAGE_BYTES {
        let message = format!("a key package exceeds {KEY_PACKAGE_BYTES} bytes");
        return Err(Refusal::new(ErrorCode::TooLarge, message));
    }
    let message = parse("key package", package, WireFormat::KeyPackage)?;
    joinable::check_key_package(package)?;
    let package = observer().validate_key_package(message, Some(time(now_ms)));
    let package = package.map_err(invalid("key package"))?;
    let expiry = package.expiration().map_err(invalid("key package"))?.seconds_since_epoch();
    Ok((Identity::added_by(&package.into())?, expiry.saturating_mul(1_000)))
}

/// The messages of `POST /v1/conversations/{id}/mls`.
#[derive(Clone)]
pub(crate) struct Bundle {
    pub(crate) commit: Bytes,
    pub(crate) welcome: Option<Bytes>,
    pub(crate) group_info: Bytes,
}

/// The unverified framing of a commit.
pub(crate) struct CommitHeader {
    pub(crate) group_id: Bytes,
    /// The epoch that the commit ends.
    pub(crate) epoch: u64,
    sender: Sender,
}

/// The effect of a valid commit.
pub(crate) struct Effect {
    pub(crate) committer: Identity,
    pub(crate) is_external: bool,
    pub(crate) added: Vec<Identity>,
    pub(crate) removed: Vec<Identity>,
    /// Whether the committer's existing leaf gets another signature key or certifier.
    pub(crate) changes_keys: bool,
    /// The result of [`mls_member::seal_commit`], or empty.
    pub(crate) sealed: Bytes,
}

impl Bundle {
    pub(crate) fn header(&self) -> Result<CommitHeader, Refusal> {
        let commit = parse("commit", &self.commit, WireFormat::PublicMessage)?;
        let MlsMessageDescription::PublicProtocolMessage {
            group_id,
            epoch_id,
            content_type: ContentType::Commit,
            sender,
            ..
        } = commit.description()
        else {
            return Err(bad("commit: the message is not a commit"));
        };
        if !(1..=MLS_GROUP_ID_BYTES).contains(&group_id.len()) {
            return Err(bad(format!(
                "commit: the group id must have 1 to {MLS_GROUP_ID_BYTES} bytes"
            )));
        }
        Ok(CommitHeader { group_id: Bytes::copy_from_slice(group_id), epoch: epoch_id, sender })
    }

    /// Verifies the bundle against the GroupInfo of the epoch that it ends, or `None` in epoch 0.
    pub(crate) fn verify(&self, previous: Option<&[u8]>, now_ms: u64) -> Result<Effect, Refusal> {
        let commit = parse("commit", &self.commit, WireFormat::PublicMessage)?;
        let group_info = parse("group_info", &self.group_info, WireFormat::GroupInfo)?;
        let added = self.check_welcome(&commit)?;
        let effect = match previous {
            Some(previous) => {
                follow(&self.header()?, previous, commit, group_info.clone(), added, now_ms)?
            }
            None => create(&self.header()?, group_info.clone(), added)?,
        };
        joinable::check_group_info(group_info)?;
        let sealed = previous.and_then(|it| mls_member::seal_commit(it, &self.commit));
        Ok(Effect { sealed: sealed.unwrap_or_default().into(), ..effect })
    }

    /// Checks that the Welcome addresses the devices that the commit adds, and returns those.
    fn check_welcome(&self, commit: &MlsMessage) -> Result<Vec<Identity>, Refusal> {
        let adds = commit.proposals_by_value().into_iter().filter_map(|proposal| {
            if let Proposal::Add(add) = proposal { Some(&**add) } else { None }
        });
        let adds: Vec<_> = adds.collect();
        if adds.len() > MLS_ADDS {
            let message = format!("commit: adds more than {MLS_ADDS} devices");
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        let welcome = self.welcome.as_ref().map(|it| parse("welcome", it, WireFormat::Welcome));
        let welcome = welcome.transpose()?;
        let addressed = welcome.as_ref().map(MlsMessage::welcome_key_package_references);
        let suite = RustCryptoProvider::new().cipher_suite_provider(SUITE);
        let suite = suite.expect("the provider supports the mandatory cipher suite");
        let is_addressed = |add: &&AddProposal| {
            let reference = add.key_package().to_reference(&suite);
            reference.is_ok_and(|it| addressed.iter().flatten().any(|other| **other == it))
        };
        if adds.is_empty() == welcome.is_some() || !adds.iter().all(is_addressed) {
            return Err(bad("welcome: must address the devices that the commit adds"));
        }
        adds.into_iter().map(Identity::added_by).collect()
    }
}

/// Verifies the first commit of a group. Only its creator knows epoch 0, so the signed GroupInfo of
/// epoch 1 is verified instead.
fn create(
    header: &CommitHeader,
    group_info: MlsMessage,
    mut added: Vec<Identity>,
) -> Result<Effect, Refusal> {
    let signer = group_info.as_group_info().map_or(0, |info| info.sender());
    let group = observer().observe_group(group_info, None, None).map_err(invalid("group_info"))?;
    let (context, roster) = (group.group_context(), group.roster());
    let committer = Identity::at(&roster, signer)?;
    added.push(committer.clone());
    let leaves = roster.members_iter().map(|member| Identity::at(&roster, member.index));
    let leaves: Vec<Identity> = leaves.collect::<Result<_, _>>()?;
    if context.epoch != 1
        || context.group_id != header.group_id
        || header.sender != Sender::Member(signer)
        || leaves.len() != added.len()
        || !leaves.iter().all(|leaf| added.contains(leaf))
    {
        return Err(bad("group_info: does not describe the group after the commit"));
    }
    Ok(Effect {
        committer,
        is_external: false,
        added,
        removed: Vec::new(),
        changes_keys: false,
        sealed: Bytes::new(),
    })
}

/// Applies a commit to the previous epoch, and checks that the GroupInfo describes the result.
fn follow(
    header: &CommitHeader,
    previous: &[u8],
    commit: MlsMessage,
    group_info: MlsMessage,
    mut added: Vec<Identity>,
    now_ms: u64,
) -> Result<Effect, Refusal> {
    let restore = || observer().observe_group(MlsMessage::from_bytes(previous)?, None, None);
    let mut group = restore().map_err(invalid("the previous GroupInfo"))?;
    let removed = commit.proposals_by_value().into_iter().filter_map(|proposal| {
        let Proposal::Remove(remove) = proposal else { return None };
        Some(Identity::at(&group.roster(), remove.to_remove()))
    });
    let removed = removed.collect::<Result<_, _>>()?;
    let former = if let Sender::Member(index) = header.sender {
        Some(Identity::at(&group.roster(), index)?)
    } else {
        None
    };

    let processed = group.process_incoming_message_with_time(commit, time(now_ms));
    let ExternalReceivedMessage::Commit(commit) = processed.map_err(invalid("commit"))? else {
        return Err(bad("commit: the message is not a commit"));
    };
    if !matches!(commit.effect, CommitEffect::NewEpoch(_)) {
        return Err(bad("commit: reinitialization is not supported"));
    }
    let committer = Identity::at(&group.roster(), commit.committer)?;
    added.extend(commit.is_external.then(|| committer.clone()));

    group.process_incoming_message(group_info).map_err(invalid("group_info"))?;
    let changes_keys = former.is_some_and(|former| former != committer);
    let is_external = commit.is_external;
    Ok(Effect { committer, is_external, added, removed, changes_keys, sealed: Bytes::new() })
}

fn observer() -> ExternalClient<impl MlsConfig> {
    let builder = ExternalClient::builder().crypto_provider(RustCryptoProvider::new());
    builder.identity_provider(BasicIdentityProvider).build()
}

fn parse(field: &'static str, bytes: &[u8], format: WireFormat) -> Result<MlsMessage, Refusal> {
    let message = MlsMessage::from_bytes(bytes).map_err(invalid(field))?;
    if message.wire_format() != format {
        return Err(bad(format!("{field}: the wire format must be {format:?}")));
    }
    if message.cipher_suite().is_some_and(|suite| suite != SUITE) {
        let message = format!("{field}: only cipher suite 1 is supported");
        return Err(Refusal::new(ErrorCode::Unsupported, message));
    }
    Ok(message)
}

fn time(now_ms: u64) -> MlsTime {
    MlsTime::from(now_ms / 1_000)
}

fn bad(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::BadRequest, message)
}

fn invalid(field: &'static str) -> impl Fn(MlsError) -> Refusal {
    move |error| {
        bad(format!("{field}: {}", wire::client::json::truncate_middle(&error.to_string())))
    }
}
