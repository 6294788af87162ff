//! Parses the application's response to a send check.

use http::Response;
use http_body_util::{BodyExt as _, Limited};
use serde::Deserialize;
use serde_json::value::RawValue;
use service::egress::Incoming;

/// Fits a reason that quotes the whole message, so that a long text cannot turn a refusal into a
/// failure.
const RESPONSE_BYTES_MAX: usize = 256 * 1024;
const REASON_BYTES_MAX: usize = 1_024;
const DEFAULT_REASON: &str = "the application refused this message";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Allow,
    Refuse(String),
}

impl Verdict {
    pub(super) async fn read(response: Response<Incoming>) -> Result<Self, String> {
        let (head, body) = response.into_parts();
        if !head.status.is_success() {
            return Err(format!("status {}", head.status.as_u16()));
        }
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
        Self::parse(&body).ok_or_else(|| "the response has no boolean field `allow`".to_owned())
    }

    fn parse(body: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Fields<'a> {
            allow: bool,
            /// Parsed separately, because a refusal holds even if its reason is invalid.
            #[serde(borrow)]
            reason: Option<&'a RawValue>,
        }
        // serde would accept an array as the fields in order.
        if !body.trim_ascii_start().starts_with(b"{") {
            return None;
        }
        let text = String::from_utf8_lossy(body);
        let Fields { allow, reason } = serde_json::from_str(&text).ok()?;
        if allow {
            return Some(Self::Allow);
        }
        let reason = reason.and_then(|it| serde_json::from_str::<String>(it.get()).ok());
        let reason = reason.as_deref().filter(|it| !it.is_empty()).unwrap_or(DEFAULT_REASON);
        Some(Self::Refuse(reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_boolean_is_a_verdict_and_a_refusal_survives_any_reason() {
        for body in ["", "true", "[true,null]", "{}", r#"{"allow":"true"}"#, r#"{"allow":1}"#] {
            assert_eq!(Verdict::parse(body.as_bytes()), None, "{body}");
        }
        assert_eq!(Verdict::parse(br#"{"allow":true,"score":1}"#), Some(Verdict::Allow));
        let refuse = |reason: &str| {
            Verdict::parse(format!(r#"{{"allow":false,"reason":{reason}}}"#).as_bytes())
        };
        for reason in ["null", "7", r#""""#, r#""\ud83d""#] {
            assert_eq!(refuse(reason), Some(Verdict::Refuse(DEFAULT_REASON.into())), "{reason}");
        }
        let long = format!(r#""{}""#, "€".repeat(999));
        assert_eq!(refuse(&long), Some(Verdict::Refuse("€".repeat(341))));
    }
}
