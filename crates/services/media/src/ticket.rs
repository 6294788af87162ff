//! Tickets, the signed part of a `/v1/blobs` URL. A ticket permits one action on one file until it
//! expires.

use data_encoding::BASE64URL_NOPAD;
use ring::{digest, hmac};
use wire::UserId;

use crate::id::MediaId;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Action {
    /// Uploads the part with this number.
    Write(u64),
    Read(Variant),
}

/// The objects that exist for a ready file.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Variant {
    Full,
    Thumbnail,
}

impl Variant {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Thumbnail => "thumbnail",
        }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        [Self::Full, Self::Thumbnail].into_iter().find(|variant| variant.name() == name)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Ticket {
    pub(crate) id: MediaId,
    pub(crate) action: Action,
    pub(crate) expires_at_ms: u64,
    /// See [`holder`].
    pub(crate) holder: u32,
}

/// Returns a hash that identifies the user who requested a ticket, so that their transfers can be
/// counted.
pub(crate) fn holder(user: &UserId) -> u32 {
    let hash = digest::digest(&digest::SHA256, user.as_str().as_bytes());
    u32::from_be_bytes(*hash.as_ref().first_chunk().expect("a SHA-256 hash has 32 bytes"))
}

impl Ticket {
    /// Returns the signed ticket as `ID-ACTION-EXPIRY-HOLDER-SIGNATURE`.
    pub(crate) fn sign(&self, key: &str) -> String {
        let claims = self.claims();
        let signature = hmac::sign(&hmac_key(key), claims.as_bytes());
        format!("{claims}-{}", BASE64URL_NOPAD.encode(signature.as_ref()))
    }

    /// Parses a ticket into its claims and signature, without verifying the signature.
    pub(crate) fn parse(text: &str) -> Option<(Self, Vec<u8>)> {
        let mut fields = text.splitn(5, '-');
        let id = MediaId::parse(fields.next()?)?;
        let action = fields.next()?;
        let action = match Variant::parse(action) {
            Some(variant) => Action::Read(variant),
            None => Action::Write(action.parse().ok()?),
        };
        let expires_at_ms = fields.next()?.parse().ok()?;
        let holder = fields.next()?.parse().ok()?;
        let signature = BASE64URL_NOPAD.decode(fields.next()?.as_bytes()).ok()?;
        Some((Self { id, action, expires_at_ms, holder }, signature))
    }

    pub(crate) fn is_valid(&self, signature: &[u8], key: &str, now_ms: u64) -> bool {
        now_ms < self.expires_at_ms
            && hmac::verify(&hmac_key(key), self.claims().as_bytes(), signature).is_ok()
    }

    fn claims(&self) -> String {
        let action = match self.action {
            Action::Write(part) => part.to_string(),
            Action::Read(variant) => variant.name().into(),
        };
        format!("{}-{action}-{}-{}", self.id, self.expires_at_ms, self.holder)
    }
}

fn hmac_key(key: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_binds_file_action_time_and_key() {
        let id = MediaId::new(wire::RegionId(1), 0, 0);
        let text =
            Ticket { id, action: Action::Write(7), expires_at_ms: 500, holder: 3 }.sign("key");
        let passes = |text: &str, key, now_ms| {
            let (ticket, signature) = Ticket::parse(text).unwrap();
            ticket.is_valid(&signature, key, now_ms)
        };
        assert!(passes(&text, "key", 499));
        assert!(!passes(&text, "key", 500) && !passes(&text, "other", 0));
        for (from, to) in
            [("-7-", "-8-"), ("-7-", "-full-"), ("-500-", "-501-"), ("0-7", "1-7"), ("-3-", "-4-")]
        {
            assert!(!passes(&text.replacen(from, to, 1), "key", 0), "{to}");
        }
    }
}
