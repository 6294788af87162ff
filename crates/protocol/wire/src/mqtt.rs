//! The keys under which edges keep MQTT sessions in the table of a user's own stream.

/// The entry to which each connection writes its client ID, in order to end the previous one.
pub const CLAIM_KEY: &str = "mqtt/claim";
/// The entry to which an edge writes the ID of a device that its user has deleted, with its session.
/// The compliance service reads it from the log, so that a restore repeats the whole deletion.
pub const DELETED_DEVICE_KEY: &str = "mqtt/deleted-device";
/// The common prefix of all [session keys](session_key).
pub const SESSION_PREFIX: &str = "mqtt/session/";

/// Returns the key of a client's persistent session.
#[must_use]
pub fn session_key(client_id: &str) -> String {
    format!("{SESSION_PREFIX}{client_id}")
}

/// Returns whether a key, or every key with this prefix, belongs to MQTT.
#[must_use]
pub fn owns_key(key: &str) -> bool {
    key.starts_with("mqtt/")
}
