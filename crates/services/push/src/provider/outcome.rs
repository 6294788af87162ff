use std::time::Duration;

use bytes::Bytes;
use http::Response;

/// Why a provider did not take a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The address is dead: since this time, if the provider says it.
    Gone { since_ms: Option<u64> },
    /// The push may have arrived. Another attempt may succeed.
    Unavailable { retry_after: Option<Duration> },
    /// The provider refuses our credentials. That says nothing about the address.
    Unauthorized,
    /// The provider will never take this request.
    Rejected,
    /// The egress rules forbid the host. Nothing was sent.
    Forbidden,
    /// The config has no credentials for the provider. Nothing was sent.
    Unconfigured,
}

pub(crate) type Outcome = Result<(), Failure>;

impl Failure {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Gone { .. } => "gone",
            Self::Unavailable { .. } => "unavailable",
            Self::Unauthorized => "unauthorized",
            Self::Rejected => "rejected",
            Self::Forbidden => "forbidden",
            Self::Unconfigured => "unconfigured",
        }
    }
}

/// The meaning that a status has at all providers.
pub(super) fn by_status(response: &Response<Bytes>) -> Outcome {
    match response.status().as_u16() {
        200..=299 => Ok(()),
        401 | 403 => Err(Failure::Unauthorized),
        408 | 429 | 500.. => {
            Err(Failure::Unavailable { retry_after: service::retry_after(response.headers()) })
        }
        _ => Err(Failure::Rejected),
    }
}
