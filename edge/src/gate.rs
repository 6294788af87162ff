//! Who comes in. From the [listener](listener), a connection; to a [session](crate::session) or the
//! [API](crate::api), a user whose token, tenant and zone are checked. Nothing of a request is
//! looked at before its token is, and nothing is upgraded before everything is.

pub(crate) mod addresses;
pub(crate) mod bots;
mod client;
pub(crate) mod connections;
#[cfg(fuzzing)]
pub mod fuzzing;
mod handshake;
mod http2;
pub(crate) mod issuers;
pub(crate) mod listener;
pub(crate) mod pace;
mod paced_io;
pub(crate) mod proxies;
mod requests;
pub(crate) mod residency;
pub(crate) mod spent;
pub(crate) mod standing;
pub(crate) mod storm;
pub(crate) mod suspensions;
mod tickets;
pub(crate) mod tls;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{AUTHORIZATION, ORIGIN, SEC_WEBSOCKET_PROTOCOL};
use http::{Extensions, HeaderMap, HeaderValue};
use hyper_util::rt::TokioIo;
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::ErrorCode;
use wire::client::{SUBPROTOCOL, TOKEN_SUBPROTOCOL_PREFIX};
use wire::command::Actor;

use crate::api::browsers;
use crate::api::extract::{Nothing, Parameters};
use crate::api::problem::Refused;
use crate::rates::{self, Asked, Devices, device_type};
use crate::session::Starting;
use crate::session::state::Session;
use crate::shared::Shared;
use crate::transport::websocket::{self, socket::Socket};
use addresses::{Counted, TooMany};
use client::Client;
use connections::Connection;
use paced_io::PacedIo;
use proxies::FromProxy;

/// A client with too many sessions is asked to wait so long.
const SESSIONS_RETRY: Duration = Duration::from_secs(5);

/// A stranger whose address has sent too many is asked to wait so long: users behind the same one
/// make room as soon as they have shown their tokens.
const STRANGERS_RETRY: Duration = Duration::from_secs(5);

/// What a request must show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// `GET /v1/stream`: an identity or a stream token.
    Stream,
    /// Everything else: an identity token.
    Api,
}

/// Checks the token of a request, then whether this edge may serve its tenant, then whether it
/// serves anyone, then the user's standing. A connection with a good token keeps its place.
///
/// # Errors
/// What to answer.
pub(crate) async fn admit(
    shared: &Arc<Shared>,
    endpoint: Endpoint,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<auth::Claims, Refused> {
    // On a connection that many share each request is an arrival.
    let told = told(shared, headers, extensions)?;
    let stranger = told.map(|told| shared.addresses.arrive(told)).transpose();
    let stranger = stranger.map_err(|TooMany| too_many_strangers())?;
    let token = token(headers, endpoint).unwrap_or_default();
    let check = match endpoint {
        Endpoint::Stream => auth::Verifier::verify_any,
        Endpoint::Api => auth::Verifier::verify_identity,
    };
    let claims = shared.issuers.verify(token, check).await.map_err(|error| {
        metrics::counter!("hearth_edge_refused_total", "code" => error.code().as_str())
            .increment(1);
        let refused = Refused::new(error.code(), error.to_string());
        if error == auth::AuthError::KeysUnavailable {
            refused.retry_after_ms(2_000)
        } else {
            refused
        }
    })?;
    if let Some(stranger) = stranger {
        stranger.prove();
    }
    prove(extensions);
    residency::check(shared, endpoint, &claims.tenant)?;
    if shared.is_draining() {
        let alternatives = residency::alternatives(shared, &claims.tenant);
        let refused = Refused::new(ErrorCode::Draining, "this edge goes away; use another one");
        return Err(refused.retry_after_ms(1_000).alternatives(alternatives));
    }
    if endpoint == Endpoint::Api {
        shared.rates.take(&actor(&claims), Asked::Request)?;
    }
    if claims.user.is_bot() {
        Box::pin(shared.bots.check(&actor(&claims))).await?;
    }
    standing::check(shared, &claims.tenant, &claims.user).await?;
    Ok(claims)
}

/// The request's connection is a stranger's no longer.
pub(crate) fn prove(extensions: &Extensions) {
    if let Some(connection) = extensions.get::<Arc<Connection>>() {
        connection.prove();
    }
}

/// The user of a token.
pub(crate) fn actor(claims: &auth::Claims) -> Actor {
    let auth::Claims { tenant, user, device, .. } = claims;
    Actor { tenant: tenant.clone(), user: user.clone(), device: device.clone() }
}

/// What a client is told when the edge has too many sessions.
pub(crate) fn overloaded() -> Refused {
    Refused::new(ErrorCode::Overloaded, "too many sessions").retry_after_ms(1_000)
}

/// What a client is told that has too many sessions.
pub(crate) fn too_many_sessions(actor: &Actor) -> Refused {
    let kind = device_type(actor.device.as_ref());
    let what = format!("sessions of one user from devices of type \"{kind}\"");
    rates::refused(SESSIONS_RETRY, "session", &what).into()
}

/// The token of a request: as Bearer or, for a stream, as a subprotocol. Never from the URL.
fn token(headers: &HeaderMap, endpoint: Endpoint) -> Option<&str> {
    let bearer =
        headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).and_then(|value| {
            let (scheme, token) = value.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
        });
    let offered =
        || subprotocols(headers).find_map(|name| name.strip_prefix(TOKEN_SUBPROTOCOL_PREFIX));
    bearer.or_else(|| if endpoint == Endpoint::Stream { offered() } else { None })
}

