//! Stable error codes with their HTTP status and retryability.
//!
//! The two paragraphs of each variant's comment become the meaning and remedy in the error
//! reference.

use serde::{Deserialize, Serialize};

/// A stable, machine-readable error code. See `errors.md` for meanings and remedies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum ErrorCode {
    /// The frame is not a valid envelope: invalid JSON, nested too deeply, or a missing or mistyped
    /// field.
    ///
    /// Fix the client.
    BadFrame,
    /// The server does not support this frame type.
    ///
    /// Check the spelling, or continue without the feature.
    UnknownType,
    /// A frame, body or field exceeds its size limit.
    ///
    /// Send less. `GET /v1/limits` returns the limits.
    TooLarge,
    /// The token is missing or invalid.
    ///
    /// Obtain a new token.
    Unauthenticated,
    /// The token has expired.
    ///
    /// Obtain a new token.
    TokenExpired,
    /// The user's role or token does not permit the operation.
    ///
    /// Use an account with the required role.
    Forbidden,
    /// The conversation exists in the user's tenant, but the user is not a member.
    ///
    /// Join the conversation first.
    NotAMember,
    /// The other user of the direct conversation, or a user being added to a group, has blocked the
    /// caller.
    ///
    /// Do not retry. Only that user can lift the block.
    Blocked,
    /// The resource does not exist in the user's tenant.
    ///
    /// Check the id or cursor.
    NotFound,
    /// The request is well formed but invalid.
    ///
    /// Correct it as the error message describes.
    BadRequest,
    /// A rate limit was exceeded.
    ///
    /// Retry after `retry_after_ms`.
    RateLimited,
    /// A tenant quota has been reached. Waiting does not help.
    ///
    /// Free up quota, for example by leaving a conversation.
    QuotaExceeded,
    /// The `client_msg_id` was already used with different content.
    ///
    /// Use a new `client_msg_id`.
    ClientMsgIdReused,
    /// The invite link has expired.
    ///
    /// Request a new link.
    InviteExpired,
    /// The invite link has reached its maximum number of uses.
    ///
    /// Request a new link.
    InviteUsedUp,
    /// The request depends on a state that the resource does not have, such as an `at_least_ver`
    /// that was lost with a region, or an incomplete upload.
    ///
    /// Reload the resource, without `at_least_ver`, and adjust the request.
    Conflict,
    /// The `resume` ticket was already used, has expired, or belongs to another user.
    ///
    /// Catch up with `sync` instead.
    ResumeInvalid,
    /// The event cursor is too old, or too many events were missed.
    ///
    /// Reload the inbox and start again without a cursor.
    CursorExpired,
    /// The conversation's home cannot be reached. The request may or may not have been applied.
    ///
    /// Send the same request again, with the same `client_msg_id`.
    HomeUnavailable,
    /// The tenant's residency zone does not permit the operation.
    ///
    /// Choose a region in the tenant's zone.
    ResidencyDenied,
    /// This edge is not allowed to serve the tenant's zone.
    ///
    /// Connect to one of the edges in `alternatives`.
    WrongZone,
    /// This edge is draining.
    ///
    /// Connect to another edge.
    Draining,
    /// The node is overloaded.
    ///
    /// Retry after `retry_after_ms`.
    Overloaded,
    /// The server encountered a bug.
    ///
    /// Report it to the operator.
    Internal,
    /// The deployment is not configured for this operation.
    ///
    /// Continue without the feature, or have the operator enable it.
    Unsupported,
    /// The user has been erased, and the user id can never be used again.
    ///
    /// Delete the user's local data and sign out. The token can still read the user's own erasure.
    Erased,
    /// The commit or ciphertext was made for an MLS epoch that the group is not in.
    ///
    /// Discard it, process the conversation's changes, and make it again.
    MlsStaleEpoch,
    /// The devices in the MLS group would not match the members of the conversation.
    ///
    /// Reload the group with `GET /v1/conversations/{id}/mls`, and commit its pending removals.
    MlsClientMismatch,
    /// The commit or ciphertext was acknowledged, but its MLS epoch was lost with a region.
    ///
    /// Join the group again, and send the content with a new ciphertext.
    MlsLost,
    /// The application's send check refused the message or edit. It was not stored.
    ///
    /// Show the reason in the error message, and let the user change the text.
    MessageRefused,
    /// The application's send check gave no valid response in time. Nothing was stored.
    ///
    /// Send the same request again after `retry_after_ms`.
    CheckUnavailable,
}

