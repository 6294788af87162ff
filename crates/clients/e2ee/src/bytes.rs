//! Encodings of binary data and JSON.

use data_encoding::{BASE32_NOPAD, BASE64, HEXLOWER};
use mls_member::crypto::{random, sha256};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Binary data, which JSON carries as standard base64 with padding.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bytes(pub Vec<u8>);

impl std::ops::Deref for Bytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let bytes = BASE64.decode(String::deserialize(from)?.as_bytes());
        bytes.map(Self).map_err(|_| de::Error::custom("expected padded base64"))
    }
}

pub(crate) fn digest(data: &[u8]) -> Bytes {
    Bytes(sha256(data))
}

/// Returns 32 random hexadecimal digits.
pub(crate) fn random_id() -> String {
    HEXLOWER.encode(&random(16))
}

pub(crate) fn to_json(value: &(impl Serialize + ?Sized)) -> String {
    serde_json::to_string(value).expect("plain data in memory always serializes")
}

/// Encodes a flat object like `serde_json::json!`, whose `Value` would add 4 kB to the WebAssembly.
macro_rules! json {
    ({$($name:literal: $value:expr),* $(,)?}) => {
        $crate::bytes::object(&[$(($name, $crate::bytes::to_json(&$value))),*])
    };
}
pub(crate) use json;

pub(crate) fn object(fields: &[(&str, String)]) -> String {
    let fields: Vec<_> = fields.iter().map(|(name, value)| format!("\"{name}\":{value}")).collect();
    format!("{{{}}}", fields.join(","))
}

pub(crate) fn from_json<T: de::DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    serde_json::from_str(str::from_utf8(bytes).ok()?).ok()
}

/// Writes a secret for a person to copy: base32 in groups of four characters.
pub(crate) fn format_code(code: &[u8]) -> String {
    let text = BASE32_NOPAD.encode(code);
    let groups: Vec<_> = text.as_bytes().chunks(4).map(String::from_utf8_lossy).collect();
    groups.join("-")
}

/// Reverses [`format_code`]. Ignores case and separators, and accepts digits that resemble letters.
pub(crate) fn parse_code(text: &str, length: usize) -> Option<Vec<u8>> {
    let normalize = |byte: u8| match byte {
        b'0' => b'O',
        b'1' => b'I',
        b'8' => b'B',
        other => other.to_ascii_uppercase(),
    };
    let text: Vec<u8> = text.bytes().filter(u8::is_ascii_alphanumeric).map(normalize).collect();
    BASE32_NOPAD.decode(&text).ok().filter(|code| code.len() == length)
}
