//! Compares every encoding with its file in `tests/golden`. See "Format changes" in
//! CONTRIBUTING.md before you change a line there.

use std::fmt::Debug;
use std::path::Path;

use data_encoding::HEXLOWER;

use super::growth::assert_numbered_compat;
use super::samples;
use crate::codec::Numbered;

pub(super) fn check<N: AsRef<str>>(family: &str, cases: impl IntoIterator<Item = (N, Vec<u8>)>) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/{family}.hex"));
    let golden = std::fs::read_to_string(path).unwrap_or_default();
    let mut lines = golden.lines();
    for (name, bytes) in cases {
        let actual = format!("{} {}", name.as_ref(), HEXLOWER.encode(&bytes));
        assert_eq!(Some(&*actual), lines.next(), "an encoding differs from {family}.hex");
    }
    assert_eq!(lines.next(), None, "a sample of {family}.hex was removed");
}

/// Checks the kind, flags and fields of each sample, and that newer versions can extend it.
pub(super) fn check_numbered<T: Numbered + PartialEq + Debug>(family: &str, cases: Vec<(&str, T)>) {
    let encodings = cases.iter().map(|(name, sample)| {
        let mut fields = Vec::new();
        let head = sample.pack(&mut fields);
        (*name, postcard::to_stdvec(&(head.kind, head.flags, fields)).unwrap())
    });
    check(family, encodings);
    assert_numbered_compat(cases.into_iter().map(|(_, sample)| sample));
}

#[test]
fn change_encoding_is_stable() {
    check("change", samples::changes().into_iter().map(|(name, sample)| (name, sample.to_bytes())));
}

#[test]
fn to_owner_encoding_is_stable() {
    let cases = samples::to_owner();
    check("to_owner", cases.into_iter().map(|(name, sample)| (name, sample.to_bytes().to_vec())));
}

#[test]
fn from_owner_encoding_is_stable() {
    let cases = samples::from_owner();
    check("from_owner", cases.into_iter().map(|(name, sample)| (name, sample.to_bytes().to_vec())));
}

#[test]
fn control_frame_encoding_is_stable() {
    let requests = samples::node_requests();
    let requests = requests.into_iter().map(|(name, sample)| (name, sample.to_bytes().to_vec()));
    check("node_request", requests);
    let replies = samples::node_replies();
    check(
        "node_reply",
        replies.into_iter().map(|(name, sample)| (name, sample.to_bytes().to_vec())),
    );
}

#[test]
fn attachment_encoding_is_stable() {
    let bytes = postcard::to_stdvec(&samples::full_draft().attachments).unwrap();
    check("attachments", [("image", bytes)]);
}
