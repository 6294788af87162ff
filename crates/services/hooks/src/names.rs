//! Random ids, hashes, and the names that admins give to hooks and bots.

use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use wire::DeviceId;
use wire::command::Refusal;

use crate::bad_request;

/// Returns `BYTES` cryptographically secure random bytes as hex.
pub(crate) fn random<const BYTES: usize>() -> String {
    HEXLOWER.encode(&rand::random::<[u8; BYTES]>())
}

/// Returns the first 128 bits of the SHA-256 hash as hex.
pub(crate) fn hash(text: &str) -> String {
    HEXLOWER.encode(&digest(&SHA256, text.as_bytes()).as_ref()[..16])
}

/// A display name. Messages carry it in their device field, so it follows the rules for device ids.
pub(crate) type Name = DeviceId;

pub(crate) fn name(field: &str, text: &str) -> Result<Name, Refusal> {
    let parse = |text: &str| {
        Name::new(text).map_err(|error| bad_request(format!("{field}: {}", error.why)))
    };
    parse(text)?;
    if wire::person::is_invisible(text) {
        return Err(bad_request(format!("{field}: has no visible character")));
    }
    parse(&wire::person::without_padding(text))
}

/// Request body for creating an incoming webhook or a bot.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Named"))]
pub(crate) struct NameRequest {
    /// A webhook's default `username`, or a bot's display name.
    #[cfg_attr(feature = "schema", schemars(length(min = 1, max = wire::limits::NAME_BYTES)))]
    name: Option<String>,
}

impl NameRequest {
    pub(crate) fn validate(self) -> Result<Option<Name>, Refusal> {
        self.name.map(|text| name("name", &text)).transpose()
    }
}
