//! Takes connections and speaks HTTP/1.1 or HTTP/2 on them until they become a session or end.
//!
//! Not `axum::serve`: that has no deadlines and no bound on connections, so a few thousand silent
//! ones would keep everybody out.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::time::Instant;

use super::addresses::{Counted, Stranger, TooMany};
use super::client::Client;
use super::connections::{Connection, Connections};
use super::http2;
use super::paced_io::{Deadlines, PacedIo};
use super::proxies::{self, FromProxy, ProxiesTell};
use super::requests::Requests;
use super::tls::Http;
use crate::shared::Shared;

/// Head of a request, bytes: a token may have 8 KiB.
pub(super) const HEAD_BYTES_MAX: usize = 24 * 1024;
/// Pause when the process has no descriptors left.
const PAUSE: Duration = Duration::from_millis(50);
/// However busy the edge is, it accepts one connection in so long.
const ACCEPT_INTERVAL_MAX: Duration = Duration::from_micros(500);

/// Accepts until the edge stops.
pub(crate) async fn accept(shared: Arc<Shared>, mut listener: net::Listener, router: Router) {
    let connections = Connections::new(shared.limits.http_connections);
    let mut overdue = 0;
    loop {
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            // One that was gone before we took it.
            Err(error) if is_of_one(&error) => continue,
            Err(error) => {
                tracing::warn!(%error, "cannot accept");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        let proxy = shared.proxies.tells(from.ip());
        let admission = match proxy {
            Some(_) => Some(Admission::default()),
            None => Admission::of(&shared, from.ip()),
        };
        let Some(admission) = admission else { continue };
        let connection = connections.take().await;
        let came = Came { stream, from: from.ip(), proxy, admission };
        let served = serve(shared.clone(), router.clone(), connection, came);
        shared.tasks.spawn_until_stop("connection", served);
        overdue = if overdue == 0 { give_way().await } else { overdue - 1 };
    }
}

/// Lets sessions go first, so that a burst of connections does not stand before them in one piece.
/// Returns how many connections may follow at once, to make up for the wait.
async fn give_way() -> u128 {
    let began = Instant::now();
    tokio::task::yield_now().await;
    began.elapsed().as_micros() / ACCEPT_INTERVAL_MAX.as_micros()
}

/// A connection that was accepted.
struct Came {
    stream: net::Stream,
    from: IpAddr,
    /// How it tells for whom it speaks, if it is a proxy's.
    proxy: Option<ProxiesTell>,
    admission: Admission,
}

/// The client is on this machine: an extension of its requests.
#[derive(Clone, Copy)]
pub(crate) struct FromLoopback;

/// How a connection stands with its address. By default it counts for none.
#[derive(Default)]
struct Admission {
    counted: Counted,
    stranger: Option<Stranger>,
    /// One stranger too many.
    is_refused: bool,
}

impl Admission {
    /// None when the connection is to be closed at once.
    fn of(shared: &Shared, address: IpAddr) -> Option<Self> {
        let Ok(counted) = shared.addresses.connect(address) else {
            note_refused("address");
            return None;
        };
        match shared.addresses.arrive(address) {
            Ok(stranger) => Some(Self { counted, stranger: Some(stranger), is_refused: false }),
            Err(TooMany) => {
                note_refused("stranger");
                let told = Self { counted, stranger: None, is_refused: true };
                shared.addresses.may_tell().then_some(told)
            }
        }
    }
}

/// One connection, until it ends, becomes a session or gives way to another one.
async fn serve(shared: Arc<Shared>, router: Router, connection: Arc<Connection>, came: Came) {
    let local = (came.proxy.is_none() && came.from.is_loopback()).then_some(FromLoopback);
    let shares = (came.proxy == Some(ProxiesTell::ForwardedFor)).then_some(FromProxy(came.from));
    let entered = tokio::select! {
        entered = Box::pin(enter(&shared, came)) => entered,
        () = connection.evicted() => return,
    };
    let Some((client, http, admission)) = entered else { return };
    connection.counts(admission.stranger);
    let deadlines = Deadlines::new(&shared.limits);
    let pipelined_max = shared.limits.http_pipelined;
    let requests = Requests {
        router,
        connection: connection.clone(),
        shares,
        local,
        is_refused: admission.is_refused,
        pipelined_max,
        unsent: None,
    };
    if http == Http::Two {
        let io = PacedIo::unwatched(client, connection.clone(), deadlines);
        let (tasks, limits) = (shared.tasks.clone(), &shared.limits);
        let served = http2::serve(tasks, connection.clone(), io, requests, limits);
        tokio::select! {
            () = Box::pin(served) => {}
            () = connection.evicted() => {}
        }
        return;
    }
    drop(shared);
    let io = PacedIo::new(client, connection.clone(), deadlines);
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(None)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(io), requests)
        .with_upgrades();
    tokio::select! {
        // A client that breaks off, or sends what is no HTTP, has been answered by hyper where that
        // was possible.
        served = served => if let Err(error) = served {
            tracing::trace!(%error, "connection ended");
        },
        () = connection.evicted() => {}
    }
}

/// What comes before HTTP: the word of a proxy, then TLS. None when that is not as it must be.
async fn enter(shared: &Shared, came: Came) -> Option<(Client, Http, Admission)> {
    let Came { mut stream, proxy, mut admission, .. } = came;
    let within = shared.limits.http_head;
    if proxy == Some(ProxiesTell::ProxyV2) {
        let told = tokio::time::timeout(within, proxies::read_header(&mut stream)).await;
        let Ok(Ok(told)) = told else {
            note_refused("proxy");
            return None;
        };
        if let Some(client) = told {
            admission = Admission::of(shared, client)?;
        }
    }
    let (stream, http) = match &shared.handshakes {
        Some(handshakes) => handshakes.make(stream, within).await?,
        None => (stream, Http::One),
    };
    Some((Client::new(stream, admission.counted.take()), http, admission))
}

fn note_refused(reason: &'static str) {
    metrics::counter!("hearth_edge_connections_refused_total", "reason" => reason).increment(1);
}

/// Whether only that one connection failed, and not the listener or the process.
fn is_of_one(error: &io::Error) -> bool {
    use io::ErrorKind::{
        ConnectionAborted, ConnectionRefused, ConnectionReset, InvalidInput, NotConnected,
    };
    matches!(
        error.kind(),
        ConnectionAborted | ConnectionRefused | ConnectionReset | InvalidInput | NotConnected
    )
}
