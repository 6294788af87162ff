//! A closed-loop load generator for the benchmarks. Each sender has one message in flight.

use std::path::Path;
use std::time::{Duration, Instant};

use hearth_bench::samples::Samples;
use mio::{Events, Poll};

use crate::people;
use crate::wires::WsClient;

const BODY: usize = 256;
const ROUND: Duration = Duration::from_secs(6);

/// The result of one round.
pub(crate) struct Outcome {
    pub(crate) acks_per_s: f64,
    pub(crate) mean_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) cpu_ms_per_1000: f64,
}

/// Returns the mean acks per second. A median would leave out the rounds with compactions.
pub(crate) fn mean_rate(rounds: &[Outcome]) -> f64 {
    rounds.iter().map(|round| round.acks_per_s).sum::<f64>() / rounds.len() as f64
}

/// A set of sending sessions, by default each in its own group.
pub(crate) struct Senders {
    sockets: Vec<WsClient>,
    conversations: Vec<String>,
    sent: u64,
    /// Generates the body of the n-th message.
    body: fn(u64) -> String,
}

impl Senders {
    /// Connects `count` senders to one edge. `dir` is the data directory that contains the signing
    /// keys.
    pub(crate) fn new(dir: &Path, edge: &str, count: usize) -> Self {
        let (mut sockets, mut conversations) = (Vec::new(), Vec::new());
        for n in 0..count {
            let token = people::token(dir, &format!("sender-{n}"));
            let before = people::inbox(edge, &token);
            conversations.push(people::group(edge, &token, &[]));
            people::wait_for_inbox(edge, &token, before + 1);
            sockets.push(WsClient::open(edge, &token));
        }
        Self { sockets, conversations, sent: 0, body: |_| "x".repeat(BODY) }
    }

    /// Creates senders that all write to one conversation.
    pub(crate) fn in_conversation(sockets: Vec<WsClient>, conversation: &str) -> Self {
        let conversations = vec![conversation.to_owned(); sockets.len()];
        Self { sockets, conversations, sent: 0, body: |_| "x".repeat(BODY) }
    }

    pub(crate) fn with_body(self, body: fn(u64) -> String) -> Self {
        Self { body, ..self }
    }

    fn send(&mut self, n: usize) {
        self.sent += 1;
        let (conversation, id) = (&self.conversations[n], self.sent);
        let body = (self.body)(id);
        self.sockets[n].send(&format!(
            r#"{{"type":"message.send","conversation_id":"{conversation}","client_msg_id":"b{id}","payload":{{"body":"{body}"}}}}"#
        ));
    }

    /// Keeps one message per sender in flight until the round ends. `cpu_s` returns the CPU seconds
    /// that the servers have used.
    pub(crate) fn round(&mut self, cpu_s: impl Fn() -> f64) -> Outcome {
        self.round_with_pauses(Duration::ZERO, cpu_s)
    }

    /// Like [`Senders::round`], but pauses all senders for `pause` between an acknowledgement and
    /// the next message.
    pub(crate) fn round_with_pauses(
        &mut self,
        pause: Duration,
        cpu_s: impl Fn() -> f64,
    ) -> Outcome {
        let mut poll = Poll::new().unwrap();
        let mut sent_at = vec![Instant::now(); self.sockets.len()];
        for (n, sent_at) in sent_at.iter_mut().enumerate() {
            self.sockets[n].register(&poll, n);
            *sent_at = Instant::now();
            self.send(n);
        }
        let outcome = measure(&mut poll, self.sockets.len(), cpu_s, |n, send_at| {
            let mut acked = false;
            self.sockets[n]
                .drain(|text| acked |= text.windows(13).any(|window| window == b"\"message.ack\""));
            acked.then(|| {
                let latency = sent_at[n].elapsed();
                if let Some(send_at) = send_at {
                    sent_at[n] = if pause.is_zero() { send_at } else { sleep_for(pause) };
                    self.send(n);
                }
                latency
            })
        });
        for socket in &mut self.sockets {
            poll.registry().deregister(&mut socket.stream).unwrap();
        }
        outcome
    }
}

fn sleep_for(pause: Duration) -> Instant {
    let deadline = Instant::now() + pause;
    while Instant::now() < deadline {
        std::thread::park_timeout(deadline - Instant::now());
    }
    Instant::now()
}

/// Calls `on_readable` with a send time until the round ends, then with `None` until all responses
/// have arrived.
fn measure(
    poll: &mut Poll,
    mut outstanding: usize,
    cpu_s: impl Fn() -> f64,
    mut on_readable: impl FnMut(usize, Option<Instant>) -> Option<Duration>,
) -> Outcome {
    let mut latencies = Samples::default();
    let (started_at, cpu_before) = (Instant::now(), cpu_s());
    let mut events = Events::with_capacity(outstanding);
    while outstanding > 0 {
        poll.poll(&mut events, None).unwrap();
        for event in &events {
            let now = Instant::now();
            let send_at = (now - started_at < ROUND).then_some(now);
            if let Some(latency) = on_readable(event.token().0, send_at) {
                latencies.record(latency);
                if send_at.is_none() {
                    outstanding -= 1;
                }
            }
        }
    }
    let cpu = cpu_s() - cpu_before;
    let acks = latencies.len() as f64;
    Outcome {
        acks_per_s: acks / started_at.elapsed().as_secs_f64(),
        mean_ms: latencies.mean().unwrap(),
        p99_ms: latencies.p99().unwrap(),
        cpu_ms_per_1000: cpu * 1_000_000.0 / acks,
    }
}
