//! The labels of the counters of sent messages.

use wire::ErrorCode;

/// The number of tenants that get their own series.
pub const TENANTS_MAX: usize = 100;
/// The label that all further tenants share.
pub const OTHER_TENANTS: &str = "(other)";

/// The result of one attempt to send a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    Acked,
    /// An earlier attempt had already been committed.
    Duplicate,
    /// The message is invalid or not permitted, or the tenant's own send check failed.
    Rejected,
    RateLimited,
    /// The client was redirected to another edge.
    Draining,
    /// The request was abandoned before it had a result.
    Cancelled,
    Unavailable,
    Overloaded,
    Internal,
}

impl SendOutcome {
    /// The label values, in the order of the variants.
    pub const LABELS: [&str; 9] = [
        "acked",
        "duplicate",
        "rejected",
        "rate_limited",
        "draining",
        "cancelled",
        "unavailable",
        "overloaded",
        "internal",
    ];
}

impl From<ErrorCode> for SendOutcome {
    fn from(code: ErrorCode) -> Self {
        match code {
            ErrorCode::RateLimited => Self::RateLimited,
            ErrorCode::Draining => Self::Draining,
            ErrorCode::HomeUnavailable => Self::Unavailable,
            ErrorCode::Overloaded => Self::Overloaded,
            ErrorCode::CheckUnavailable => Self::Rejected,
            other if other.http_status() < 500 => Self::Rejected,
            _ => Self::Internal,
        }
    }
}
