//! Turns an HTTP request into a WebSocket session. Every check runs before the upgrade, so that a
//! rejection is an ordinary HTTP response.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{ORIGIN, SEC_WEBSOCKET_PROTOCOL};
use http::{Extensions, HeaderMap, HeaderValue};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use wire::ErrorCode;
use wire::client::SUBPROTOCOL;

use super::handshake;
use super::socket::Socket;
use crate::admission::Endpoint;
use crate::admission::addresses::AddressPermit;
use crate::admission::counted_stream::CountedStream;
use crate::auth::actor_of;
use crate::extract::authenticate::{authenticate, forwarded_for, subprotocols};
use crate::extract::{Parameters, allows_origin};
use crate::problem::Refused;
use crate::session::Starting;
use crate::shared::Shared;

/// Recovers the raw stream, and the bytes read past the request, from an upgraded connection. The
/// listener provides it, because only the listener knows how it wrapped the stream.
pub(crate) type IntoStream = fn(Upgraded) -> Result<(CountedStream, Bytes), Upgraded>;

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct StreamParams {
    /// 1 promises that the first frame is `resume` or `sync`, which only prolongs the wait for it.
    #[serde(default)]
    resume: u8,
}

/// `GET /v1/stream`.
pub(crate) async fn stream(
    State(shared): State<Arc<Shared>>,
    mut request: Request,
    into_stream: IntoStream,
) -> Response {
    let (claims, resumes) =
        match admit_stream(&shared, request.uri(), request.headers(), request.extensions()).await {
            Ok(claims) => claims,
            Err(refused) => return refused.into_response(),
        };
    let mut response = match handshake::accept(&request) {
        Ok(response) => response,
        Err(refused) => return *refused,
    };
    let address = match count_forwarded(&shared, request.extensions()) {
        Ok(address) => address,
        Err(refused) => return refused.into_response(),
    };
    let starting = match shared.sessions.admit(&actor_of(&claims)).await {
        Ok(starting) => starting,
        Err(refused) => return refused.into_response(),
    };
    if subprotocols(request.headers()).any(|name| name == SUBPROTOCOL) {
        response
            .headers_mut()
            .insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(SUBPROTOCOL));
    }
    if let Some(number) = claims.token_id
        && !shared.auth.spent_tokens.spend(&claims.tenant, number, claims.exp_ms)
    {
        let detail = "this stream token has already been used; request a new one";
        return Refused::new(ErrorCode::Unauthenticated, detail).into_response();
    }
    let upgrade = hyper::upgrade::on(&mut request);
    let tasks = shared.env.tasks.clone();
    tasks.spawn(
        "upgrade",
        upgraded(shared, claims, resumes, upgrade, into_stream, starting, address),
    );
    response
}

/// Counts the session against its forwarded address. Direct connections are already counted.
pub(crate) fn count_forwarded(
    shared: &Shared,
    extensions: &Extensions,
) -> Result<AddressPermit, Refused> {
    forwarded_for(extensions)?.map_or(Ok(None), |address| shared.admission.acquire_address(address))
}

async fn admit_stream(
    shared: &Arc<Shared>,
    uri: &http::Uri,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<(auth::Claims, bool), Refused> {
    let claims = authenticate(shared, Endpoint::Stream, headers, extensions).await?;
    let StreamParams { resume } = Parameters::<StreamParams>::from_uri(uri)?;
    if resume > 1 {
        return Err(Refused::bad_request("resume must be 0 or 1"));
    }
    check_origin(shared, headers)?;
    Ok((claims, resume == 1))
}

/// Rejects an upgrade from a web page whose origin is not allowed.
pub(crate) fn check_origin(shared: &Shared, headers: &HeaderMap) -> Result<(), Refused> {
    match headers.get(ORIGIN) {
        Some(origin) if !allows_origin(&shared.origins, origin) => {
            let detail = "this origin is not allowed";
            Err(Refused::new(ErrorCode::Forbidden, detail))
        }
        _ => Ok(()),
    }
}

/// Waits for the upgrade and spawns the session. The session gets a new task, so that an idle
/// connection does not keep the memory of this future.
async fn upgraded(
    shared: Arc<Shared>,
    claims: auth::Claims,
    resumes: bool,
    upgrade: OnUpgrade,
    into_stream: IntoStream,
    starting: Box<Starting>,
    address: AddressPermit,
) {
    let Ok(upgraded) = upgrade.await else { return };
    let session = shared.sessions.create(claims, &starting);
    session.outbox.expect_sync(resumes);
    let tasks = shared.env.tasks.clone();
    match into_stream(upgraded) {
        Ok((stream, unparsed)) => {
            let socket = Socket::new(stream.with_permit(address), unparsed);
            tasks.spawn_unboxed("session", super::run(shared, session, socket, starting));
        }
        // A connection of unknown type works too, through one more layer.
        Err(upgraded) => {
            let socket = Socket::new(TokioIo::new(upgraded), Bytes::new());
            tasks.spawn_unboxed("session", super::run(shared, session, socket, starting));
        }
    }
}
