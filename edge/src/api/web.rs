//! Serves the web client at `/` and the TypeScript SDK at `/sdk/hearth.js`. These files are public
//! and contain no tenant data.

use std::collections::BTreeSet;
use std::sync::Arc;

use auth::discovery::origin;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use http::header::ACCESS_CONTROL_ALLOW_ORIGIN;
use http::request::Parts;
use http::{HeaderValue, Method};
use wire::ErrorCode;

use crate::problem::Refused;
use crate::shared::Shared;

/// Handles every path that matches no route.
pub(super) async fn file(
    State(shared): State<Arc<Shared>>,
    Parts { method, uri, headers, .. }: Parts,
) -> Result<Response, Refused> {
    let not_found = || Refused::new(ErrorCode::NotFound, "no such path");
    let path =
        uri.path().strip_prefix('/').filter(|_| matches!(method, Method::GET | Method::HEAD));
    let path = path.ok_or_else(not_found)?.to_owned();
    let may_block = shared.web.may_block(&path);
    let respond = move || shared.web.respond(&path, &headers, || connect_src(&shared));
    let file = if may_block {
        let failed = |_| Refused::new(ErrorCode::Internal, "the file could not be compressed");
        tokio::task::spawn_blocking(respond).await.map_err(failed)?
    } else {
        respond()
    };
    let mut file = file.ok_or_else(not_found)?;
    // Browsers fetch modules with CORS. The origin list still applies to the API calls of the SDK.
    if uri.path().starts_with("/sdk/") {
        file.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    }
    Ok(file.map(Body::from))
}

/// Returns the `connect-src` origins of the content security policy: every edge and every sign-in
/// provider.
fn connect_src(shared: &Shared) -> Vec<String> {
    let mut origins = BTreeSet::new();
    let edges =
        (shared.env.edges)().into_iter().map(|(_, url)| url).chain([shared.env.public_url.clone()]);
    for edge in edges.filter_map(|url| origin(&url)) {
        origins.extend([edge.replacen("http", "ws", 1), edge]);
    }
    for (issuer, _) in shared.env.world.sign_ins() {
        origins.extend(origin(&issuer));
        origins.extend(shared.auth.issuers.token_origin(&issuer));
    }
    origins.into_iter().collect()
}
