//! A plaintext CQL proxy that counts requests and emulates the distance between regions.
//!
//! It delays a request by one round trip if its consistency level spans datacenters, by two if it
//! is a conditional write, and by one more if the client is in another region. Replication between
//! the servers is not delayed.
//!
//! The proxy listens on its server's address. The driver uses its contact point's port for every
//! server that it discovers, so all of its connections pass through a proxy.

mod frames;

use std::collections::{BTreeMap, HashMap};
use std::io::{self, BufReader, Write as _};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use self::frames::{Frame, Statement};

/// The port on which a proxy listens.
pub const PORT: u16 = 9242;
/// The protocol allows this many outstanding requests per connection.
const STREAMS_MAX: usize = 32_768;

/// Counts of the prepared statements that clients have executed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// A batch counts as one, for its first statement.
    pub requests: usize,
    pub statements: usize,
    /// The distinct partitions that each request accesses.
    pub partitions: usize,
}

/// A proxy, which accepts connections until it is dropped.
pub struct Proxy(Arc<Shared>);

struct Shared {
    server: SocketAddr,
    round_trip: Mutex<Duration>,
    state: Mutex<State>,
    released: Condvar,
}

#[derive(Default)]
struct State {
    prepared: HashMap<Vec<u8>, Statement>,
    counts: BTreeMap<String, Counts>,
    warnings: usize,
    is_holding: bool,
    is_dropped: bool,
}

/// The texts of a connection's outstanding `PREPARE` requests, by stream.
type Preparing = Mutex<HashMap<u16, String>>;

impl Proxy {
    /// Starts a proxy for the plaintext port `server`. The caller must be on the server's host.
    #[must_use]
    pub fn start(server: SocketAddr, round_trip: Duration) -> Self {
        let listener = TcpListener::bind((server.ip(), PORT)).expect("the proxy's port is free");
        let (state, released) = Default::default();
        let shared = Arc::new(Shared { server, round_trip: round_trip.into(), state, released });
        let proxy = Self(Arc::clone(&shared));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if shared.state.lock().is_dropped {
                    break;
                }
                let shared = Arc::clone(&shared);
                thread::spawn(move || shared.serve(&client));
            }
        });
        proxy
    }

    /// Returns the counts by operation and table, such as `write shard_log`.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<String, Counts> {
        self.0.state.lock().counts.clone()
    }

    /// Returns the number of responses with a warning, for example about the size of a batch.
    #[must_use]
    pub fn warnings(&self) -> usize {
        self.0.state.lock().warnings
    }

    /// Sets the counts and the number of warnings to zero.
    pub fn reset(&self) {
        let mut state = self.0.state.lock();
        (state.counts, state.warnings) = Default::default();
    }

    /// Changes the emulated round trip between regions.
    pub fn set_round_trip(&self, round_trip: Duration) {
        *self.0.round_trip.lock() = round_trip;
    }

    /// While set, requests that cross regions are counted but not forwarded. The counts then show
    /// what a client sends within one round trip, however slow the machine is.
    pub fn hold(&self, is_holding: bool) {
        self.0.state.lock().is_holding = is_holding;
        self.0.released.notify_all();
    }
}

/// Frees the port, because the next test's server gets the same address.
impl Drop for Proxy {
    fn drop(&mut self) {
        self.0.state.lock().is_dropped = true;
        // Wakes the thread that accepts connections.
        _ = TcpStream::connect((self.0.server.ip(), PORT));
    }
}

impl Shared {
    fn serve(&self, client: &TcpStream) -> io::Result<()> {
        let server = TcpStream::connect(self.server)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let distance = usize::from(is_remote(client.peer_addr()?.ip(), self.server.ip()));
        let (writer, preparing) = (&Mutex::new(&server), Preparing::default());
        let close = || [client, &server].iter().for_each(|it| _ = it.shutdown(Shutdown::Both));
        thread::scope(|scope| {
            scope.spawn(|| {
                _ = self.forward_responses(&server, client, &preparing);
                close();
            });
            // With one queue per number of round trips, each queue is ordered by due time.
            let queues = [0, 1, 2, 3].map(|round_trips| {
                let (queue, requests) = sync_channel(STREAMS_MAX);
                scope.spawn(move || self.forward_requests(requests, round_trips, writer));
                queue
            });
            let mut requests = BufReader::new(client);
            while let Ok(frame) = Frame::read(&mut requests) {
                preparing.lock().extend(frame.text_to_prepare().map(|text| (frame.stream(), text)));
                let round_trips = self.count(&frame).map_or(0, |needed| needed + distance);
                _ = queues[round_trips].send((Instant::now(), frame));
            }
            close();
        });
        Ok(())
    }

    /// Counts a request for prepared statements, and returns the round trips of its coordinator.
    fn count(&self, frame: &Frame) -> Option<usize> {
        let mut state = self.state.lock();
        let request = frame.execution(&state.prepared)?;
        for (n, (label, partitions)) in request.statements.into_iter().enumerate() {
            let counts = state.counts.entry(label).or_default();
            counts.requests += usize::from(n == 0);
            counts.statements += 1;
            counts.partitions += partitions;
        }
        Some(request.round_trips)
    }

    fn forward_requests(
        &self,
        requests: Receiver<(Instant, Frame)>,
        round_trips: u32,
        server: &Mutex<&TcpStream>,
    ) -> io::Result<()> {
        for (received, frame) in requests {
            let delay = *self.round_trip.lock() * round_trips;
            thread::sleep(delay.saturating_sub(received.elapsed()));
            self.released.wait_while(&mut self.state.lock(), |it| it.is_holding && round_trips > 0);
            server.lock().write_all(&frame.0)?;
        }
        Ok(())
    }

    fn forward_responses(
        &self,
        server: &TcpStream,
        mut client: &TcpStream,
        preparing: &Preparing,
    ) -> io::Result<()> {
        let mut responses = BufReader::new(server);
        loop {
            let frame = Frame::read(&mut responses)?;
            let text = preparing.lock().remove(&frame.stream());
            let mut state = self.state.lock();
            state.prepared.extend(text.and_then(|text| frame.prepared(&text)));
            state.warnings += usize::from(frame.has_warning());
            drop(state);
            client.write_all(&frame.0)?;
        }
    }
}

/// Each region is one /24 [network](crate::hosts). On loopback, all clients have the same address.
fn is_remote(client: IpAddr, server: IpAddr) -> bool {
    let (IpAddr::V4(client), IpAddr::V4(server)) = (client, server) else { return false };
    !client.is_loopback() && client.octets()[..3] != server.octets()[..3]
}
