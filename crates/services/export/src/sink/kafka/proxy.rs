//! A SOCKS5 proxy (RFC 1928) on loopback that connects only to a zone's allowed hosts. The Kafka
//! client follows the brokers that its cluster advertises, and a proxy is its only hook for
//! checking them before it connects.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use net::{Listener, Net as _, OsNet, Stream};
use parking_lot::Mutex;
use service::egress::ZoneHosts;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::sink::REQUEST_TIMEOUT;

/// The client opens one connection per partition. Further connections are closed.
const CONNECTIONS_MAX: usize = 4_096;

const VERSION: u8 = 5;
const NO_AUTHENTICATION: u8 = 0;
/// The start of a request to connect. The client sends IP addresses as names too.
const CONNECT_TO_NAME: [u8; 4] = [VERSION, 1, 0, 3];
const SUCCEEDED: u8 = 0;
const NOT_ALLOWED: u8 = 2;
const HOST_UNREACHABLE: u8 = 4;

/// Dropping the proxy closes its connections.
pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    filter: Arc<Filter>,
    _task: JoinSet<()>,
}

struct Filter {
    hosts: ZoneHosts,
    /// The client's errors contain only the code of the reply.
    last_failure: Mutex<Option<String>>,
}

impl Proxy {
    pub(super) async fn start(hosts: ZoneHosts) -> io::Result<Self> {
        let listener = OsNet.listen((Ipv4Addr::LOCALHOST, 0).into()).await?;
        let address = listener.local_addr()?;
        let filter = Arc::new(Filter { hosts, last_failure: Mutex::default() });
        let mut task = JoinSet::new();
        task.spawn(serve(listener, filter.clone()));
        Ok(Self { address, filter, _task: task })
    }

    /// Returns the reason for the last connection that has failed since the previous call.
    pub(super) fn take_failure(&self) -> Option<String> {
        self.filter.last_failure.lock().take()
    }
}

/// Ends if the listener fails. The sink's next write then fails, and it starts a new proxy.
async fn serve(mut listener: Listener, filter: Arc<Filter>) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        if connections.len() < CONNECTIONS_MAX {
            connections.spawn(relay(client, filter.clone()));
        }
    }
}

async fn relay(mut client: Stream, filter: Arc<Filter>) -> io::Result<()> {
    let (host, port) = timeout(REQUEST_TIMEOUT, read_request(&mut client)).await??;
    if !filter.hosts.allows(&host) {
        *filter.last_failure.lock() = Some(format!(
            "the cluster advertises the broker {host}, which [egress.zones] {} does not list: \
             add it and restart the export, or remove the broker",
            filter.hosts.zone_name()
        ));
        return reply(&mut client, NOT_ALLOWED).await;
    }
    let mut broker = match timeout(REQUEST_TIMEOUT, connect(&host, port)).await? {
        Ok(broker) => broker,
        Err(error) => {
            *filter.last_failure.lock() = Some(format!("cannot connect to {host}:{port}: {error}"));
            return reply(&mut client, HOST_UNREACHABLE).await;
        }
    };
    reply(&mut client, SUCCEEDED).await?;
    tokio::io::copy_bidirectional(&mut client, &mut broker).await.map(drop)
}

/// Answers the greeting, and returns the host and the port of the request that follows it.
async fn read_request(client: &mut Stream) -> io::Result<(String, u16)> {
    expect(client, [VERSION]).await?;
    let _methods = read_counted(client).await?;
    client.write_all(&[VERSION, NO_AUTHENTICATION]).await?;
    expect(client, CONNECT_TO_NAME).await?;
    let host = String::from_utf8(read_counted(client).await?).map_err(io::Error::other)?;
    Ok((host, client.read_u16().await?))
}

async fn expect<const N: usize>(client: &mut Stream, expected: [u8; N]) -> io::Result<()> {
    let mut actual = [0; N];
    client.read_exact(&mut actual).await?;
    if actual == expected { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
}

/// Reads a field that starts with one byte for its length.
async fn read_counted(client: &mut Stream) -> io::Result<Vec<u8>> {
    let mut field = vec![0; client.read_u8().await?.into()];
    client.read_exact(&mut field).await?;
    Ok(field)
}

/// The reply ends with the proxy's own IPv4 address and port, which the client ignores.
async fn reply(client: &mut Stream, code: u8) -> io::Result<()> {
    client.write_all(&[VERSION, code, 0, 1, 0, 0, 0, 0, 0, 0]).await
}

async fn connect(host: &str, port: u16) -> io::Result<Stream> {
    OsNet.connect_any(&OsNet.lookup(host, port).await?).await
}
