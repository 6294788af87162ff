//! Trust on first use: pins each user's identity key for all conversations, and computes the
//! [safety numbers](https://signal.org/blog/safety-number-updates/) with which users verify it.
//!
//! The server's directory can replace a pinned key, but never without a warning. A client that
//! publishes no identity key is identified by the signature keys of its devices instead, so each
//! further device is a change of identity.

mod verifications;

use std::collections::{BTreeMap, BTreeSet};

use mls_member::Leaf;
use mls_member::crypto::sha256;
use serde::{Deserialize, Serialize};

pub(crate) use self::verifications::Verifications;
use crate::api::PAGE_MAX;
use crate::bytes::{Bytes, digest, json, to_json};
use crate::context::{Context, parse_response};
use crate::host::{Error, Notice};

/// Contacts are spread over this many stored values.
const BUCKETS: u8 = 16;
/// The number of signature keys that are pinned for a user without an identity key.
const KEYS_MAX: usize = 64;

/// The verification state of a user's identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Trust {
    /// It is the first that this device has seen, or its change has been confirmed.
    Unverified,
    /// The users have compared their safety number.
    Verified,
    /// It has changed. Show a warning until the user confirms or verifies it.
    Changed,
    /// It has changed since it was verified. Sends wait until the user confirms or verifies it.
    NeedsConfirmation,
}

/// A leaf or key package whose certificate has been checked.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Recipient {
    pub(crate) user: String,
    pub(crate) device: String,
    pub(crate) index: u32,
    /// The key that must be pinned for the user: the certifier, or else the leaf's own.
    pub(crate) anchor: Bytes,
    is_certified: bool,
    /// Recognizes the leaf, so that its certificate is verified only once.
    pub(crate) fingerprint: Bytes,
}

impl Recipient {
    pub(crate) fn new(leaf: &Leaf) -> Self {
        let credential = str::from_utf8(&leaf.credential).ok();
        let (user, device) = credential.and_then(|it| it.split_once('\0')).unwrap_or_default();
        let identity_key = leaf.identity_key();
        Self {
            user: user.to_owned(),
            device: device.to_owned(),
            index: leaf.index,
            anchor: Bytes(identity_key.unwrap_or(&leaf.signature_key).to_vec()),
            is_certified: identity_key.is_some(),
            fingerprint: fingerprint(&leaf.credential, &leaf.signature_key, &leaf.certificate),
        }
    }

    /// Like [`Self::new`], but reuses the result from `known`, which is sorted by index.
    pub(crate) fn among(known: &[Self], leaf: &Leaf) -> Self {
        let fingerprint = fingerprint(&leaf.credential, &leaf.signature_key, &leaf.certificate);
        match known.binary_search_by_key(&leaf.index, |it| it.index) {
            Ok(at) if known[at].fingerprint == fingerprint => known[at].clone(),
            Ok(_) | Err(_) => Self::new(leaf),
        }
    }
}

pub(crate) fn fingerprint(credential: &[u8], signature_key: &[u8], certificate: &[u8]) -> Bytes {
    digest(&[credential, signature_key, certificate].map(sha256).concat())
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Contact {
    /// The identity key, or the sorted signature keys of a user who has none.
    pub(crate) keys: Vec<Bytes>,
    is_certified: bool,
    /// The keys that were last verified. Empty if none were.
    pub(crate) verified: Vec<Bytes>,
    pub(crate) has_changed: bool,
    /// The keys that the user has accepted in place of verified ones, in that order.
    pub(crate) confirmed: Vec<Bytes>,
    /// Counts the user's verifications and confirmations, so that their devices agree on the last.
    #[serde(default)]
    pub(crate) decisions: u64,
}

/// Hides a message of a verified contact until the user accepts the key under which it was sent.
/// A warning would not do, because the server could end it by listing the verified key again.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Quarantine {
    anchor: Bytes,
    /// The number of earlier confirmations, which do not count.
    confirmations: usize,
}

impl Contact {
    pub(crate) fn own(identity_key: Option<&Bytes>) -> Self {
        let keys = Vec::from_iter(identity_key.cloned());
        Self { verified: keys.clone(), keys, is_certified: true, ..Self::default() }
    }

    pub(crate) fn trust(&self) -> Trust {
        match (self.verified.is_empty(), self.has_changed) {
            (false, _) if self.verified == self.keys => Trust::Verified,
            (false, _) => Trust::NeedsConfirmation,
            (true, true) => Trust::Changed,
            (true, false) => Trust::Unverified,
        }
    }

