//! Random ids, digests, and the names that admins give to hooks and bots.

use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use wire::DeviceId;
use wire::command::Refusal;

use crate::bad_request;

/// `BYTES` from a cryptographic generator, in hex.
pub(crate) fn random<const BYTES: usize>() -> String {
    HEXLOWER.encode(&rand::random::<[u8; BYTES]>())
}

/// The first 128 bits of SHA-256, in hex.
pub(crate) fn hash(text: &str) -> String {
    HEXLOWER.encode(&digest(&SHA256, text.as_bytes()).as_ref()[..16])
}

/// A name for people. It follows the rules of the field in which a message carries it.
pub(crate) type Name = DeviceId;

pub(crate) fn name(field: &str, text: &str) -> Result<Name, Refusal> {
    Name::new(text).map_err(|error| bad_request(format!("{field}: {}", error.why)))
}

/// Request body for creating an incoming webhook or a bot.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Named {
    /// A webhook's default `username`, or a bot's display name.
    #[cfg_attr(feature = "schema", schemars(length(min = 1, max = wire::limits::NAME_BYTES)))]
    name: Option<String>,
}

impl Named {
    pub(crate) fn checked(self) -> Result<Option<Name>, Refusal> {
        self.name.map(|text| name("name", &text)).transpose()
    }
}
