//! Access control for the admin listener: a bearer token for admin commands, and a `Host` check for
//! read-only routes.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use sha2::{Digest, Sha256};

/// The client's IP address, for the audit log.
#[derive(Clone, Copy)]
pub(crate) struct Caller(pub(crate) IpAddr);

/// Requires `secret` as the bearer token on all `routes`. Rejects every request if `secret` is
/// `None`.
pub(crate) fn with_secret<S>(routes: Router<S>, secret: Option<&str>) -> Router<S>
where
    S: Clone + Send + Sync + 'static,
{
    let token = secret.map(Sha256::digest);
    routes.route_layer(middleware::from_fn(move |request, next| check_token(token, request, next)))
}

/// Checks the bearer token. Compares digests, so that timing reveals nothing about the token.
async fn check_token(
    token: Option<sha2::digest::Output<Sha256>>,
    request: Request,
    next: Next,
) -> Response {
    let Some(token) = token else {
        let hint = "admin commands are disabled on this node: set [admin] token_file and restart it, \
         or use signals";
        return problem(StatusCode::FORBIDDEN, hint);
    };
    let presented =
        request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    match presented.and_then(|presented| presented.strip_prefix("Bearer ")) {
        Some(presented) if Sha256::digest(presented) == token => next.run(request).await,
        _ => problem(
            StatusCode::UNAUTHORIZED,
            "missing or invalid token: send the secret from [admin] token_file as \
             Authorization: Bearer (for `hearth up`, the control token from hearth.json)",
        ),
    }
}

pub(crate) fn problem(status: StatusCode, message: &str) -> Response {
    (status, Json(serde_json::json!({ "message": message }))).into_response()
}

/// Rejects requests with an unknown `Host`, to prevent DNS rebinding. A web page can point its own
/// domain at this listener, but its requests still carry that domain. IP addresses cannot be
/// rebound and are always allowed.
///
/// Also rejects the fetcher of link previews, which any chat user can point at an allowed network.
pub(super) fn with_hosts(routes: Router, hosts: Vec<String>) -> Router {
    let hosts: Arc<[String]> = hosts.into();
    routes.route_layer(middleware::from_fn(move |request: Request, next: Next| {
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        let is_allowed = host.is_some_and(|host| is_allowed_host(host, &hosts));
        let agent = request.headers().get(header::USER_AGENT).and_then(|it| it.to_str().ok());
        let is_preview = agent.is_some_and(|agent| agent.contains("HearthBot"));
        async move {
            if is_preview {
                return problem(StatusCode::FORBIDDEN, "admin listeners have no link previews");
            }
            if is_allowed {
                return next.run(request).await;
            }
            let hint = "unknown Host: use this node's address, or add the name to [admin] hosts";
            problem(StatusCode::FORBIDDEN, hint)
        }
    }))
}

fn is_allowed_host(host: &str, hosts: &[String]) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host();
    let mut known = hosts.iter().map(String::as_str).chain(["localhost"]);
    name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || known.any(|known| known.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ip_addresses_and_configured_host_names_are_allowed() {
        let hosts = ["core-1.internal".to_owned()];
        for allowed in ["10.0.0.7:9400", "[::1]:9400", "localhost", "Core-1.internal:80"] {
            assert!(is_allowed_host(allowed, &hosts), "{allowed}");
        }
        for foreign in ["", "evil.example", "127.0.0.1.evil.example", "x.core-1.internal"] {
            assert!(!is_allowed_host(foreign, &hosts), "{foreign}");
        }
    }
}
