//! Errors as `application/problem+json` (RFC 9457).

use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};
use wire::ErrorCode;
use wire::client::http::Problem;
use wire::command::Refusal;

/// A rejected request.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) code: ErrorCode,
    pub(crate) detail: String,
    status: StatusCode,
    retry_after_ms: Option<u64>,
    pub(crate) alternatives: Vec<String>,
    mls_epoch: Option<u64>,
}

impl Refused {
    pub(crate) fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        let status =
            StatusCode::from_u16(code.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        Self {
            code,
            detail: detail.into(),
            status,
            retry_after_ms: None,
            alternatives: Vec::new(),
            mls_epoch: None,
        }
    }

    pub(crate) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(ErrorCode::BadRequest, detail)
    }

    /// Overrides the error code's default HTTP status.
    pub(crate) fn status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    pub(crate) fn retry_after_ms(self, retry_after_ms: u64) -> Self {
        Self { retry_after_ms: Some(retry_after_ms), ..self }
    }

    pub(crate) fn mls_epoch(self, mls_epoch: u64) -> Self {
        Self { mls_epoch: Some(mls_epoch), ..self }
    }

    pub(crate) fn alternatives(self, alternatives: Vec<String>) -> Self {
        Self { alternatives, ..self }
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        let Refusal { code, message, retry_after_ms } = refusal;
        Self { retry_after_ms, ..Self::new(code, message) }
    }
}

fn title(code: ErrorCode) -> String {
    let words = code.as_str().replace('_', " ");
    let (first, rest) = words.split_at(1);
    format!("{}{rest}", first.to_uppercase())
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let Self { code, detail, status, retry_after_ms, alternatives, mls_epoch } = self;
        let retry_after_ms = retry_after_ms.or_else(|| code.is_retryable().then_some(1_000));
        let problem = Problem {
            kind: "about:blank".into(),
            title: title(code),
            status: status.as_u16(),
            code,
            detail,
            retry_after_ms,
            alternatives,
            mls_epoch,
        };
        let body = serde_json::to_string(&problem).expect("plain data in memory always serializes");
        let mut response = (status, body).into_response();
        response.extensions_mut().insert(code);
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if let Some(ms) = retry_after_ms {
            headers.insert(RETRY_AFTER, HeaderValue::from(ms.div_ceil(1_000)));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

/// Returns the error for an unexpected response from another node.
pub(crate) fn internal() -> Refusal {
    Refusal::new(ErrorCode::Internal, "unexpected response from the conversation's home")
}

pub(crate) fn erased() -> Refusal {
    Refusal::new(ErrorCode::Erased, "this user has been erased")
}
