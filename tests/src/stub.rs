//! Loopback servers that take the place of an external service, such as a webhook receiver.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use http_body_util::BodyExt as _;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use net::Net as _;
use tokio::task::JoinSet;

/// A request with its whole body.
pub type Request = hyper::Request<Bytes>;

/// A server on a free port. Dropping it closes all its connections.
pub struct Stub {
    pub address: SocketAddr,
    accepted: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl Stub {
    /// Runs `serve` for each connection, concurrently.
    pub async fn tcp<F>(serve: impl Fn(net::Stream) -> F + Send + 'static) -> Self
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let mut listener = net::OsNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let accepted = Arc::new(AtomicUsize::new(0));
        let count = accepted.clone();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::SeqCst);
                connections.spawn(serve(stream));
            }
        });
        Self { address, accepted, _task: task }
    }

    /// Responds to each HTTP request with the status and the body that `respond` returns.
    pub async fn http<S, F>(state: Arc<S>, respond: fn(Arc<S>, Request) -> F) -> Self
    where
        S: Send + Sync + 'static,
        F: Future<Output = (u16, String)> + Send + 'static,
    {
        Self::tcp(move |stream| {
            let state = state.clone();
            let service = service_fn(move |request| exchange(state.clone(), respond, request));
            http1::Builder::new().serve_connection(TokioIo::new(stream), service)
        })
        .await
    }

    /// Never responds, and keeps each connection open until its client closes it.
    pub async fn silent() -> Self {
        Self::tcp(
            |mut stream| async move { tokio::io::copy(&mut stream, &mut tokio::io::sink()).await },
        )
        .await
    }

    /// Appends `path` to the server's origin.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Returns the number of connections accepted so far.
    #[must_use]
    pub fn accepted(&self) -> usize {
        self.accepted.load(Ordering::SeqCst)
    }
}

async fn exchange<S, F: Future<Output = (u16, String)>>(
    state: Arc<S>,
    respond: fn(Arc<S>, Request) -> F,
    request: hyper::Request<Incoming>,
) -> hyper::Result<hyper::Response<String>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let (status, body) = respond(state, Request::from_parts(head, body)).await;
    Ok(hyper::Response::builder().status(status).body(body).unwrap())
}
