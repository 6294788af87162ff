//! Checks that a member cannot lock others out with a correctly signed GroupInfo or key package.
//!
//! The edge has no secrets of the group, so it cannot detect a well-formed `external_pub` that
//! belongs to other secrets. Members recover from that with a reset.

use data_encoding::HEXLOWER;
use mls_rs::error::MlsError;
use mls_rs::extension::built_in::{ExternalPubExt, RatchetTreeExt, RequiredCapabilitiesExt};
use mls_rs::group::{LeafNode, Node};
use mls_rs::identity::basic::{BasicCredential, BasicIdentityProvider};
use mls_rs::identity::{CredentialType, SigningIdentity};
use mls_rs::mls_rs_codec::{MlsDecode as _, MlsSize as _};
use mls_rs::{Client, ExtensionList, MlsMessage};
use mls_rs_crypto_rustcrypto::RustCryptoProvider;
use wire::ErrorCode;
use wire::command::Refusal;
use wire::limits::{KEY_PACKAGE_BYTES, MLS_BODY_BYTES};

use super::{SUITE, bad, invalid};

/// Maximum size of the trial's commit and GroupInfo. It allows for base64, and for a real leaf in
/// both of them.
const JOIN_BYTES_MAX: usize = MLS_BODY_BYTES / 4 * 3 - 2 * KEY_PACKAGE_BYTES;
/// The versions, the wire format and the cipher suite, which precede a key package's init key.
const KEY_PACKAGE_HEADER_BYTES: usize = 8;
/// The X25519 points of [small order](https://cr.yp.to/ecdh.html#validate). HPKE must reject them
/// (RFC 9180, section 7.1.4).
const SMALL_ORDER: [&str; 7] = [
    "0000000000000000000000000000000000000000000000000000000000000000",
    "0100000000000000000000000000000000000000000000000000000000000000",
    "e0eb7a7c3b41b8ae1656e3faf19fc46ada098deb9c32b1fd866205165f49b800",
    "5f9c95bca3508c24b1d0b1559c83ef5b04445cc4581c8e86d8224eddd09f1157",
    "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    "edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
];

/// Checks that a client with only the mandatory capabilities can join by an external commit.
pub(super) fn check_group_info(message: MlsMessage) -> Result<(), Refusal> {
    let extensions = message.as_group_info().map(|info| info.extensions());
    let tree = extensions.and_then(|it| it.get_as::<RatchetTreeExt>().ok()?);
    let tree = tree.ok_or_else(|| bad("group_info: must contain the ratchet tree"))?;
    let external = extensions.and_then(|it| it.get_as::<ExternalPubExt>().ok()?);
    let external = external.ok_or_else(|| bad("group_info: must contain external_pub"))?;
    // The trial encrypts to only some of the nodes, and later commits to others.
    let keys = tree.tree_data.nodes().iter().flatten().map(|node| node.public_key());
    if !keys.chain([&external.external_pub]).all(|key| is_usable(key)) {
        return Err(bad("group_info: contains an invalid X25519 key"));
    }
    // Otherwise one member could use up the room that the others need for their commits.
    let context_bytes = message.as_group_info().map(|info| info.group_context().mls_encoded_len());
    let leaves = tree.tree_data.nodes().iter().flatten().filter(|it| matches!(it, Node::Leaf(_)));
    if leaves.map(Node::mls_encoded_len).chain(context_bytes).any(|bytes| bytes > KEY_PACKAGE_BYTES)
    {
        let message =
            format!("group_info: a leaf or the context exceeds {KEY_PACKAGE_BYTES} bytes");
        return Err(Refusal::new(ErrorCode::TooLarge, message));
    }
    // mls-rs does not check a joiner's own leaf against the context, but the members do.
    if !message.as_group_info().is_some_and(|it| admits_any_client(&it.group_context().extensions))
    {
        return Err(bad("group_info: cannot be joined without optional capabilities"));
    }
    if try_join(message).map_err(invalid("group_info: cannot be joined"))? > JOIN_BYTES_MAX {
        return Err(Refusal::new(ErrorCode::TooLarge, "group_info: is too large to be joined"));
    }
    Ok(())
}

fn admits_any_client(context: &ExtensionList) -> bool {
    let Ok(required) = context.get_as::<RequiredCapabilitiesExt>() else { return false };
    let required = required.unwrap_or_default();
    context.iter().all(|it| it.extension_type.is_default())
        && required.extensions.is_empty()
        && required.proposals.is_empty()
        && required.credentials.iter().all(|it| *it == CredentialType::BASIC)
}

/// Joins with a throwaway identity, and returns the size of the messages that it would submit.
fn try_join(group_info: MlsMessage) -> Result<usize, MlsError> {
    // No member has this credential, because it lacks a zero byte.
    let probe = mls_member::Identity::generate(b"probe".to_vec());
    let credential = BasicCredential::new(probe.credential).into_credential();
    let identity = SigningIdentity::new(credential, probe.public_key.into());
    let client = Client::builder()
        .crypto_provider(RustCryptoProvider::new())
        .identity_provider(BasicIdentityProvider)
        .signing_identity(identity, probe.secret_key.into(), SUITE)
        .build();
    let (group, commit) = client.commit_external(group_info)?;
    let next = group.group_info_message_allowing_ext_commit(true)?;
    Ok(commit.mls_encoded_len() + next.mls_encoded_len())
}

/// Rejects an encoded key package that would make the commit that adds it fail.
pub(super) fn check_key_package(message: &[u8]) -> Result<(), Refusal> {
    // mls-rs does not expose the leaf of a key package.
    let mut rest = message.get(KEY_PACKAGE_HEADER_BYTES..).unwrap_or_default();
    let (Ok(init_key), Ok(leaf)) =
        (Vec::<u8>::mls_decode(&mut rest), LeafNode::mls_decode(&mut rest))
    else {
        return Err(bad("key package: is malformed"));
    };
    if !is_usable(&init_key) || !is_usable(&leaf.public_key) {
        return Err(bad("key package: contains an invalid X25519 key"));
    }
    if !leaf.capabilities.credentials.contains(&CredentialType::BASIC) {
        return Err(bad("key package: must support basic credentials"));
    }
    Ok(())
}

fn is_usable(key: &[u8]) -> bool {
    <[u8; 32]>::try_from(key).is_ok_and(|mut key| {
        // X25519 ignores the highest bit.
        key[31] &= 0x7f;
        !SMALL_ORDER.contains(&HEXLOWER.encode(&key).as_str())
    })
}