fn subprotocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let values =
        headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

/// `GET /v1/stream`.
pub(crate) async fn stream(State(shared): State<Arc<Shared>>, mut request: Request) -> Response {
    let claims =
        match admit_stream(&shared, request.uri(), request.headers(), request.extensions()).await {
            Ok(claims) => claims,
            Err(refused) => return refused.into_response(),
        };
    let mut response = match handshake::accept(&request) {
        Ok(response) => response,
        Err(refused) => return *refused,
    };
    let told = match take_told(&shared, &request) {
        Ok(told) => told,
        Err(refused) => return refused.into_response(),
    };
    let starting = match start(&shared, &actor(&claims)).await {
        Ok(starting) => starting,
        Err(refused) => return refused.into_response(),
    };
    if subprotocols(request.headers()).any(|name| name == SUBPROTOCOL) {
        response
            .headers_mut()
            .insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(SUBPROTOCOL));
    }
    if let Some(number) = claims.number
        && !shared.spent.spend(number, claims.exp_ms)
    {
        let detail = "this stream token has opened a session; ask for another";
        return Refused::new(ErrorCode::Unauthenticated, detail).into_response();
    }
    let upgrade = hyper::upgrade::on(&mut request);
    let tasks = shared.tasks.clone();
    tasks.spawn("upgrade", upgraded(shared, claims, upgrade, starting, told));
    response
}

/// One more session of the address that a proxy tells; none when the connection itself counts.
fn take_told(shared: &Shared, request: &Request) -> Result<Counted, Refused> {
    let Some(told) = told(shared, request.headers(), request.extensions())? else {
        return Ok(None);
    };
    shared.addresses.connect(told).map_err(|TooMany| {
        let what = "sessions of one address";
        rates::refused(SESSIONS_RETRY, "address", what).into()
    })
}

