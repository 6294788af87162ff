//! Real sockets with injected partitions, delays and packet loss. `hearth up` uses them.
//!
//! Without delays, the mesh keeps the OS socket and its offloads, and a partition drops datagrams
//! on receipt. With delays, every datagram to another region waits in a queue at the sender, which
//! preserves the order for each pair of regions. The queue is bounded and drops datagrams when
//! full, as a router does. TCP is not affected, because users are close to their edge.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::io::ReadBuf;
use tokio::net::UdpSocket;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::conditions::{Conditions, Delivery, Gate};
use crate::os::{OsNet, udp_socket};
use crate::{Listener, Net, Stream, Udp, VirtualUdp};

/// Maximum number of delayed datagrams per socket. Further datagrams are dropped. 16 Ki datagrams
/// of 1,200 bytes per 100 ms amount to 1.5 Gbit/s.
const IN_FLIGHT_MAX: usize = 16 * 1024;

/// A [`Net`] for the nodes of one region that applies the shared [`Conditions`].
#[derive(Clone, Debug)]
pub struct ConditionedNet {
    conditions: Conditions,
    region: u16,
    delays: bool,
}

impl ConditionedNet {
    /// Creates the network for the nodes of `region`. Partitions and packet loss always apply. The
    /// configured delays apply only if `delays` is set.
    #[must_use]
    pub fn new(conditions: Conditions, region: u16, delays: bool) -> Self {
        Self { conditions, region, delays }
    }
}

#[async_trait::async_trait]
impl Net for ConditionedNet {
    fn udp(&self, bind: SocketAddr) -> io::Result<Udp> {
        let socket = udp_socket(bind)?;
        let gate = self.conditions.register(socket.local_addr()?, self.region);
        if self.delays {
            return Ok(Udp::Virtual(Box::new(DelayedUdp::start(socket, gate)?)));
        }
        Ok(Udp::Os { socket, gate: Some(gate) })
    }

    async fn listen(&self, bind: SocketAddr) -> io::Result<Listener> {
        OsNet.listen(bind).await
    }

    async fn connect(&self, to: SocketAddr) -> io::Result<Stream> {
        OsNet.connect(to).await
    }

    async fn lookup(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        OsNet.lookup(host, port).await
    }
}

/// A socket that delays datagrams to other regions. Dropping it aborts its sender task.
#[derive(Debug)]
struct DelayedUdp {
    socket: Arc<UdpSocket>,
    gate: Gate,
    queue: Arc<Queue>,
    sender_task: tokio::task::JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Queue {
    pending: Mutex<DelayHeap>,
    /// Notified when a new datagram is due earlier than all queued ones.
    wakeup: Notify,
}

#[derive(Debug, Default)]
struct DelayHeap {
    heap: BinaryHeap<Reverse<DelayedDatagram>>,
    /// Due time of the last datagram queued for each region. A later datagram is never due earlier.
    last_due: HashMap<u16, Instant>,
    sent: u64,
}

/// A queued datagram. Ordered by due time, then by send order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DelayedDatagram {
    due: Instant,
    n: u64,
    to: SocketAddr,
    datagram: Box<[u8]>,
}

impl DelayHeap {
    /// Queues a datagram unless the queue is full. Returns whether the datagram is the next one
    /// due.
    fn push(&mut self, region: u16, due: Instant, to: SocketAddr, datagram: &[u8]) -> bool {
        if self.heap.len() >= IN_FLIGHT_MAX {
            return false;
        }
        let last = self.last_due.entry(region).or_insert(due);
        *last = due.max(*last);
        let due = *last;
        self.sent += 1;
        let first = self.heap.peek().is_none_or(|Reverse(delayed)| due < delayed.due);
        self.heap.push(Reverse(DelayedDatagram {
            due,
            n: self.sent,
            to,
            datagram: datagram.into(),
        }));
        first
    }

    fn pop_due(&mut self, now: Instant) -> Option<DelayedDatagram> {
        if self.heap.peek()?.0.due > now {
            return None;
        }
        self.heap.pop().map(|Reverse(delayed)| delayed)
    }
}

impl DelayedUdp {
    fn start(socket: std::net::UdpSocket, gate: Gate) -> io::Result<Self> {
        let socket = Arc::new(UdpSocket::from_std(socket)?);
        let queue = Arc::new(Queue::default());
        let sender_task = tokio::spawn(send_delayed(socket.clone(), queue.clone()));
        Ok(Self { socket, gate, queue, sender_task })
    }
}

