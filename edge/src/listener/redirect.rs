//! Redirects plain HTTP to a fixed `https` origin, for people who type a bare host name.
//!
//! It serves no other content and ignores `Host`. Its connections have their own small limit, so
//! they cannot displace those of sessions.

use std::future::ready;
use std::time::Duration;

use http::uri::PathAndQuery;
use http::{Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use limits::KeyedSemaphore;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;

use super::{ACCEPT_BACKOFF, HEAD_BYTES_MAX};

/// Further connections wait in the kernel's queue.
const CONNECTIONS_MAX: usize = 128;
/// Further connections of an address are closed.
const CONNECTIONS_PER_ADDRESS_MAX: u32 = 16;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Redirects every request to its path at `origin`, which has no trailing slash. Never returns.
pub async fn redirect_to_https(mut socket: net::Listener, origin: String) {
    let addresses = KeyedSemaphore::default();
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok((stream, from)) = socket.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        if let Some(permit) = addresses.try_acquire(from.ip(), CONNECTIONS_PER_ADDRESS_MAX) {
            let serving = serve(stream, origin.clone());
            connections.spawn(async move {
                serving.await;
                drop(permit);
            });
        }
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, origin: String) {
    let service = service_fn(move |request: Request<Incoming>| {
        let path = request.uri().path_and_query().map(PathAndQuery::as_str);
        let path = path.filter(|it| it.starts_with('/')).unwrap_or("/");
        // With 308, a client that posts passwords in plain text would keep working unnoticed.
        let response = Response::builder()
            .status(StatusCode::MOVED_PERMANENTLY)
            .header(header::LOCATION, format!("{origin}{path}"));
        ready(response.body(String::new()))
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .header_read_timeout(None)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    // An error concerns only the client that caused it.
    _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn exchange(request: &str) -> String {
        let (mut client, server) = tokio::io::duplex(4_096);
        client.write_all(request.as_bytes()).await.unwrap();
        serve(server, "https://chat.test".to_owned()).await;
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test(start_paused = true)]
    async fn a_redirect_keeps_the_path_and_never_leaves_the_origin() {
        for (target, path) in [("/a?b=c", "/a?b=c"), ("http://evil.test/a", "/a"), ("*", "/")] {
            let response =
                exchange(&format!("GET {target} HTTP/1.1\r\nhost: evil.test\r\n\r\n")).await;
            assert!(response.starts_with("HTTP/1.1 301"), "{response}");
            assert!(response.contains(&format!("location: https://chat.test{path}\r\n")));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unfinished_request_is_disconnected() {
        assert_eq!(exchange("GET /").await, "");
    }
}