/// Encodes a code by name in binary formats. A code from a newer version is decoded as
/// [`ErrorCode::Internal`].
pub(crate) mod by_name {
    use serde::de::value::StrDeserializer;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::ErrorCode;

    pub(crate) fn serialize<S: Serializer>(code: &ErrorCode, to: S) -> Result<S::Ok, S::Error> {
        code.as_str().serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<ErrorCode, D::Error> {
        let name = <&'de str>::deserialize(from)?;
        let known = ErrorCode::deserialize(StrDeserializer::<D::Error>::new(name));
        Ok(known.unwrap_or(ErrorCode::Internal))
    }
}

impl ErrorCode {
    /// Returns the name used in the protocol.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BadFrame => "bad_frame",
            Self::UnknownType => "unknown_type",
            Self::TooLarge => "too_large",
            Self::Unauthenticated => "unauthenticated",
            Self::TokenExpired => "token_expired",
            Self::Forbidden => "forbidden",
            Self::NotAMember => "not_a_member",
            Self::Blocked => "blocked",
            Self::NotFound => "not_found",
            Self::BadRequest => "bad_request",
            Self::RateLimited => "rate_limited",
            Self::QuotaExceeded => "quota_exceeded",
            Self::ClientMsgIdReused => "client_msg_id_reused",
            Self::InviteExpired => "invite_expired",
            Self::InviteUsedUp => "invite_used_up",
            Self::Conflict => "conflict",
            Self::ResumeInvalid => "resume_invalid",
            Self::CursorExpired => "cursor_expired",
            Self::HomeUnavailable => "home_unavailable",
            Self::ResidencyDenied => "residency_denied",
            Self::WrongZone => "wrong_zone",
            Self::Draining => "draining",
            Self::Overloaded => "overloaded",
            Self::Internal => "internal",
            Self::Unsupported => "unsupported",
            Self::Erased => "erased",
            Self::MlsStaleEpoch => "mls_stale_epoch",
            Self::MlsClientMismatch => "mls_client_mismatch",
            Self::MlsLost => "mls_lost",
            Self::MessageRefused => "message_refused",
            Self::CheckUnavailable => "check_unavailable",
        }
    }

    /// Returns the HTTP status for this code (RFC 9110).
    #[must_use]
    pub fn http_status(self) -> u16 {
        match self {
            Self::BadFrame | Self::UnknownType | Self::BadRequest | Self::Unsupported => 400,
            Self::Unauthenticated | Self::TokenExpired => 401,
            Self::Forbidden
            | Self::NotAMember
            | Self::Blocked
            | Self::Erased
            | Self::ResidencyDenied
            | Self::MessageRefused
            | Self::QuotaExceeded => 403,
            Self::NotFound => 404,
            Self::ClientMsgIdReused
            | Self::ResumeInvalid
            | Self::Conflict
            | Self::MlsStaleEpoch
            | Self::MlsClientMismatch
            | Self::MlsLost => 409,
            Self::InviteExpired | Self::InviteUsedUp | Self::CursorExpired => 410,
            Self::TooLarge => 413,
            Self::WrongZone => 421,
            Self::RateLimited => 429,
            Self::Internal => 500,
            Self::HomeUnavailable | Self::Draining | Self::Overloaded | Self::CheckUnavailable => {
                503
            }
        }
    }

    /// Returns whether the same request may succeed later without modification.
    #[must_use]
    pub fn is_retryable(self) -> bool {
        matches!(
            self,
            Self::RateLimited
                | Self::HomeUnavailable
                | Self::Draining
                | Self::Overloaded
                | Self::CheckUnavailable
        )
    }
}

impl std::fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}
