//! HTTP bodies for identity keys and the approval of devices.

use serde::{Deserialize, Serialize};

use super::Base64;

/// Response to `GET /v1/identity`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IdentityResponse {
    /// The server's clock, in Unix milliseconds.
    pub now_ms: u64,
    /// The public identity key, if the user has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity_key: Option<Base64>,
    /// The recovery data that was last stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Base64>,
    /// The devices that have published key packages, have requested approval or were deleted.
    pub devices: Vec<IdentityDevice>,
}

/// The encryption state of one of the caller's devices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IdentityDevice {
    /// The device id.
    pub device_id: String,
    /// Whether the device was deleted. Its id cannot be used for encryption again.
    pub deleted: bool,
    /// The identity key that has certified the device's key packages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity_key: Option<Base64>,
    /// The device's pending request for approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<Base64>,
    /// The response to that request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<Base64>,
}

/// Request body of `PUT /v1/identity`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PutIdentity {
    /// The Ed25519 public key, 32 bytes.
    pub identity_key: Base64,
    /// The stored key, if this request replaces it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Base64>,
    /// Recovery data of up to 2048 bytes, signed by `identity_key`. If it is absent, the stored
    /// data is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Base64>,
}

/// Request body of `PUT /v1/devices/{device_id}/approval`, with exactly one of its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PutApproval {
    /// The device's opaque request, up to 2048 bytes. It clears the grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<Base64>,
    /// The opaque response of another device, up to 2048 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<Base64>,
}

/// Request body of `POST /v1/identities/query`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryIdentities {
    /// The users to look up.
    #[cfg_attr(feature = "schema", schemars(length(max = crate::limits::USERS_PER_REQUEST)))]
    pub user_ids: Vec<String>,
}

/// Response to `POST /v1/identities/query`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Identities {
    /// One entry for each distinct user, in the order of the request.
    pub identities: Vec<IdentityEntry>,
}

/// The public identity of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IdentityEntry {
    /// The user id.
    pub user_id: String,
    /// The public identity key, if the user has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity_key: Option<Base64>,
    /// The last eight keys that were replaced, oldest first.
    pub former_keys: Vec<Base64>,
    /// The deleted devices that had published key packages or requested approval.
    pub deleted_devices: Vec<String>,
}