/// Sends the queued datagrams in order as they become due.
async fn send_delayed(socket: Arc<UdpSocket>, queue: Arc<Queue>) {
    loop {
        let next = queue.pending.lock().heap.peek().map(|Reverse(delayed)| delayed.due);
        match next {
            None => queue.wakeup.notified().await,
            Some(due) => tokio::select! {
                () = tokio::time::sleep_until(due) => {}
                () = queue.wakeup.notified() => continue,
            },
        }
        let now = Instant::now();
        loop {
            let delayed = queue.pending.lock().pop_due(now);
            let Some(delayed) = delayed else { break };
            // A failed send counts as packet loss.
            let _ = socket.send_to(&delayed.datagram, delayed.to).await;
        }
    }
}

impl VirtualUdp for DelayedUdp {
    fn send(&self, to: SocketAddr, datagram: &[u8]) -> io::Result<()> {
        let conditions = self.gate.conditions();
        match conditions.delivery(self.gate.region(), to, datagram.len()) {
            Delivery::Lost => {}
            Delivery::Arrives(delay) => {
                // Without a delay, send immediately. If the socket is not ready, queue the datagram
                // until it is.
                let direct = delay.is_zero() && self.socket.try_send_to(datagram, to).is_ok();
                if !direct {
                    let region = conditions.region_of(to).unwrap_or(self.gate.region());
                    if self.queue.pending.lock().push(region, Instant::now() + delay, to, datagram)
                    {
                        self.queue.wakeup.notify_one();
                    }
                }
            }
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        loop {
            let mut read = ReadBuf::new(buf);
            match std::task::ready!(self.socket.poll_recv_from(cx, &mut read)) {
                // The sender has already applied packet loss, but a partition also drops datagrams
                // in flight.
                Ok(from) if !self.gate.is_cut(from) => {
                    return Poll::Ready(Ok((read.filled().len(), from)));
                }
                Ok(_) => {}
                // A closed port at the peer is not an error of this socket.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

impl Drop for DelayedUdp {
    fn drop(&mut self) {
        self.sender_task.abort();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use super::*;

    fn socket(conditions: &Conditions, region: u16) -> (Box<dyn VirtualUdp>, SocketAddr) {
        let net = ConditionedNet::new(conditions.clone(), region, true);
        let Udp::Virtual(socket) = net.udp("127.0.0.1:0".parse().unwrap()).unwrap() else {
            panic!("delays")
        };
        let addr = socket.local_addr().unwrap();
        (socket, addr)
    }

    async fn recv(socket: &dyn VirtualUdp) -> Vec<u8> {
        let mut buf = [0; 2048];
        let next = poll_fn(|cx| socket.poll_recv(cx, &mut buf));
        let (len, _) =
            tokio::time::timeout(Duration::from_secs(10), next).await.expect("no timeout").unwrap();
        buf[..len].to_vec()
    }

    #[tokio::test]
    async fn datagrams_to_another_region_arrive_late_and_in_order_even_when_the_delay_shrinks() {
        let conditions = Conditions::new(1);
        let ((near, _), (far, to)) = (socket(&conditions, 1), socket(&conditions, 2));
        let start = Instant::now();
        conditions.set_delay(1, 2, Duration::from_millis(80));
        near.send(to, b"first").unwrap();
        conditions.set_delay(1, 2, Duration::from_millis(1));
        near.send(to, b"second").unwrap();
        assert_eq!(recv(&*far).await, b"first");
        assert!(start.elapsed() >= Duration::from_millis(80));
        assert_eq!(recv(&*far).await, b"second");
    }

    #[tokio::test]
    async fn a_partition_also_drops_datagrams_in_flight() {
        let conditions = Conditions::new(1);
        let (far, to) = socket(&conditions, 2);
        let near = udp_socket("127.0.0.1:0".parse().unwrap()).unwrap();
        let gate = conditions.register(near.local_addr().unwrap(), 1);
        let near = DelayedUdp::start(near, gate).unwrap();
        conditions.set_delay(1, 2, Duration::from_millis(20));
        near.send(to, b"under way").unwrap();
        conditions.cut(1, 2);
        near.send(to, b"cut").unwrap();
        let arrived = async {
            while !near.queue.pending.lock().heap.is_empty() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), arrived).await.expect("no timeout");
        let nothing = poll_fn(|cx| far.poll_recv(cx, &mut [0; 64]));
        assert!(tokio::time::timeout(Duration::from_millis(100), nothing).await.is_err());
        conditions.heal(1, 2);
        near.send(to, b"healed").unwrap();
        assert_eq!(recv(&*far).await, b"healed");
    }

    #[test]
    fn a_full_queue_drops_the_newest_datagram() {
        let mut pending = DelayHeap::default();
        let (now, to) = (Instant::now(), SocketAddr::from(([127, 0, 0, 1], 9)));
        for _ in 0..IN_FLIGHT_MAX + 10 {
            pending.push(2, now, to, b"x");
        }
        let mut taken = Vec::new();
        while let Some(delayed) = pending.pop_due(now) {
            taken.push(delayed.n);
        }
        assert_eq!(taken, (1..=IN_FLIGHT_MAX as u64).collect::<Vec<_>>());
    }
}
