//! Resolves a host name once, checks every address, and connects to one of the checked addresses. A
//! second lookup could return a different address (DNS rebinding).

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use ipnet::IpNet;
use lru::LruCache;
use net::Net;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use wire::ErrorCode;
use wire::command::Refusal;

use super::rules;

/// Timeout for the DNS lookup and for connecting.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);
const LOOKUPS_MAX: NonZeroUsize = NonZeroUsize::new(256).expect("the value is non-zero");

/// The unfinished DNS lookups by host and port, each with its start.
type Lookups = LruCache<(String, u16), (Instant, Shared<BoxFuture<'static, Vec<SocketAddr>>>)>;

#[derive(Clone)]
pub(super) struct Connector {
    net: Arc<dyn Net>,
    /// The private networks that the connector may reach. `None` allows all addresses.
    allow: Option<Arc<[IpNet]>>,
    lookups: Arc<Mutex<Lookups>>,
}

impl Connector {
    pub(super) fn new(net: Arc<dyn Net>, allow: Option<Arc<[IpNet]>>) -> Self {
        Self { net, allow, lookups: Arc::new(Mutex::new(LruCache::sparse(LOOKUPS_MAX))) }
    }

    /// Concurrent connections share one lookup. Each occupies a blocking thread even after a timeout,
    /// so one unresponsive name server could otherwise take all of them.
    async fn lookup(&self, host: &str, port: u16) -> Vec<SocketAddr> {
        let key = (host.to_owned(), port);
        let start = || {
            let (net, host) = (self.net.clone(), host.to_owned());
            let lookup = async move { net.lookup(&host, port).await.unwrap_or_default() };
            (Instant::now(), lookup.boxed().shared())
        };
        let lookup = {
            let mut lookups = self.lookups.lock();
            let entry = lookups.get_or_insert_mut(key.clone(), start);
            if entry.0.elapsed() >= STEP_TIMEOUT {
                *entry = start();
            }
            entry.1.clone()
        };
        let Ok(addresses) = timeout(STEP_TIMEOUT, lookup).await else { return Vec::new() };
        self.lookups.lock().pop(&key);
        addresses
    }

    /// Resolves the URL's host and checks its addresses. The list is empty if the name does not
    /// resolve.
    pub(super) async fn resolve(&self, url: &Uri) -> Result<Vec<SocketAddr>, Refusal> {
        let (host, port) = rules::target(url)?;
        let addresses = self.lookup(host, port).await;
        let has_tls = url.scheme_str() == Some("https");
        let is_permitted = self.allow.as_ref().is_none_or(|allow| {
            (has_tls || !addresses.is_empty())
                && addresses.iter().all(|address| rules::permits(allow, address.ip(), has_tls))
        });
        is_permitted.then_some(addresses).ok_or_else(|| {
            Refusal::new(
                ErrorCode::BadRequest,
                "the URL must use https and resolve to a public address",
            )
        })
    }

    async fn connect(self, url: Uri) -> Result<Socket, Box<dyn Error + Send + Sync>> {
        let addresses = self.resolve(&url).await?;
        if addresses.is_empty() {
            return Err(io::Error::other("the host name does not resolve").into());
        }
        let connected = timeout(STEP_TIMEOUT, self.net.connect_any(&addresses)).await;
        Ok(Socket(TokioIo::new(connected.map_err(io::Error::from)??)))
    }
}

impl tower::Service<Uri> for Connector {
    type Response = Socket;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Socket, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.clone().connect(url))
    }
}

pub(super) struct Socket(TokioIo<net::Stream>);

impl Connection for Socket {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl Write for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
