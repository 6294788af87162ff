//! Transports carry the frames of a [session](crate::session) to and from its client. A transport
//! passes inbound frames to [`requests`](crate::session::requests) and writes out the
//! [outbox](crate::outbox). It contains no protocol logic.

mod closing;
mod flood;
mod http;
pub(crate) mod mqtt;
mod reader;
pub(crate) mod websocket;

use std::sync::Arc;

use axum::routing::get;
use axum::{Extension, Router};

use crate::admission::requests::OpensSession;
use crate::shared::Shared;
use websocket::upgrade::{self, IntoStream};

/// Returns the routes that open a session.
pub(crate) fn routes(into_stream: IntoStream) -> Router<Arc<Shared>> {
    Router::new()
        .route(
            "/v1/stream",
            get(move |state, request| upgrade::stream(state, request, into_stream))
                .layer(Extension(OpensSession::Upgraded)),
        )
        .route("/v1/mqtt", get(move |state, request| mqtt::upgrade(state, request, into_stream)))
        .route("/v1/events", get(http::events::events).layer(Extension(OpensSession::OverHttp)))
        .route("/v1/poll", get(http::poll::poll).layer(Extension(OpensSession::OverHttp)))
}
