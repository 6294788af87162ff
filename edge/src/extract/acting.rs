//! The `Hearth-User` header, with which a tenant's backend acts as one of its users.

use auth::Claims;
use http::{Extensions, HeaderMap, HeaderValue};
use percent_encoding::percent_decode;
use tasks::clock::unix_ms;
use wire::client::ACTING_USER_HEADER;
use wire::{ErrorCode, UserId};

use crate::admission::requests::OpensSession;
use crate::problem::Refused;

/// Request extension: the route serves a user's own device, which the backend does not have.
#[derive(Clone, Copy)]
pub(crate) struct NeedsDevice;

/// Returns the claims under which a request runs.
pub(super) fn resolve(
    claims: Claims,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Claims, Refused> {
    let forbidden = |detail| Refused::new(ErrorCode::Forbidden, detail);
    let mut values = headers.get_all(ACTING_USER_HEADER).iter();
    if !claims.user.is_app() {
        return match values.next() {
            Some(_) => Err(forbidden("only app: may send Hearth-User")),
            None => Ok(claims),
        };
    }
    if extensions.get::<OpensSession>().is_some() || extensions.get::<NeedsDevice>().is_some() {
        return Err(forbidden("app: has no sessions or encryption keys; use the user's own token"));
    }
    let Some(value) = values.next() else { return Ok(claims) };
    let user = decode(value).filter(|_| values.next().is_none());
    let user = user
        .ok_or_else(|| Refused::bad_request("Hearth-User must be one percent-encoded user id"))?;
    claims.acting_as(user, unix_ms()).ok_or_else(|| forbidden("Hearth-User names a reserved id"))
}

fn decode(value: &HeaderValue) -> Option<UserId> {
    let text = value.to_str().ok()?;
    // The decoder keeps a malformed escape, so a missing encoding would go unnoticed.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return None;
    }
    UserId::new(&*percent_decode(text.as_bytes()).decode_utf8().ok()?).ok()
}
