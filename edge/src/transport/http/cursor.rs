//! The opaque text form of a [`Cursor`].
//!
//! A digest binds it to its user and detects corruption. It is neither secret nor authenticated: a
//! client that modifies its cursor only changes which of its own events it receives.

use conversation::dates;
use conversation::delivery::cursor::Cursor;
use data_encoding::BASE64URL_NOPAD;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use wire::codec;
use wire::command::Actor;

use super::signals::SignalCursor;
use crate::problem::Refused;
use crate::transport::reader::{CURSOR_LIFETIME_MS, Position, expired};

const DIGEST_BYTES: usize = 8;

pub(super) type Digest = [u8; DIGEST_BYTES];

/// The state that a request passes on to the next one besides its position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PollState {
    pub(super) signals: SignalCursor,
    /// The ID of the parked session that collects signals in between.
    pub(super) parked: Option<u64>,
    /// The digest of the watched users' states, as the client has received them.
    pub(super) presence: Option<Digest>,
    /// When the first of these polls named its device, so that any edge detects a removal since.
    pub(super) device_ms: Option<u64>,
}

pub(super) fn encode(
    actor: &Actor,
    (cursor, era): &Position,
    poll: PollState,
    now_ms: u64,
) -> String {
    let mut fields = Vec::new();
    codec::write(&(now_ms, cursor, poll, era), &mut fields);
    let mut bytes = digest(actor, &fields).to_vec();
    bytes.extend_from_slice(&fields);
    BASE64URL_NOPAD.encode(&bytes)
}

/// # Errors
/// `cursor_expired`, or `bad_request` if the text is not a cursor of this user.
pub(super) fn decode(
    actor: &Actor,
    text: &str,
    now_ms: u64,
) -> Result<(Position, PollState), Refused> {
    let invalid = || Refused::bad_request("the cursor is invalid or belongs to another user");
    let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).map_err(|_| invalid())?;
    let (claimed, fields) = bytes.split_at_checked(DIGEST_BYTES).ok_or_else(invalid)?;
    if claimed != digest(actor, fields) {
        return Err(invalid());
    }
    let mut fields = codec::Reader::new(fields);
    let (issued_ms, cursor, poll): (u64, Cursor, PollState) =
        fields.fields().map_err(|_| invalid())?;
    let era = fields.optional().map_err(|_| invalid())?;
    if now_ms.saturating_sub(issued_ms) >= CURSOR_LIFETIME_MS {
        return Err(expired("the cursor is older than a day"));
    }
    if dates::is_future(issued_ms.max(cursor.since_ms()), now_ms) {
        return Err(expired("the server's clock has been set back since the cursor was issued"));
    }
    Ok(((cursor, era), poll))
}

pub(super) fn digest(actor: &Actor, fields: &[u8]) -> Digest {
    let mut context = Context::new(&SHA256);
    for part in [actor.tenant.as_str().as_bytes(), &[0], actor.user.as_str().as_bytes(), &[0]] {
        context.update(part);
    }
    context.update(fields);
    let digest = context.finish();
    let (first, _) = digest.as_ref().split_at(DIGEST_BYTES);
    first.try_into().expect("the slice has the length of a digest")
}

#[cfg(test)]
mod tests {
    use conversation::delivery::cursor::Tracker;
    use wire::{Era, ErrorCode, TenantId, UserId};

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn actor(user: &str) -> Actor {
        let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new(user).unwrap());
        Actor { tenant, user, device: None }
    }

    #[test]
    fn a_cursor_is_valid_for_one_day_and_one_user() {
        let (ann, bob) = (actor("ann"), actor("bob"));
        let cursor = (Tracker::begin(NOW_MS, std::iter::empty(), None).cursor(), Era(2));
        let poll = PollState { parked: Some(7), ..PollState::default() };
        let text = encode(&ann, &cursor, poll.clone(), NOW_MS);
        let day = CURSOR_LIFETIME_MS;
        assert_eq!(decode(&ann, &text, NOW_MS + day - 1).unwrap(), (cursor, poll));
        let code =
            |read: Result<(Position, PollState), Refused>| read.err().map(|refused| refused.code);
        assert_eq!(code(decode(&ann, &text, NOW_MS + day)), Some(ErrorCode::CursorExpired));
        assert_eq!(code(decode(&bob, &text, NOW_MS)), Some(ErrorCode::BadRequest));
        for wrong in ["", "x", "not base64!", &text[1..], &text[..text.len() - 2]] {
            assert_eq!(code(decode(&ann, wrong, NOW_MS)), Some(ErrorCode::BadRequest), "{wrong}");
        }
    }
}
