//! JSON Schemas of identifiers, and constraints shared by the derived schemas.
//!
//! JSON Schema measures strings in characters, whereas most limits are in bytes. A string within
//! `maxLength` can therefore still be rejected with `too_large`.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::ids::{ClientMsgId, ConversationId, DeviceId, UserId};
use crate::limits;

/// Any JSON object.
pub(crate) type Object = serde_json::Map<String, serde_json::Value>;

/// Matches a media id or the empty string.
pub(crate) const OPTIONAL_MEDIA_ID: &str = "^[A-Za-z0-9_-]{0,64}$";

/// Returns a pattern that excludes the characters of
/// [`is_unprintable`](crate::ids::is_unprintable).
pub(crate) fn printable(quantifier: char) -> String {
    let basic = r"\u0000-\u001F\u007F-\u009F\u061C\u200E\u200F\u2028-\u202E\u2066-\u2069\uFDD0-\uFDEF\uFFFE\uFFFF";
    // Regex dialects share no escape for the other planes, so these characters appear literally.
    let noncharacter = |code| char::from_u32(code).expect("not a surrogate");
    let supplementary: String = (1..=16)
        .flat_map(|plane| {
            [noncharacter(plane << 16 | 0xfffe), '-', noncharacter(plane << 16 | 0xffff)]
        })
        .collect();
    format!("^[^{basic}{supplementary}]{quantifier}$")
}

/// Returns the schema of a user or device id.
pub(crate) fn name() -> Schema {
    json_schema!({
        "type": "string",
        "minLength": 1,
        "maxLength": limits::NAME_BYTES,
        "pattern": printable('+'),
    })
}

/// Implements an inline schema for a string id. Only requests carry its constraints.
macro_rules! string_id {
    ($type:ident, $constrained:expr) => {
        impl JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(generator: &mut SchemaGenerator) -> Schema {
                if generator.contract().is_deserialize() {
                    $constrained
                } else {
                    String::json_schema(generator)
                }
            }
        }
    };
}

string_id!(UserId, name());
string_id!(DeviceId, name());
string_id!(ClientMsgId, json_schema!({"type": "string", "pattern": "^[A-Za-z0-9_-]{1,64}$"}));

impl JsonSchema for ConversationId {
    fn schema_name() -> Cow<'static, str> {
        "ConversationId".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "pattern": "^cnv_[a-z2-7]{37}$",
            "description": "A conversation id. Clients must treat it as opaque.",
        })
    }
}