    pub(crate) fn has_approved(&self, leaf: &Recipient) -> bool {
        self.keys.contains(&leaf.anchor)
    }

    pub(crate) fn quarantine(&self, leaf: &Recipient) -> Option<Quarantine> {
        let is_unexpected = !self.verified.is_empty() && !self.verified.contains(&leaf.anchor);
        is_unexpected.then(|| Quarantine {
            anchor: leaf.anchor.clone(),
            confirmations: self.confirmed.len(),
        })
    }

    pub(crate) fn pin_if_new(&mut self, leaf: &Recipient) {
        if self.keys.is_empty() {
            self.keys.push(leaf.anchor.clone());
            self.is_certified = leaf.is_certified;
        }
    }

    /// Takes over what another device of this user knows.
    pub(crate) fn merge(&mut self, other: &Self) {
        if self.keys.is_empty() {
            self.clone_from(other);
            return;
        }
        let (own, theirs) = (self.decision(), other.decision());
        if own < theirs {
            if self.trust() == Trust::NeedsConfirmation && !other.has_warning() {
                self.confirmed.extend_from_slice(&other.keys);
            }
            self.decisions = other.decisions;
            self.verified.clone_from(&other.verified);
            self.has_changed = other.has_changed || self.keys != other.keys;
        } else if own == theirs && self.verified.is_empty() {
            self.has_changed |= self.keys != other.keys;
        }
    }

    /// A verification takes precedence over a concurrent decision.
    fn decision(&self) -> (u64, &[Bytes]) {
        (self.decisions, &self.verified)
    }

    /// Follows the directory. `leaves` are those that name this user.
    fn follow<'a>(&mut self, listed: &Listing, leaves: impl Iterator<Item = &'a Recipient>) {
        let before = self.keys.clone();
        if let Some(key) = &listed.identity_key {
            self.keys = vec![key.clone()];
            self.is_certified = true;
        } else {
            for leaf in leaves.filter(|leaf| !leaf.is_certified) {
                if std::mem::take(&mut self.is_certified) || self.keys.len() > KEYS_MAX {
                    self.keys.clear();
                }
                if let Err(at) = self.keys.binary_search(&leaf.anchor) {
                    self.keys.insert(at, leaf.anchor.clone());
                }
            }
        }
        self.has_changed |= !before.is_empty() && before != self.keys;
    }

    fn has_warning(&self) -> bool {
        matches!(self.trust(), Trust::Changed | Trust::NeedsConfirmation)
    }
}

/// A user's entry in the server's directory.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Listing {
    user_id: String,
    identity_key: Option<Bytes>,
    pub(crate) former_keys: Vec<Bytes>,
    pub(crate) deleted_devices: Vec<String>,
}

pub(crate) type Bucket = BTreeMap<String, Contact>;

/// Returns a digest that is equal on devices that have merged each other's contacts.
pub(crate) fn digest_of(contacts: &Bucket) -> Bytes {
    let decisions = contacts.iter().map(|(user, contact)| (user, contact.decision()));
    digest(to_json(&Vec::from_iter(decisions)).as_bytes())
}

/// The stored contacts and the directory, cached for one operation.
pub(crate) struct Contacts<'a> {
    context: &'a Context,
    buckets: BTreeMap<u8, Bucket>,
    pub(crate) listings: BTreeMap<String, Listing>,
}

impl<'a> Contacts<'a> {
    pub(crate) fn new(context: &'a Context) -> Self {
        Self { context, buckets: BTreeMap::new(), listings: BTreeMap::new() }
    }

    async fn bucket(&mut self, number: u8) -> Result<&mut Bucket, Error> {
        if !self.buckets.contains_key(&number) {
            self.buckets.insert(number, self.context.load(&key_of(number)).await?);
        }
        Ok(self.buckets.entry(number).or_default())
    }

    pub(crate) async fn get(&mut self, user: &str) -> Result<Contact, Error> {
        Ok(self.bucket(bucket_of(user)).await?.get(user).cloned().unwrap_or_default())
    }

    /// Returns whether a message of `user` is still hidden.
    pub(crate) async fn hides(
        &mut self,
        user: &str,
        quarantine: Option<&Quarantine>,
    ) -> Result<bool, Error> {
        let Some(Quarantine { anchor, confirmations }) = quarantine else { return Ok(false) };
        Ok(!self.get(user).await?.confirmed.iter().skip(*confirmations).any(|key| key == anchor))
    }

