//! The parts of MLS (RFC 9420) that can be read without cryptography: Hearth's credential format
//! and the unencrypted header of an application message.

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use crate::change::StreamPosition;
use crate::ids::{ClientMsgId, ConversationId, DeviceId, Epoch, UserId};

/// The entry of a user stream's table that holds the [`UserIdentity`](crate::command::UserIdentity).
/// The compliance service reads it from the log, so that a restore repeats a replacement.
pub const IDENTITY_ENTRY: &str = "mls/identity";

/// `mls10`, followed by the wire format `mls_private_message` (RFC 9420, section 6).
const PRIVATE_MESSAGE_PREFIX: [u8; 4] = [0, 1, 0, 2];
const CONTENT_TYPE_APPLICATION: u8 = 1;
const FRANKING_TAG_BYTES: usize = 32;
const POSITION_BYTES: usize = 16;

/// Names a device of a stream's user without its id.
#[must_use]
pub fn device_hash(stream: ConversationId, device: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::new().chain_update(stream.to_string()).chain_update(device).finalize())
}

/// Returns the identity in a device's basic credential: the user id, a zero byte and the device id.
#[must_use]
pub fn credential(user: &UserId, device: &DeviceId) -> Vec<u8> {
    [user.as_str().as_bytes(), &[0], device.as_str().as_bytes()].concat()
}

/// Parses the output of [`credential`].
#[must_use]
pub fn parse_credential(identity: &[u8]) -> Option<(UserId, DeviceId)> {
    let (user, device) = std::str::from_utf8(identity).ok()?.split_once('\0')?;
    Some((UserId::new(user).ok()?, DeviceId::new(device).ok()?))
}

/// The unencrypted fields of a `PrivateMessage` with application data (RFC 9420, section 6.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplicationHeader<'a> {
    /// The id of the MLS group.
    pub group_id: &'a [u8],
    /// The MLS epoch whose keys encrypt the message.
    pub epoch: u64,
    /// The franking tag, optionally followed by the sender's position and a predecessor.
    pub authenticated_data: &'a [u8],
}

impl<'a> ApplicationHeader<'a> {
    /// Returns `None` unless `message` is exactly one `MLSMessage` with encrypted application data.
    #[must_use]
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let (group_id, rest) = split_vector(message.strip_prefix(&PRIVATE_MESSAGE_PREFIX)?)?;
        let (epoch, rest) = rest.split_first_chunk()?;
        let (authenticated_data, rest) =
            split_vector(rest.strip_prefix(&[CONTENT_TYPE_APPLICATION])?)?;
        let (_sender_data, rest) = split_vector(rest)?;
        let (ciphertext, rest) = split_vector(rest)?;
        let header = Self { group_id, epoch: u64::from_be_bytes(*epoch), authenticated_data };
        (rest.is_empty() && !ciphertext.is_empty()).then_some(header)
    }

    /// Returns the franking tag, or nothing if the authenticated data is too short.
    #[must_use]
    pub fn franking_tag(&self) -> &'a [u8] {
        self.authenticated_data.get(..FRANKING_TAG_BYTES).unwrap_or_default()
    }

    /// Returns the last change that the sender had applied and the highest epoch that it had seen,
    /// if the authenticated data states them.
    #[must_use]
    pub fn position(&self) -> Option<StreamPosition> {
        let (ver, epoch) =
            self.authenticated_data.get(FRANKING_TAG_BYTES..)?.split_first_chunk()?;
        let epoch = Epoch(u64::from_be_bytes(*epoch.first_chunk()?));
        Some(StreamPosition { epoch, ver: u64::from_be_bytes(*ver) })
    }

    /// Returns the sender's request that was still in flight, and that must be ordered first.
    #[must_use]
    pub fn predecessor(&self) -> Option<ClientMsgId> {
        let id = self.authenticated_data.get(FRANKING_TAG_BYTES + POSITION_BYTES..)?;
        ClientMsgId::new(std::str::from_utf8(id).ok()?).ok()
    }
}

/// Splits off a vector with a variable-size length header (RFC 9420, section 2.1.2).
fn split_vector(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (first, rest) = bytes.split_first()?;
    let further = *[0, 1, 3].get(usize::from(first >> 6))?;
    let (low, rest) = rest.split_at_checked(further)?;
    let len = low.iter().fold(usize::from(first & 0x3f), |len, byte| len << 8 | usize::from(*byte));
    rest.split_at_checked(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_application_message_has_a_header() {
        let head = [0, 1, 0, 2, 1, b'g', 0, 0, 0, 0, 0, 0, 0, 7, 1, 2, 8, 9, 0, 0x41, 0];
        let message = [&head[..], &[5; 256]].concat();
        let header = ApplicationHeader { group_id: b"g", epoch: 7, authenticated_data: &[8, 9] };
        assert_eq!(ApplicationHeader::parse(&message), Some(header));
        assert!((0..message.len()).all(|len| ApplicationHeader::parse(&message[..len]).is_none()));
        assert_eq!(ApplicationHeader::parse(&[&message[..], &[0]].concat()), None);
        let mut commit = message;
        commit[14] = 3;
        assert_eq!(ApplicationHeader::parse(&commit), None);
    }
}
