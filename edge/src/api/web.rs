//! Serves the web client at `/` and, for `<hearth-chat>`, at `/embed`, and the scripts under
//! `/sdk/`. These files are public and contain no tenant data.

use std::collections::BTreeSet;
use std::sync::Arc;

use auth::discovery::origin;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::response::Response;
use http::header::ACCESS_CONTROL_ALLOW_ORIGIN;
use http::request::Parts;
use http::{HeaderValue, Method, Uri};
use static_files::Ancestors;
use wire::ErrorCode;

use crate::problem::Refused;
use crate::shared::{Origins, Shared};

/// The only path that other pages may show in a frame.
const EMBED_PATH: &str = "embed";

/// Handles every path that matches no route.
pub(super) async fn file(
    State(shared): State<Arc<Shared>>,
    Parts { method, uri, headers, .. }: Parts,
) -> Result<Response, Refused> {
    let not_found = || Refused::new(ErrorCode::NotFound, "no such path");
    let path =
        uri.path().strip_prefix('/').filter(|_| matches!(method, Method::GET | Method::HEAD));
    let path = path.ok_or_else(not_found)?.to_owned();
    if path == EMBED_PATH {
        let ancestors = ancestors(&shared.origins, &uri)?;
        let page = shared.web.respond_in_frame("", &headers, &ancestors, || connect_src(&shared));
        return Ok(page.ok_or_else(not_found)?.map(Body::from));
    }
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

/// Checks the `origin` parameters, which name the pages around the frame. The browser verifies them
/// through `frame-ancestors`, and the web client accepts messages only from the first.
fn ancestors(allows: &Origins, uri: &Uri) -> Result<Ancestors, Refused> {
    let parameters = Query::<Vec<(String, String)>>::try_from_uri(uri);
    let parameters = parameters.map(|Query(it)| it).unwrap_or_default();
    if parameters.is_empty() || parameters.iter().any(|(name, _)| name != "origin") {
        return Err(Refused::bad_request("expected only `origin` parameters, and at least one"));
    }
    let origins: Vec<_> = parameters.into_iter().map(|(_, origin)| origin).collect();
    if !origins.iter().all(|origin| allows(origin)) {
        let detail = "this origin may not embed the chat; add it to the edge's origins";
        return Err(Refused::new(ErrorCode::Forbidden, detail));
    }
    // Only an edge that allows every origin accepts the wildcard.
    if allows("*") {
        return Ok(Ancestors::Any);
    }
    // `frame-ancestors` has no syntax for these, and a wildcard would admit any page.
    if origins.iter().any(|origin| origin.contains('[')) {
        let detail = "a page at an IPv6 address cannot embed the chat; give it a host name";
        return Err(Refused::new(ErrorCode::Forbidden, detail));
    }
    Ok(Ancestors::Only(origins))
}

/// Returns the `connect-src` origins of the content security policy: every edge and every sign-in
/// provider.
fn connect_src(shared: &Shared) -> Vec<String> {
    let mut origins = BTreeSet::new();
    let edges = (shared.env.configured_edges)().into_iter().map(|(_, url)| url);
    let edges = edges.chain([shared.env.public_url.clone()]);
    for edge in edges.filter_map(|url| origin(&url)) {
        origins.extend([edge.replacen("http", "ws", 1), edge]);
    }
    for (issuer, _) in shared.env.world.sign_ins() {
        origins.extend(origin(&issuer));
        origins.extend(shared.auth.issuers.token_origin(&issuer));
    }
    origins.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_ancestor_is_refused_unless_every_origin_is_allowed() {
        let uri = Uri::from_static("/embed?origin=http://%5B::1%5D:8080");
        let listed: Origins = Arc::new(|origin| origin == "http://[::1]:8080");
        let all: Origins = Arc::new(|_| true);
        assert!(ancestors(&listed, &uri).is_err());
        assert!(matches!(ancestors(&all, &uri), Ok(Ancestors::Any)));
    }
}
