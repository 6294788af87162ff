//! The requests of one HTTP connection: each is counted until its answer is complete, and a client
//! that sends many without waiting for answers gets no more of them.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::response::IntoResponse as _;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tower::Service as _;

use super::connections::{Connection, OpenRequest};
use super::http2::{Sending, Unsent};
use super::listener::FromLoopback;
use super::proxies::FromProxy;
use super::too_many_strangers;

/// Hands the requests of one connection to the [API](crate::api).
#[derive(Clone)]
pub(super) struct Requests {
    pub(super) router: Router,
    pub(super) connection: Arc<Connection>,
    /// The proxy whose connection it is, and who speaks for many on it.
    pub(super) shares: Option<FromProxy>,
    /// Its client is on this machine.
    pub(super) local: Option<FromLoopback>,
    /// Its address has sent too many strangers: it is told so, and no more.
    pub(super) is_refused: bool,
    /// Requests without a pause; then the connection closes.
    pub(super) pipelined_max: u32,
    /// Of HTTP/2: what its client has not taken yet.
    pub(super) unsent: Option<Arc<Unsent>>,
}

/// The body of an answer. The request is open until it is dropped, and over HTTP/2 until its last
/// piece is.
pub(super) struct Answer {
    body: Body,
    held: Held,
}

enum Held {
    Whole(#[expect(dead_code, reason = "held, not read")] OpenRequest),
    InPieces {
        sending: Arc<Sending>,
        /// What is left of the body's last frame.
        rest: Bytes,
    },
}

impl Answer {
    fn new(body: Body, open: OpenRequest, unsent: Option<Arc<Unsent>>) -> Self {
        let held = match unsent {
            None => Held::Whole(open),
            Some(unsent) => {
                Held::InPieces { sending: Sending::new(unsent, open), rest: Bytes::new() }
            }
        };
        Self { body, held }
    }

    fn rest(&self) -> usize {
        match &self.held {
            Held::Whole(_) => 0,
            Held::InPieces { rest, .. } => rest.len(),
        }
    }
}

impl hyper::service::Service<Request<Incoming>> for Requests {
    type Response = Response<Answer>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        let open = self.connection.request();
        let unsent = self.unsent.clone();
        let is_last = self.connection.pipelined() >= self.pipelined_max;
        request.extensions_mut().insert(self.connection.clone());
        if let Some(proxy) = self.shares {
            request.extensions_mut().insert(proxy);
        }
        if let Some(local) = self.local {
            request.extensions_mut().insert(local);
        }
        let (mut router, connection) = (self.router.clone(), self.connection.clone());
        let (is_refused, is_shared) = (self.is_refused, self.shares.is_some());
        Box::pin(async move {
            connection.turn().await;
            let mut response = match is_refused {
                true => too_many_strangers().into_response(),
                false => router.call(request).await?,
            };
            // The next request of a proxy is somebody else's.
            connection
                .set_throttled(!is_shared && response.status() == StatusCode::TOO_MANY_REQUESTS);
            let is_exhausted = connection.is_exhausted();
            if (is_last || is_refused || is_exhausted) && unsent.is_none() {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(response.map(|body| Answer::new(body, open, unsent)))
        })
    }
}

impl HttpBody for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, held } = &mut *self;
        loop {
            if let Held::InPieces { sending, rest } = held
                && !rest.is_empty()
            {
                return Poll::Ready(Some(Ok(Frame::data(sending.piece(rest)))));
            }
            let frame = ready!(Pin::new(&mut *body).poll_frame(cx));
            let data = match frame {
                Some(Ok(frame)) => frame.into_data(),
                other => return Poll::Ready(other),
            };
            match (data, &mut *held) {
                (Ok(data), Held::InPieces { rest, .. }) => *rest = data,
                (Ok(data), Held::Whole(_)) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                (Err(frame), _) => return Poll::Ready(Some(Ok(frame))),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.rest() == 0 && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (mut hint, rest) = (self.body.size_hint(), self.rest() as u64);
        if let Some(upper) = hint.upper() {
            hint.set_upper(upper + rest);
        }
        hint.set_lower(hint.lower() + rest);
        hint
    }
}
