//! Middleware for every request: `Host` header validation (RFC 9112), CORS, caching and HSTS.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header::{
    CACHE_CONTROL, CONTENT_RANGE, HOST, RETRY_AFTER, STRICT_TRANSPORT_SECURITY, WWW_AUTHENTICATE,
};
use http::uri::Authority;
use http::{HeaderValue, Method, Uri, Version};
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};

use super::config::is_local_host;
use crate::extract::allows_origin;
use crate::problem::Refused;
use crate::shared::Shared;

/// The cache lifetime of a preflight response.
const PREFLIGHT_AGE: Duration = Duration::from_secs(3_600);

/// Handles preflight requests on every path and adds CORS headers to every response.
pub(super) fn cors(shared: &Arc<Shared>) -> CorsLayer {
    let origins = shared.origins.clone();
    let methods =
        [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
    CorsLayer::new()
        .allow_origin(AllowOrigin::predicate(move |origin, _| allows_origin(&origins, origin)))
        .allow_methods(methods)
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers([RETRY_AFTER, WWW_AUTHENTICATE, CONTENT_RANGE])
        .max_age(PREFLIGHT_AGE)
}

/// Rejects a request with an invalid or repeated `Host` header, and an HTTP/1.1 request without
/// one.
pub(super) async fn require_single_host(request: Request, next: Next) -> Response {
    let mut hosts = request.headers().get_all(HOST).iter();
    let is_valid = match (hosts.next(), hosts.next()) {
        (Some(host), None) => is_host(host),
        (None, _) => request.version() != Version::HTTP_11,
        (Some(_), Some(_)) => false,
    };
    if is_valid {
        return next.run(request).await;
    }
    Refused::bad_request(
        "a request must have exactly one valid Host header (RFC 9112, section 3.2)",
    )
    .into_response()
}

/// Returns whether browsers should use only HTTPS for the edge's host (RFC 6797). That applies to
/// all of its ports, so it would break other servers on `localhost`.
pub(super) fn needs_hsts(public_url: &str) -> bool {
    let Ok(url) = public_url.parse::<Uri>() else { return false };
    url.scheme_str() == Some("https") && !url.host().is_some_and(is_local_host)
}

/// Adds HSTS, and keeps a response out of caches unless its route has chosen a policy.
pub(super) async fn add_policies(State(has_hsts): State<bool>, mut response: Response) -> Response {
    if has_hsts {
        let one_year = HeaderValue::from_static("max-age=31536000");
        response.headers_mut().insert(STRICT_TRANSPORT_SECURITY, one_year);
    }
    response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

fn is_host(host: &HeaderValue) -> bool {
    let host = host.as_bytes();
    host.is_empty() || (!host.contains(&b'@') && Authority::try_from(host).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_a_name_or_an_address_with_an_optional_port() {
        for (host, is_valid) in [
            ("", true),
            ("edge.example.org", true),
            ("127.0.0.1:8080", true),
            ("[::1]:8080", true),
            ("user@edge", false),
            ("two hosts", false),
            ("edge/path", false),
        ] {
            assert_eq!(is_host(&HeaderValue::from_static(host)), is_valid, "{host:?}");
        }
    }
}
