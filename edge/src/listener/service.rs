//! Tracks the requests of one HTTP connection until their responses are complete, and closes a
//! connection that pipelines too many.

use std::convert::Infallible;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::response::IntoResponse as _;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tower::Service as _;
use wire::NodeId;

use super::http2::{ResponseInFlight, UnsentResponses};
use super::measurement::Measurement;
use super::proxies::Proxies;
use super::spans;
use crate::admission::connections::Connection;
use crate::admission::requests::{RequestPermits, RequestPools};
use crate::admission::too_many_unauthenticated;
use crate::extract::authenticate::{ForwardedFor, FromLoopback};
use crate::problem::Refused;
use crate::send_metrics::SendMetrics;

/// Passes the requests of one connection to the router.
#[derive(Clone)]
pub(super) struct RequestService {
    pub(super) router: Router,
    pub(super) node: NodeId,
    pub(super) connection: Arc<Connection>,
    pub(super) sends: Arc<SendMetrics>,
    pub(super) pools: Arc<RequestPools>,
    /// The peer's address, or the client's if the peer is a proxy that uses the PROXY protocol.
    pub(super) address: IpAddr,
    /// The proxy's address and the trusted networks, if clients share this connection through
    /// `X-Forwarded-For`.
    pub(super) forwarded_by: Option<(IpAddr, Arc<Proxies>)>,
    pub(super) local: Option<FromLoopback>,
    /// Whether the address has too many unauthenticated connections. Requests then get only a 429.
    pub(super) is_rejected: bool,
    /// The number of pipelined requests after which the connection is closed.
    pub(super) pipelined_max: u32,
    pub(super) keep_alive: Arc<AtomicBool>,
    /// The responses in flight. Set only for HTTP/2.
    pub(super) unsent: Option<Arc<UnsentResponses>>,
}

/// A response body that keeps its request open until it is dropped or, for HTTP/2, until its last
/// chunk is.
pub(super) struct ResponseBody {
    body: Body,
    open: Arc<RequestPermits>,
    tracking: Tracking,
}

enum Tracking {
    Whole,
    Chunked {
        in_flight: Arc<ResponseInFlight>,
        /// The unsent part of the body's current frame.
        rest: Bytes,
    },
}

impl ResponseBody {
    fn new(body: Body, open: Arc<RequestPermits>, unsent: Option<Arc<UnsentResponses>>) -> Self {
        let tracking = match unsent {
            None => Tracking::Whole,
            Some(unsent) => Tracking::Chunked {
                in_flight: ResponseInFlight::new(unsent, open.clone()),
                rest: Bytes::new(),
            },
        };
        Self { body, open, tracking }
    }

    fn unsent_len(&self) -> usize {
        match &self.tracking {
            Tracking::Whole => 0,
            Tracking::Chunked { rest, .. } => rest.len(),
        }
    }
}

impl hyper::service::Service<Request<Incoming>> for RequestService {
    type Response = Response<ResponseBody>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        let (mut address, is_shared) = (self.address, self.forwarded_by.is_some());
        if let Some((proxy, proxies)) = &self.forwarded_by {
            let client = proxies.forwarded_for(*proxy, request.headers());
            request.extensions_mut().insert(ForwardedFor(client));
            address = client.unwrap_or(address);
        }
        let open = RequestPermits::begin(&self.pools, &self.connection, address, is_shared);
        let unsent = self.unsent.clone();
        let is_last = self.connection.pipelined() >= self.pipelined_max;
        request.extensions_mut().insert(self.connection.clone());
        request.extensions_mut().insert(open.clone());
        if let Some(local) = self.local {
            request.extensions_mut().insert(local);
        }
        let (mut router, connection) = (self.router.clone(), self.connection.clone());
        let (is_rejected, keep_alive) = (self.is_rejected, self.keep_alive.clone());
        let span = spans::start(&request, &self.node);
        let measurement = Measurement::start(&mut request, &self.sends);
        Box::pin(async move {
            connection.wait_for_priority().await;
            let mut response = match is_rejected {
                true => too_many_unauthenticated().into_response(),
                false => tokio::select! {
                    biased;
                    response = telemetry::trace::scope(span.context(), router.call(request)) => response?,
                    refusal = open.evicted() => Refused::from(refusal).into_response(),
                },
            };
            spans::finish(span, response.status());
            measurement.finish(&response);
            let is_retry = [StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE]
                .contains(&response.status());
            if is_retry && let Some(delay) = open.reject() {
                tokio::time::sleep(delay).await;
            }
            open.begin_response();
            // Do not throttle a shared connection, whose next request may be another client's.
            connection
                .set_throttled(!is_shared && response.status() == StatusCode::TOO_MANY_REQUESTS);
            let is_exhausted = connection.is_exhausted();
            let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
            if is_upgrade {
                connection.mark_upgraded();
            }
            let is_leaving = !keep_alive.load(Ordering::Relaxed);
            if is_leaving && let Some(unsent) = &unsent {
                unsent.go_away.notify_one();
            }
            let is_final = is_last || is_rejected || is_exhausted || is_leaving;
            if is_final && unsent.is_none() && !is_upgrade {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(response.map(|body| ResponseBody::new(body, open, unsent)))
        })
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, open, tracking } = &mut *self;
        if open.is_response_aborted(cx.waker()) {
            // With HTTP/2 this resets only the request's own stream.
            return Poll::Ready(Some(Err(axum::Error::new("the request was evicted"))));
        }
        loop {
            if let Tracking::Chunked { in_flight, rest } = tracking
                && !rest.is_empty()
            {
                return Poll::Ready(Some(Ok(Frame::data(in_flight.chunk(rest)))));
            }
            let frame = ready!(Pin::new(&mut *body).poll_frame(cx));
            let data = match frame {
                Some(Ok(frame)) => frame.into_data(),
                other => return Poll::Ready(other),
            };
            match (data, &mut *tracking) {
                (Ok(data), Tracking::Chunked { rest, .. }) => *rest = data,
                (Ok(data), Tracking::Whole) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                (Err(frame), _) => return Poll::Ready(Some(Ok(frame))),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.unsent_len() == 0 && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (mut hint, rest) = (self.body.size_hint(), self.unsent_len() as u64);
        if let Some(upper) = hint.upper() {
            hint.set_upper(upper + rest);
        }
        hint.set_lower(hint.lower() + rest);
        hint
    }
}
