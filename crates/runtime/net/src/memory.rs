//! An in-memory network for tests that run on tokio's paused clock.
//!
//! A paused clock advances whenever every task is idle, so it would skip past datagrams that are
//! still inside the kernel. Here a datagram in flight is a timer, which the clock does wait for.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep};

use crate::conditions::{Conditions, Delivery, Gate};
use crate::tcp::VirtualListener;
use crate::{Listener, Net, Stream, Udp, VirtualUdp};

/// The minimum latency. Without it, two nodes that keep answering each other would stop the clock.
const LATENCY_MIN: Duration = Duration::from_millis(1);

/// The receive queue of every socket in this process.
static INBOXES: Mutex<BTreeMap<SocketAddr, Inbox>> = Mutex::new(BTreeMap::new());

/// The accept queue of every listener in this process.
static LISTENERS: Mutex<BTreeMap<SocketAddr, mpsc::Sender<Stream>>> = Mutex::new(BTreeMap::new());
const BACKLOG: usize = 128;
const STREAM_BUFFER_BYTES: usize = 64 * 1024;

/// Creates the in-memory sockets of one region. TCP has no latency or faults, and name lookups
/// are not supported.
#[derive(Clone, Debug)]
pub struct MemoryNet {
    conditions: Conditions,
    region: u16,
}

impl MemoryNet {
    /// Datagrams are subject to the cuts, delays and losses in `conditions`.
    #[must_use]
    pub fn new(conditions: Conditions, region: u16) -> Self {
        Self { conditions, region }
    }

    /// Returns the number of datagrams that have been sent to a socket.
    #[must_use]
    pub fn datagrams_to(address: SocketAddr) -> u64 {
        INBOXES.lock().get(&address).map_or(0, |inbox| inbox.count)
    }
}

#[async_trait::async_trait]
impl Net for MemoryNet {
    /// Binding port 0 allocates a new IP address too, so that per-address limits apply per node.
    fn udp(&self, mut bind: SocketAddr) -> io::Result<Udp> {
        static NEXT: AtomicU32 = AtomicU32::new(Ipv4Addr::new(127, 1, 0, 1).to_bits());
        if bind.port() == 0 {
            bind = (Ipv4Addr::from_bits(NEXT.fetch_add(1, Ordering::Relaxed)), 7400).into();
        }
        let mut inboxes = INBOXES.lock();
        if inboxes.contains_key(&bind) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let timer = Box::pin(tokio::time::sleep(Duration::ZERO));
        inboxes.insert(bind, Inbox { queue: BTreeMap::new(), count: 0, timer, reader: None });
        let gate = self.conditions.register(bind, self.region);
        Ok(Udp::Virtual(Box::new(Socket { address: bind, gate })))
    }

    async fn listen(&self, address: SocketAddr) -> io::Result<Listener> {
        let (sender, backlog) = mpsc::channel(BACKLOG);
        LISTENERS.lock().insert(address, sender);
        Ok(Listener::virtual_listener(Acceptor { address, backlog }))
    }

    async fn connect(&self, to: SocketAddr) -> io::Result<Stream> {
        let (near, far) = tokio::io::duplex(STREAM_BUFFER_BYTES);
        let queued = LISTENERS.lock().get(&to).and_then(|it| it.try_send(Stream::boxed(far)).ok());
        queued.ok_or(io::ErrorKind::ConnectionRefused)?;
        Ok(Stream::boxed(near))
    }

    async fn lookup(&self, _: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

struct Acceptor {
    address: SocketAddr,
    backlog: mpsc::Receiver<Stream>,
}

#[async_trait::async_trait]
impl VirtualListener for Acceptor {
    async fn accept(&mut self) -> io::Result<(Stream, SocketAddr)> {
        let stream = self.backlog.recv().await.ok_or(io::ErrorKind::AddrInUse)?;
        Ok((stream, (Ipv4Addr::LOCALHOST, 0).into()))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

struct Inbox {
    /// Source and payload, ordered by arrival time and then by `count`.
    queue: BTreeMap<(Instant, u64), (SocketAddr, Vec<u8>)>,
    count: u64,
    timer: Pin<Box<Sleep>>,
    reader: Option<Waker>,
}

#[derive(Debug)]
struct Socket {
    address: SocketAddr,
    gate: Gate,
}

impl VirtualUdp for Socket {
    fn send(&self, to: SocketAddr, datagram: &[u8]) -> io::Result<()> {
        let delivery = self.gate.conditions().delivery(self.gate.region(), to, datagram.len());
        if let Delivery::Arrives(delay) = delivery
            && let Some(inbox) = INBOXES.lock().get_mut(&to)
        {
            inbox.count += 1;
            let due = Instant::now() + delay.max(LATENCY_MIN);
            inbox.queue.insert((due, inbox.count), (self.address, datagram.to_vec()));
            if let Some(reader) = inbox.reader.take() {
                reader.wake();
            }
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        let mut inboxes = INBOXES.lock();
        let inbox = inboxes.get_mut(&self.address).expect("an inbox lives as long as its socket");
        inbox.reader = Some(cx.waker().clone());
        let Some(first) = inbox.queue.first_entry() else { return Poll::Pending };
        let (due, _) = *first.key();
        if due > Instant::now() {
            inbox.timer.as_mut().reset(due);
            ready!(inbox.timer.as_mut().poll(cx));
        }
        let (from, datagram) = first.remove();
        let length = datagram.len().min(buf.len());
        buf[..length].copy_from_slice(&datagram[..length]);
        Poll::Ready(Ok((length, from)))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // Dropping the reader's waker can drop another socket, so release the lock first.
        let inbox = INBOXES.lock().remove(&self.address);
        drop(inbox);
    }
}
