//! HTTP/1.1 with connection pooling, over the sockets of the `net` crate.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ::http::{Method, Request, Response, StatusCode, Uri, header};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};

use crate::Trust;
use crate::endpoint::authority;

/// Maximum size of a response body, in bytes. Fits a page of 200 messages of 16 KiB each, with
/// headroom for JSON escapes.
const RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The result of one HTTP call.
pub(crate) enum CallResult {
    /// The server responded.
    Responded {
        /// The status code, which may be an error status.
        status: StatusCode,
        /// The complete body.
        body: Bytes,
    },
    /// No complete response was received. Contains a human-readable reason.
    NoResponse(String),
}

#[derive(Clone)]
pub(crate) struct Transport {
    client: Client<Connector, Full<Bytes>>,
    /// The value of the `Hearth-User` header, which accompanies the token.
    pub(super) acting_user: Option<Arc<str>>,
}

impl Transport {
    pub(crate) fn new(net: Arc<dyn net::Net>, trust: Trust) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(Duration::from_secs(10))
            .build(Connector { net, trust });
        Self { client, acting_user: None }
    }

    pub(crate) async fn call(
        &self,
        url: &str,
        method: Method,
        path: &str,
        token: &str,
        body: Option<Bytes>,
    ) -> CallResult {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", url.trim_end_matches('/')))
            .header(header::AUTHORIZATION, format!("Bearer {token}"));
        if let Some(user) = &self.acting_user {
            request = request.header(wire::client::ACTING_USER_HEADER, &**user);
        }
        if body.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        self.send(request, body.unwrap_or_default()).await
    }

    /// Sends a request without adding a token, so it is safe to use with any host.
    pub(crate) async fn send(&self, request: ::http::request::Builder, body: Bytes) -> CallResult {
        let request = match request.body(body) {
            Ok(request) => request,
            Err(error) => return CallResult::NoResponse(format!("invalid request: {error}")),
        };
        let response = match self.open(request).await {
            Ok(response) => response,
            Err(reason) => return CallResult::NoResponse(reason),
        };
        let (head, body) = response.into_parts();
        match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
            Ok(body) => CallResult::Responded { status: head.status, body: body.to_bytes() },
            Err(error) => {
                CallResult::NoResponse(format!("failed to read the response body: {error}"))
            }
        }
    }

    /// Sends a request and returns as soon as the response head arrives.
    pub(crate) async fn open(&self, request: Request<Bytes>) -> Result<Response<Incoming>, String> {
        self.start(request).await.map_err(|error| root_cause(&error))
    }

    /// Not `async`, so that hyper's client is compiled once, here, and not in every calling crate.
    fn start(&self, request: Request<Bytes>) -> ResponseFuture {
        self.client.request(request.map(Full::new))
    }
}

/// Returns the message of the root cause, since hyper's top-level errors are uninformative.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut deepest = error;
    while let Some(source) = deepest.source() {
        deepest = source;
    }
    deepest.to_string()
}

#[derive(Clone)]
struct Connector {
    net: Arc<dyn net::Net>,
    trust: Trust,
}

impl tower::Service<Uri> for Connector {
    type Response = Socket;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Socket>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (net, trust) = (self.net.clone(), self.trust.clone());
        Box::pin(async move {
            let stream = connect(&*net, &trust, &uri.to_string()).await?;
            Ok(Socket(TokioIo::new(stream)))
        })
    }
}

/// Connects to `http://host:port` or `https://host:port`, at any of the host's addresses.
/// Uses TLS for `https`. Cancel safe.
///
/// # Errors
/// Fails if no address accepts the connection or the host's certificate cannot be verified.
pub async fn connect(net: &dyn net::Net, trust: &Trust, url: &str) -> io::Result<net::Stream> {
    let edge = authority(url)
        .map_err(|reason| io::Error::new(io::ErrorKind::InvalidInput, format!("{url} {reason}")))?;
    let stream = net.connect_any(&net.lookup(&edge.host, edge.port).await?).await?;
    if edge.tls { trust.handshake(&edge.host, stream).await } else { Ok(stream) }
}

/// Adapts a stream to hyper's connection traits.
struct Socket(TokioIo<net::Stream>);

impl Connection for Socket {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl hyper::rt::Read for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: hyper::rt::ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl hyper::rt::Write for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
