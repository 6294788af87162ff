//! A digest of the verified contacts that fits into an approval and into the recovery data. A new
//! device therefore recognizes an impostor even if the server withholds the backup.
//!
//! Each contact is a truncated HMAC of their id, followed by that of their verified keys. Tags this
//! short suffice because the server does not have the key, and gets only one guess.

use mls_member::crypto::hmac;
use serde::{Deserialize, Serialize};

use super::{Bucket, Contact};
use crate::bytes::{Bytes, to_json};

const USER_BYTES: usize = 4;
const RECORD_BYTES: usize = 10;
/// The server's limit of 2 KiB has room for this many. Any others are only in the backup.
const RECORDS_MAX: usize = 128;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Verifications {
    pub(crate) key: Bytes,
    pub(crate) records: Bytes,
}

impl Verifications {
    /// The storage key of the digest with which this device was approved.
    pub(crate) const KEY: &str = "verifications";

    fn record(&self, user: &str, keys: &[Bytes]) -> Vec<u8> {
        let tag = |text: String| hmac(&self.key, format!("contact {text}").as_bytes());
        let (user, keys) = (tag(to_json(&user)), tag(to_json(&(user, keys))));
        [&user[..USER_BYTES], &keys[USER_BYTES..RECORD_BYTES]].concat()
    }

    /// Returns the records with the decisions that this device knows.
    pub(crate) fn updated(&self, contacts: &Bucket) -> Bytes {
        let mut records = Vec::new();
        let mut replace = |record: Vec<u8>, is_verified: bool| {
            records.retain(|it: &Vec<u8>| it[..USER_BYTES] != record[..USER_BYTES]);
            if is_verified {
                records.insert(records.partition_point(|it| *it < record), record);
            }
        };
        self.records.chunks_exact(RECORD_BYTES).rev().for_each(|it| replace(it.to_vec(), true));
        for (user, contact) in contacts {
            let is_verified = contact.verified.first().is_some_and(|key| !key.is_empty());
            if is_verified || contact.decisions > 0 {
                replace(self.record(user, &contact.verified), is_verified);
            }
        }
        records.truncate(RECORDS_MAX);
        Bytes(records.concat())
    }

    /// Compares a contact whom this device sees for the first time with their verification.
    pub(super) fn apply(&self, user: &str, contact: &mut Contact) {
        let record = self.record(user, &contact.keys);
        let mut records = self.records.chunks_exact(RECORD_BYTES);
        if let Some(known) = records.find(|it| it[..USER_BYTES] == record[..USER_BYTES]) {
            // An empty key is a placeholder for the verified one, and matches no leaf.
            contact.verified =
                if *known == record { contact.keys.clone() } else { vec![Bytes::default()] };
        }
    }
}
