//! Device lists and safety numbers. Two users who see the same number have the same signature keys
//! for all of each other's devices, so the server has not added one of its own.

use std::collections::BTreeMap;

use mls_member::Leaf;
use ring::digest::{Context, SHA256};
use wire::ConversationId;

use super::keys::split_credential;
use super::{Device, DeviceError};

/// A user who has devices in a conversation's MLS group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Participant {
    /// The user id.
    pub user: String,
    /// The ids of the devices that can read new messages.
    pub devices: Vec<String>,
    /// Twelve groups of five digits, which both users compare over another channel.
    pub safety_number: String,
    /// Whether [`Device::verify`] was called for exactly these devices.
    pub is_verified: bool,
    /// Whether the devices have changed since this device first saw or last verified them.
    pub has_changed: bool,
}

impl Device {
    /// Catches up with a conversation and lists its participants, including this device's user.
    /// The list is empty while this device is not in the group.
    ///
    /// # Errors
    /// See [`DeviceError`].
    pub async fn participants(&self, id: ConversationId) -> Result<Vec<Participant>, DeviceError> {
        let mut locked = self.lock(id).await?;
        Box::pin(locked.pull(0)).await?;
        let leaves = locked.group.as_ref().map(|group| group.leaves()).unwrap_or_default();
        let (halves, verified) = (halves(&leaves), self.0.keys.device_file()?.verified);
        let own = halves.get(self.0.keys.user().as_str()).map_or("", String::as_str);
        let participant = |(user, leaves): (&str, Vec<&Leaf>)| {
            let is_verified = verified.get(user) == Some(&halves[user]);
            Participant {
                user: user.to_owned(),
                devices: leaves
                    .iter()
                    .map(|it| split_credential(&it.credential).1.into())
                    .collect(),
                safety_number: pair(own, &halves[user]),
                is_verified,
                has_changed: !is_verified
                    && (verified.contains_key(user) || locked.state.changed.contains(user)),
            }
        };
        Ok(by_user(&leaves).into_iter().map(participant).collect())
    }

    /// Records that `user` has confirmed `safety_number`. Whitespace in it is ignored.
    ///
    /// # Errors
    /// Fails with [`DeviceError::Invalid`] if that is not the current number.
    pub async fn verify(
        &self,
        conversation: ConversationId,
        user: &str,
        safety_number: &str,
    ) -> Result<(), DeviceError> {
        let mut locked = self.lock(conversation).await?;
        Box::pin(locked.pull(0)).await?;
        let halves = halves(&locked.group.as_ref().map(|it| it.leaves()).unwrap_or_default());
        let digits = |number: &str| number.split_whitespace().collect::<String>();
        let both = halves.get(self.0.keys.user().as_str()).zip(halves.get(user));
        let (_, half) = both
            .filter(|(own, half)| digits(&pair(own, half)) == digits(safety_number))
            .ok_or(DeviceError::Invalid("the safety number does not match"))?;
        self.0.keys.update(|file| _ = file.verified.insert(user.to_owned(), half.clone())).await?;
        locked.state.changed.remove(user);
        locked.save().await
    }
}

/// Returns each user's half of a safety number.
pub(super) fn halves(leaves: &[Leaf]) -> BTreeMap<String, String> {
    by_user(leaves).into_iter().map(|(user, leaves)| (user.to_owned(), half(&leaves))).collect()
}

/// Groups the leaves by user, and sorts each user's by credential.
fn by_user(leaves: &[Leaf]) -> BTreeMap<&str, Vec<&Leaf>> {
    let mut users = BTreeMap::<_, Vec<_>>::new();
    for leaf in leaves {
        users.entry(split_credential(&leaf.credential).0).or_default().push(leaf);
    }
    users.values_mut().for_each(|leaves| leaves.sort_by_key(|leaf| &leaf.credential));
    users
}

fn half(leaves: &[&Leaf]) -> String {
    let mut hash = Context::new(&SHA256);
    hash.update(b"hearth safety number v1");
    for field in leaves.iter().flat_map(|leaf| [&leaf.credential, &leaf.signature_key]) {
        hash.update(&u16::try_from(field.len()).unwrap_or(u16::MAX).to_be_bytes());
        hash.update(field);
    }
    let group = |bytes: &[u8]| {
        let number = bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        format!("{:05}", number % 100_000)
    };
    hash.finish().as_ref().chunks_exact(5).map(group).collect::<Vec<_>>().join(" ")
}

fn pair(one: &str, other: &str) -> String {
    format!("{} {}", one.min(other), one.max(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected number was computed independently, from the protocol reference.
    #[test]
    fn a_safety_number_does_not_depend_on_the_order_of_leaves_or_users() {
        let leaf = |credential: &str, key| Leaf {
            index: 0,
            credential: credential.into(),
            signature_key: vec![key; 32],
        };
        let halves = halves(&[leaf("ann\0b", 2), leaf("bob\0a", 3), leaf("ann\0a", 1)]);
        let expected = "00473 59244 20766 28539 38383 83682 82712 12094 91896 64949 28421 59101";
        assert_eq!(pair(&halves["ann"], &halves["bob"]), expected);
        assert_eq!(pair(&halves["bob"], &halves["ann"]), expected);
    }
}