/// The address that a proxy tells of a client whose connection it is not.
fn told(
    shared: &Shared,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Option<IpAddr>, Refused> {
    let Some(FromProxy(proxy)) = extensions.get() else { return Ok(None) };
    let told = shared.proxies.forwarded_for(*proxy, headers);
    told.map(Some).ok_or_else(|| Refused::bad_request("X-Forwarded-For is no list of addresses"))
}

/// What a stranger is told when their address has sent too many.
fn too_many_strangers() -> Refused {
    let what = "connections of one address without a good token";
    rates::refused(STRANGERS_RETRY, "stranger", what).into()
}

async fn admit_stream(
    shared: &Arc<Shared>,
    uri: &http::Uri,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<auth::Claims, Refused> {
    let claims = admit(shared, Endpoint::Stream, headers, extensions).await?;
    Parameters::<Nothing>::of(uri)?;
    match headers.get(ORIGIN) {
        Some(origin) if !browsers::allows(&shared.origins, origin) => {
            let detail = "pages of this origin may not use this edge";
            Err(Refused::new(ErrorCode::Forbidden, detail))
        }
        _ => Ok(claims),
    }
}

/// A place for one more session of a user.
pub(crate) async fn start(shared: &Shared, actor: &Actor) -> Result<Box<Starting>, Refused> {
    let most = shared.rates.limits(&actor.tenant).sessions_per_device_type;
    let place = shared.places.try_acquire(Devices::of(actor), most.into());
    let place = place.ok_or_else(|| too_many_sessions(actor))?;
    if shared.sessions.len() >= shared.limits.sessions {
        return Err(overloaded());
    }
    let start = shared.starts.begin(Instant::now()).map_err(|wait| {
        metrics::counter!("hearth_edge_starts_put_off_total").increment(1);
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        Refused::new(ErrorCode::Overloaded, "too many clients come at once").retry_after_ms(wait_ms)
    })?;
    let name = (shared.sessions_begun.fetch_add(1, Ordering::Relaxed), unix_ms());
    let mut registration = shared.region.admit(actor, name, most.into()).await;
    if registration.is_none() {
        // Some that have ended may not be told yet.
        shared.tell_news().await;
        registration = shared.region.admit(actor, name, most.into()).await;
    }
    let registration = registration.ok_or_else(|| too_many_sessions(actor))?;
    Ok(Box::new(Starting { start, place, registration, name }))
}

/// The session of a user whose token is good; `name` as in [`Starting`].
pub(crate) fn session(shared: &Shared, claims: auth::Claims, name: (u64, u64)) -> Arc<Session> {
    let auth::Claims { tenant, user, device, session_exp_ms, signed_by, .. } = claims;
    let expires_ms = shared.limits.session_ends_ms(session_exp_ms, unix_ms());
    let actor = Actor { tenant, user, device };
    let account = shared.route.outboxes.account(&actor);
    let vouched = (expires_ms, signed_by);
    tracing::debug!(session = name.0, "session started");
    let session = Arc::new(Session::new(name, actor, vouched, shared.now_ms(), account));
    if session.actor.user.is_bot() {
        shared.tasks.spawn_until_stop("bot", shared.bots.clone().watch(Arc::downgrade(&session)));
    }
    session
}

/// From the upgrade on the connection is a session: a task of its own, which does not carry what
/// led to it.
async fn upgraded(
    shared: Arc<Shared>,
    claims: auth::Claims,
    upgrade: hyper::upgrade::OnUpgrade,
    starting: Box<Starting>,
    told: Counted,
) {
    let Ok(upgraded) = upgrade.await else { return };
    let session = session(&shared, claims, starting.name);
    let tasks = shared.tasks.clone();
    match upgraded.downcast::<TokioIo<PacedIo<Client>>>() {
        Ok(parts) => {
            let client = parts.io.into_inner().into_inner();
            let socket = Socket::new(client.counted(told), parts.read_buf);
            tasks.spawn("session", websocket::run(shared, session, socket, starting));
        }
        // Some other carrier of HTTP: the same through one more layer.
        Err(upgraded) => {
            let socket = Socket::new(TokioIo::new(upgraded), Bytes::new());
            tasks.spawn("session", websocket::run(shared, session, socket, starting));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(list: &[(http::HeaderName, &str)]) -> HeaderMap {
        list.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect()
    }

    #[test]
    fn a_token_comes_as_bearer_or_as_a_subprotocol_of_a_stream() {
        let bearer = headers(&[(AUTHORIZATION, "bearer abc")]);
        assert_eq!(token(&bearer, Endpoint::Api), Some("abc"));
        let offered = headers(&[(SEC_WEBSOCKET_PROTOCOL, "hearth.v1, hearth.token.a.b.c")]);
        assert_eq!(token(&offered, Endpoint::Stream), Some("a.b.c"));
        assert_eq!(token(&offered, Endpoint::Api), None);
        assert_eq!(token(&headers(&[(AUTHORIZATION, "Basic abc")]), Endpoint::Stream), None);
    }
}
