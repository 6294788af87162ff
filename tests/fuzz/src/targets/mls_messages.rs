//! The MLS messages that the server parses: key packages, commit bundles and application messages.

use edge::fuzzing::{Problem, commit, key_package};
use mls_member::{Commit, Error, Group, Identity, IdentityKey, KeyPackage};
use wire::ErrorCode;
use wire::mls::ApplicationHeader;

use crate::{ERROR_BYTES_MAX, join_parts, parts};

const NOW_MS: u64 = 1_800_000_000_000;

fuzz!(seeds().expect("the seeds are valid MLS operations"), |input| {
    if let Some(header) = ApplicationHeader::parse(input) {
        assert_eq!(header.position().is_some(), header.authenticated_data.len() >= 48);
        assert!(header.predecessor().is_none() || header.position().is_some());
    }
    if is_accepted(key_package(input, NOW_MS)) {
        assert!(KeyPackage::leaf(input).is_some());
    }
    let mut parts = parts(input);
    let [previous, message, welcome, info] = [(); 4].map(|()| parts.next().unwrap_or_default());
    if is_accepted(commit(previous, message, welcome, info, NOW_MS)) {
        let joiner = Identity::generate(b"joiner\0phone".to_vec());
        let join = Group::join_externally(&joiner, info).expect("an accepted group can be joined");
        assert_eq!(commit(info, &join.message, &[], &join.group_info, NOW_MS), Ok(()));
    }
});

fn is_accepted(result: Result<(), Problem>) -> bool {
    let Err((code, detail)) = result else { return true };
    assert!([ErrorCode::BadRequest, ErrorCode::TooLarge, ErrorCode::Unsupported].contains(&code));
    assert!(detail.len() <= ERROR_BYTES_MAX, "{detail}");
    false
}

fn seeds() -> Result<Vec<Vec<u8>>, Error> {
    let [ann, mut bob, cat] =
        ["ann", "bob", "cat"].map(|user| Identity::generate(format!("{user}\0phone").into()));
    bob.certificate = IdentityKey::generate().certify(&bob.credential, &bob.public_key)?;
    let package = bob.key_package(NOW_MS)?.message;
    let mut first =
        Group::create(&ann, b"group".to_vec(), NOW_MS)?.commit(&[&package], &[], NOW_MS)?;
    let removal = first.next.commit(&[], &[1], NOW_MS)?;
    let external = Group::join_externally(&cat, &first.group_info)?;
    Ok(vec![
        package,
        first.next.encrypt(b"text", vec![0; 48])?,
        bundle(&[], &first),
        bundle(&first.group_info, &removal),
        bundle(&first.group_info, &external),
    ])
}

fn bundle(previous: &[u8], Commit { message, welcome, group_info, .. }: &Commit) -> Vec<u8> {
    let welcome = welcome.as_deref().unwrap_or_default();
    assert_eq!(commit(previous, message, welcome, group_info, NOW_MS), Ok(()));
    join_parts([previous, message, welcome, group_info])
}
