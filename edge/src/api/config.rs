//! The unauthenticated endpoints: `GET /v1/config` and, in a local mesh, `POST /v1/dev/token`.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Extension;
use axum::Json as JsonResponse;
use axum::extract::{FromRequest as _, Request, State};
use http::header::{HOST, ORIGIN};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use shard_client::calls::is_offered;
use tasks::clock::unix_ms;
use topology::world::PublicClient;
use wire::client::http::{
    ConfigResponse, DevTokenRequest, DevTokenResponse, EdgeEntry, IssuerEntry,
};
use wire::{ErrorCode, TenantId, service};

use crate::admission::connections::Connection;
use crate::extract::authenticate::FromLoopback;
use crate::extract::{Json, NoParams, Parameters, user_id};
use crate::problem::Refused;
use crate::shared::Shared;

/// The lifetime of a development token, in seconds.
const DEV_TOKEN_S: u64 = 3_600;

/// Headers with which proxies and tunnels identify themselves or their client, in addition to
/// those that [`is_forwarding_header`] recognizes by a part of their name.
const FORWARDING_HEADERS: [&str; 5] =
    ["via", "cdn-loop", "x-real-ip", "x-original-host", "x-envoy-external-address"];

/// The client features that need no service.
const FEATURES: &[&str] = &[
    "edits",
    "reactions",
    "typing",
    "receipts",
    "threads",
    "pins",
    "invites",
    "profiles",
    "blocks",
    "presence",
    "resume",
    "channels",
    "app",
];

/// `GET /v1/config`. The list of edges is public, because each edge checks tokens itself.
pub(super) async fn config(
    State(shared): State<Arc<Shared>>,
    local: Option<Extension<FromLoopback>>,
    Extension(connection): Extension<Arc<Connection>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<JsonResponse<ConfigResponse>, Refused> {
    Parameters::<NoParams>::from_uri(&uri)?;
    connection.mark_measuring();
    let mut seen = std::collections::BTreeSet::new();
    let edges = (shared.env.edges)().into_iter().filter(|edge| seen.insert(edge.clone()));
    let edges =
        edges.map(|(region, url)| EdgeEntry { region: shared.env.world.region_name(region), url });
    let issuers = shared.env.world.sign_ins().into_iter().map(|(issuer, client)| {
        let PublicClient { name, client_id, scopes, resource, signup_url } = client;
        IssuerEntry { name, issuer, client_id, scopes, resource, signup_url }
    });
    let services = service::NAMES.iter().filter(|name| is_offered(&shared.env.mesh, name));
    let accounts = shared.env.world.tenants_with_accounts();
    let services = services.chain((!accounts.is_empty()).then_some(&service::ACCOUNTS));
    let dev_login = shared.auth.dev_login.is_some() && local.is_some() && is_direct(&uri, &headers);
    let dev_tenants = shared.env.world.tenants.iter().filter(|_| dev_login);
    Ok(JsonResponse(ConfigResponse {
        region: shared.env.region_name.clone(),
        edges: edges.collect(),
        dev_login,
        dev_tenants: dev_tenants.map(|tenant| tenant.id.to_string()).collect(),
        accounts: accounts.iter().map(ToString::to_string).collect(),
        team_name: shared.env.world.team_name(),
        issuers: issuers.collect(),
        features: FEATURES.iter().chain(services).map(ToString::to_string).collect(),
    }))
}

/// `POST /v1/dev/token`: issues a token for any user to a loopback client.
pub(super) async fn dev_token(
    State(shared): State<Arc<Shared>>,
    local: Option<Extension<FromLoopback>>,
    request: Request,
) -> Result<JsonResponse<DevTokenResponse>, Refused> {
    let (Some(issuer), Some(_)) = (&shared.auth.dev_login, local) else {
        return Err(Refused::new(ErrorCode::NotFound, "no such path"));
    };
    if !is_direct(request.uri(), request.headers()) {
        return Err(Refused::new(
            ErrorCode::Forbidden,
            "the development login needs a local Host and is not available through a proxy",
        ));
    }
    // Requests from any web page open in a local browser also arrive over loopback.
    if !request.headers().get(ORIGIN).is_none_or(is_local_origin) {
        return Err(Refused::new(
            ErrorCode::Forbidden,
            "only pages served from localhost may request a development token",
        ));
    }
    Parameters::<NoParams>::from_uri(request.uri())?;
    let DevTokenRequest { user, tenant, roles, email } =
        Json::from_request(request, &shared).await?.0;
    let user = user_id(&user)?;
    if user.has_app_prefix() {
        return Err(Refused::bad_request("user: only an application's key can sign for app:"));
    }
    if !roles.iter().all(|role| service::TENANT_ROLES.contains(&role.as_str())) {
        let known = service::TENANT_ROLES.join(", ");
        return Err(Refused::bad_request(format!("roles: each must be one of {known}")));
    }
    let tenant = match tenant {
        Some(name) => TenantId::new(name).ok(),
        None => shared.env.world.tenants.first().map(|tenant| tenant.id.clone()),
    };
    let tenant = tenant.filter(|tenant| shared.env.world.tenancy(tenant).is_some());
    let tenant = tenant.ok_or_else(|| Refused::new(ErrorCode::NotFound, "no such tenant"))?;
    let now = unix_ms();
    let claims = auth::DevClaims { device: None, roles: &roles, email: email.as_deref() };
    let token = issuer.issue_with(&tenant, &user, claims, DEV_TOKEN_S, now);
    Ok(JsonResponse(DevTokenResponse { token, expires_at_ms: now + DEV_TOKEN_S * 1_000 }))
}

/// Returns whether a request from loopback was addressed to this machine and not forwarded. Local
/// proxies and pages that use DNS rebinding connect over loopback too.
fn is_direct(uri: &Uri, headers: &HeaderMap) -> bool {
    let is_local = |host: &HeaderValue| {
        Authority::try_from(host.as_bytes()).is_ok_and(|host| is_local_host(host.host()))
    };
    // HTTP/2 has the host in the URI. A request may have both.
    (uri.host().is_some() || headers.contains_key(HOST))
        && uri.host().is_none_or(is_local_host)
        && headers.get_all(HOST).iter().all(is_local)
        && !headers.keys().any(is_forwarding_header)
}

fn is_forwarding_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    FORWARDING_HEADERS.contains(&name)
        || ["forwarded", "client-ip", "connecting-ip"].into_iter().any(|part| name.contains(part))
}

pub(super) fn is_local_host(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn is_local_origin(origin: &HeaderValue) -> bool {
    let origin = origin.to_str().ok().and_then(|origin| origin.parse::<Uri>().ok());
    origin.is_some_and(|origin| origin.host().is_some_and(is_local_host))
}
