//! MQTT 3.1.1 and 5 (OASIS standards), over TCP, TLS and WebSocket.
//!
//! | module | responsibility |
//! |---|---|
//! | [`connect`] | authenticates a CONNECT and opens or resumes the session |
//! | [`pump`] | the I/O loop |
//! | [`publishes`] | turns PUBLISH into `message.send`, and its response into PUBACK |
//! | [`deliveries`] | turns events into PUBLISH, and tracks their acknowledgement |
//! | [`forwarded`] | the version 5 properties that a message carries to its subscribers |
//! | [`stored`] | persistent sessions in the user's own stream |
//! | [`topics`] | topic names, filters and subscriptions |
//! | [`packet`], [`link`] | the codec of both versions, and the byte stream |
//!
//! The edge queues no messages for an absent client. A persistent session is a cursor, and the
//! messages after it are read from history.

mod connect;
mod deliveries;
mod forwarded;
mod link;
pub(crate) mod packet;
pub(crate) mod publishes;
mod pump;
mod stored;
pub(crate) mod topics;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use http::header::SEC_WEBSOCKET_PROTOCOL;
use http::{Extensions, HeaderValue};

use super::websocket::handshake;
use super::websocket::socket::Socket;
use super::websocket::upgrade::{IntoStream, check_origin, count_forwarded};
use crate::admission::connections::Connection;
use crate::admission::counted_stream::CountedStream;
use crate::env::MqttAddress;
use crate::extract::authenticate::{ForwardedFor, subprotocols};
use crate::problem::Refused;
use crate::shared::Shared;
use connect::Client;
use link::Link;

const SUBPROTOCOL: &str = "mqtt";

/// Serves a connection of the MQTT listener until its session has started. `is_rejected` is set if
/// its address has too many unauthenticated connections.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    stream: CountedStream,
    connection: Arc<Connection>,
    address_of: MqttAddress,
    is_rejected: bool,
) {
    let client = Client { connection, extensions: Extensions::new(), is_rejected };
    connect::accept(shared, Link::tcp(stream, address_of), client).await;
}

/// `GET /v1/mqtt`. The token arrives in CONNECT, so the connection keeps its unauthenticated slot
/// beyond the upgrade.
pub(super) async fn upgrade(
    State(shared): State<Arc<Shared>>,
    mut request: Request,
    into_stream: IntoStream,
) -> Result<Response, Refused> {
    let mut response = match handshake::accept(&request) {
        Ok(response) => response,
        Err(refused) => return Ok(refused.into_response()),
    };
    if !subprotocols(request.headers()).any(|name| name == SUBPROTOCOL) {
        return Err(Refused::bad_request("the WebSocket subprotocol must be mqtt"));
    }
    response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(SUBPROTOCOL));
    check_origin(&shared, request.headers())?;
    let address = count_forwarded(&shared, request.extensions())?;
    let connection = request.extensions().get::<Arc<Connection>>().cloned();
    let connection = connection.expect("the listener adds the connection to every request");
    let mut extensions = Extensions::new();
    if let Some(forwarded) = request.extensions().get::<ForwardedFor>() {
        extensions.insert(*forwarded);
    }
    let client = Client { connection, extensions, is_rejected: false };
    let upgrade = hyper::upgrade::on(&mut request);
    shared.env.tasks.clone().spawn_until_stop("mqtt upgrade", async move {
        let Ok(Ok((stream, unparsed))) = upgrade.await.map(into_stream) else { return };
        let socket = Box::new(Socket::new(stream.with_permit(address), unparsed));
        Box::pin(connect::accept(shared, Link::WebSocket(socket), client)).await;
    });
    Ok(response)
}
