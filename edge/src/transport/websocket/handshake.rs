//! A strict implementation of the WebSocket opening handshake (RFC 6455, section 4.2).

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use data_encoding::BASE64;
use http::header::{
    CONNECTION, HeaderName, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Version};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use wire::ErrorCode;

use crate::problem::Refused;

/// The only defined protocol version.
const VERSION: HeaderValue = HeaderValue::from_static("13");
/// The decoded size of `Sec-WebSocket-Key`.
const KEY_BYTES: usize = 16;

/// Returns the 101 response.
///
/// # Errors
/// A 426 response with the supported version if the request is not a handshake, or a 400 response
/// if its key is invalid.
pub(crate) fn accept<B>(request: &Request<B>) -> Result<Response, Box<Response>> {
    let headers = request.headers();
    let is_handshake = request.method() == Method::GET
        && request.version() == Version::HTTP_11
        && has_token(headers, &CONNECTION, "upgrade")
        && has_token(headers, &UPGRADE, "websocket")
        && single_header(headers, &SEC_WEBSOCKET_VERSION) == Some(&VERSION);
    if !is_handshake {
        return Err(Box::new(upgrade_required()));
    }
    let key = single_header(headers, &SEC_WEBSOCKET_KEY).map(HeaderValue::as_bytes);
    let key = key.filter(|key| BASE64.decode(key).is_ok_and(|decoded| decoded.len() == KEY_BYTES));
    let Some(key) = key else {
        let refused = Refused::bad_request("Sec-WebSocket-Key must be 16 bytes in base64");
        return Err(Box::new(refused.into_response()));
    };
    let accept =
        HeaderValue::try_from(derive_accept_key(key)).map_err(|_| Box::new(upgrade_required()))?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    Ok(response)
}

fn upgrade_required() -> Response {
    let refused = Refused::new(
        ErrorCode::BadRequest,
        "this endpoint requires a WebSocket upgrade over HTTP/1.1 (RFC 6455)",
    );
    let mut response = refused.status(StatusCode::UPGRADE_REQUIRED).into_response();
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_VERSION, VERSION);
    response
}

/// Returns whether a comma-separated header contains a token, ignoring case.
fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|found| found.trim().eq_ignore_ascii_case(token))
}

/// Returns the value of a header that occurs exactly once.
fn single_header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    let mut values = headers.get_all(name).iter();
    values.next().filter(|_| values.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID_HEADERS: [(&str, &str); 4] = [
        ("connection", "keep-alive, Upgrade"),
        ("upgrade", "WebSocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ];

    fn respond(overrides: &[(&str, &str)]) -> (u16, HeaderMap) {
        let mut request = Request::get("/v1/stream").version(Version::HTTP_11);
        let defaults = VALID_HEADERS
            .iter()
            .filter(|(name, _)| !overrides.iter().any(|(other, _)| other == name));
        for (name, value) in defaults.chain(overrides.iter().filter(|(_, value)| !value.is_empty()))
        {
            request = request.header(*name, *value);
        }
        let response = accept(&request.body(()).unwrap()).unwrap_or_else(|refused| *refused);
        (response.status().as_u16(), response.headers().clone())
    }

    #[test]
    fn the_example_of_the_rfc_is_accepted() {
        let (status, headers) = respond(&[]);
        assert_eq!(status, 101);
        assert_eq!(headers["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn an_invalid_handshake_gets_426_with_the_supported_version() {
        for overrides in [
            [("connection", "keep-alive")],
            [("connection", "")],
            [("upgrade", "h2c")],
            [("sec-websocket-version", "8")],
            [("sec-websocket-version", "")],
        ] {
            let (status, headers) = respond(&overrides);
            assert_eq!(
                (status, &headers["sec-websocket-version"]),
                (426, &VERSION),
                "{overrides:?}"
            );
            assert_eq!(headers["upgrade"], "websocket");
        }
        let twice = [("sec-websocket-version", "13"), ("sec-websocket-version", "13")];
        assert_eq!(respond(&twice).0, 426);
    }

    #[test]
    fn a_key_is_sixteen_bytes_in_base64() {
        for key in
            ["", "x", "dGhlIHNhbXBsZQ==", "dGhlIHNhbXBsZSBub25jZQ", "dGhlIHNhbXBsZSBub25jZR=="]
        {
            assert_eq!(respond(&[("sec-websocket-key", key)]).0, 400, "{key:?}");
        }
    }
}
