//! Who may use the admin endpoint: the secret for orders, and the `Host` for looking.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use sha2::{Digest, Sha256};

/// Where a request comes from, for audit lines.
#[derive(Clone, Copy)]
pub(crate) struct Caller(pub(crate) IpAddr);

/// Lets only requests through that show the secret; without a secret, none.
pub(crate) fn with_secret<S>(routes: Router<S>, secret: Option<&str>) -> Router<S>
where
    S: Clone + Send + Sync + 'static,
{
    let token = secret.map(Sha256::digest);
    routes.route_layer(middleware::from_fn(move |request, next| admit(token, request, next)))
}

/// Compares digests, so that the time it takes tells nothing of the token.
async fn admit(
    token: Option<sha2::digest::Output<Sha256>>,
    request: Request,
    next: Next,
) -> Response {
    let Some(token) = token else {
        let cure = "this node takes no orders here: name a file with a secret in [admin] token_file and restart it, or \
                    use signals";
        return problem(StatusCode::FORBIDDEN, cure);
    };
    let shown = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    match shown.and_then(|shown| shown.strip_prefix("Bearer ")) {
        Some(shown) if Sha256::digest(shown) == token => next.run(request).await,
        _ => problem(
            StatusCode::UNAUTHORIZED,
            "show the secret of [admin] token_file as Authorization: Bearer",
        ),
    }
}

pub(crate) fn problem(status: StatusCode, message: &str) -> Response {
    (status, Json(serde_json::json!({ "message": message }))).into_response()
}

/// Refuses requests under a foreign name. A web page can point its own name at this listener (DNS
/// rebinding), but its requests still bear that name. An IP address cannot be rebound.
pub(super) fn with_hosts(routes: Router, hosts: Vec<String>) -> Router {
    let hosts: Arc<[String]> = hosts.into();
    routes.route_layer(middleware::from_fn(move |request: Request, next: Next| {
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        let is_own = host.is_some_and(|host| is_own(host, &hosts));
        async move {
            if is_own {
                return next.run(request).await;
            }
            let cure = "unknown Host: use this node's address, or add the name to [admin] hosts";
            problem(StatusCode::FORBIDDEN, cure)
        }
    }))
}

fn is_own(host: &str, hosts: &[String]) -> bool {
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
    fn a_node_answers_to_addresses_and_to_its_own_names() {
        let hosts = ["core-1.internal".to_owned()];
        for own in ["10.0.0.7:9400", "[::1]:9400", "localhost", "Core-1.internal:80"] {
            assert!(is_own(own, &hosts), "{own}");
        }
        for foreign in ["", "evil.example", "127.0.0.1.evil.example", "x.core-1.internal"] {
            assert!(!is_own(foreign, &hosts), "{foreign}");
        }
    }
}