    pub(crate) async fn all(mut self) -> Result<Bucket, Error> {
        let mut all = Bucket::new();
        for number in 0..BUCKETS {
            all.extend(std::mem::take(self.bucket(number).await?));
        }
        Ok(all)
    }

    /// Changes contacts, and announces each new warning. This device's own user is skipped.
    /// Returns whether any has changed.
    pub(crate) async fn update(
        &mut self,
        users: &[&str],
        change: &(dyn Fn(&str, &mut Contact) + Sync),
    ) -> Result<bool, Error> {
        let context = self.context;
        let _guard = context.host.lock("contacts".to_owned()).await?;
        self.buckets.clear();
        let (mut changed, mut warnings) = (BTreeSet::new(), Vec::new());
        for &user in users {
            let before = self.get(user).await?;
            let mut contact = before.clone();
            change(user, &mut contact);
            if contact == before || user == context.user() {
                continue;
            }
            if before.keys.is_empty() && contact.decision() == before.decision() {
                context.load::<Verifications>(Verifications::KEY).await?.apply(user, &mut contact);
            }
            if contact.has_warning() && (!before.has_warning() || before.keys != contact.keys) {
                warnings.push(Notice::IdentityChanged { user: user.to_owned() });
            }
            changed.insert(bucket_of(user));
            self.bucket(bucket_of(user)).await?.insert(user.to_owned(), contact);
        }
        let has_changed = !changed.is_empty();
        if has_changed {
            let write = |number| (key_of(number), self.buckets.get(&number).map(to_json));
            let writes = changed.into_iter().map(write).collect();
            context.host.write(writes).await?;
        }
        warnings.into_iter().for_each(|warning| context.host.notify(warning));
        Ok(has_changed)
    }

    /// Looks up the users of these leaves in the directory, and pins the identities listed there.
    pub(crate) async fn refresh(&mut self, leaves: &[Recipient]) -> Result<(), Error> {
        #[derive(Deserialize)]
        struct Response {
            identities: Vec<Listing>,
        }
        let mut users = BTreeSet::new();
        users.extend(leaves.iter().map(|leaf| leaf.user.as_str()));
        for users in Vec::from_iter(users).chunks(PAGE_MAX) {
            let (path, body) = ("/v1/identities/query".to_owned(), json!({"user_ids": users}));
            let response = self.context.send("POST", path, body).await?;
            let Response { identities } = parse_response(&response)?;
            let follow = |user: &str, contact: &mut Contact| {
                if let Some(listed) = identities.iter().find(|it| it.user_id == user) {
                    contact.follow(listed, leaves.iter().filter(|leaf| leaf.user == user));
                }
            };
            self.update(users, &follow).await?;
            self.listings.extend(identities.into_iter().map(|it| (it.user_id.clone(), it)));
        }
        Ok(())
    }
}

fn bucket_of(user: &str) -> u8 {
    sha256(user.as_bytes())[0] % BUCKETS
}

fn key_of(bucket: u8) -> String {
    format!("contacts/{bucket}")
}

/// Returns twelve groups of five digits for two users and their keys, or nothing if one has none.
pub(crate) fn safety_number(users: [(&str, &[Bytes]); 2]) -> String {
    if users.iter().any(|(_, keys)| keys.is_empty()) {
        return String::new();
    }
    let [one, other] = users.map(|(user, keys)| half(user, keys));
    if one < other { format!("{one} {other}") } else { format!("{other} {one}") }
}

fn half(user: &str, keys: &[Bytes]) -> String {
    let mut input = format!("hearth safety number v2{user}\0").into_bytes();
    keys.iter().for_each(|key| input.extend(sha256(key)));
    let group = |bytes: &[u8]| {
        let number = bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        format!("{:05}", number % 100_000)
    };
    sha256(&input).chunks_exact(5).map(group).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected number was computed independently, from the protocol reference.
    #[test]
    fn a_safety_number_does_not_depend_on_the_order_of_the_users() {
        let (ann, bob) = ([Bytes(vec![1; 32])], [Bytes(vec![2; 32])]);
        let expected = "08724 83962 61973 11586 83712 99637 34006 56523 79099 23672 14474 51369";
        assert_eq!(safety_number([("ann", &ann), ("bob", &bob)]), expected);
        assert_eq!(safety_number([("bob", &bob), ("ann", &ann)]), expected);
    }
}
