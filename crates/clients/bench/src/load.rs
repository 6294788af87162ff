//! Runs a load on open sessions: schedules the sends and times the responses.
//!
//! Latency is measured from the time at which a send was scheduled. A stall in the mesh or the load
//! generator therefore affects every send that it delayed, which avoids coordinated omission.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use super::Run;
use super::pacer::Pacer;
use super::progress::Progress;
use super::samples::Samples;
use super::sessions::{Arrival, ArrivalKind, Sessions};
use super::usage;

/// The body of every message.
pub(super) const BODY: &str = "The quick brown fox jumps over the lazy dog, and the hearth keeps its order: \
    every message has one place, every member sees the same, and a region that dies takes nothing \
    with it. This text is as long as a longer line of a chat: 256 bytes, no more or less.";
/// Maximum number of sends awaiting a response or delivery. The load stops at this limit.
const OUTSTANDING_MAX: usize = 500_000;
/// After the last send, the load waits for responses until none has arrived for this long.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A session and the frames that it sends repeatedly.
#[derive(Clone)]
pub(crate) struct Flow {
    pub(crate) session: usize,
    pub(crate) sends: Sends,
    /// Number of receivers expected for each send.
    pub(crate) receivers: usize,
}

#[derive(Clone)]
pub(crate) enum Sends {
    /// Messages to this conversation.
    Messages(String),
    Pings,
    /// Presence changes of this user, alternating between away and online.
    Presence(String),
    /// Frames with this type and payload.
    Requests(&'static str, String),
}

#[derive(Clone, Copy)]
pub(crate) enum Pace {
    /// Open loop: `rate` sends per second, rotating through the flows.
    Open { rate: f64 },
    /// Closed loop: `window` sends in flight.
    Closed { window: usize },
    /// One send per flow, all at the same time.
    Once,
}

pub(crate) struct Load<'a> {
    /// Label for the progress bar.
    pub(crate) name: &'a str,
    pub(crate) flows: &'a [Flow],
    pub(crate) pace: Pace,
    /// Sends scheduled during the warm-up are made but not measured.
    pub(crate) warm_up: Duration,
    pub(crate) duration: Duration,
}

/// A measured response or delivery.
pub(super) struct Sample {
    pub(super) flow: usize,
    /// The session that received a delivery, or `None` for the response to the sender.
    pub(super) receiver: Option<usize>,
    pub(super) due: Instant,
    pub(super) latency: Duration,
}

#[derive(Default)]
pub(crate) struct Outcome {
    /// Number of sends, including the warm-up.
    pub(crate) sent: u64,
    /// Time from a send's scheduled time to its last response or delivery.
    pub(crate) complete: Samples,
    /// Time from a send's first delivery to its last.
    pub(crate) spread: Samples,
    /// Time from a send's scheduled time until it was actually sent.
    pub(crate) lateness: Samples,
    /// Number of rejected sends, by error code.
    pub(crate) rejected: BTreeMap<String, u64>,
    /// Number of sends with a missing response or delivery.
    pub(crate) incomplete: usize,
    /// Number of duplicate arrivals at a session. Duplicates are detected only while the send is
    /// still outstanding.
    pub(crate) duplicates: usize,
    pub(crate) closed: usize,
    /// Number of sends that completed between the warm-up and the end, regardless of when they were
    /// scheduled.
    pub(crate) completed: u64,
    /// Length of the measured period. Shorter than planned if the run was stopped.
    pub(crate) elapsed: Duration,
    /// CPU use of the load generator, as a fraction of one CPU.
    pub(crate) generator_cpu: Option<f64>,
}

impl Outcome {
    /// Returns the number of completed sends per second.
    pub(crate) fn rate(&self) -> f64 {
        self.completed as f64 / self.elapsed.as_secs_f64().max(f64::EPSILON)
    }
}

struct Outstanding {
    flow: usize,
    due: Instant,
    expected: usize,
    /// Arrivals so far, identified as in [`Sample::receiver`].
    arrived: HashSet<Option<usize>>,
    first_delivery: Option<Instant>,
}

struct Running<'a> {
    flows: &'a [Flow],
    sessions: &'a mut Sessions,
    measured: Range<Instant>,
    outstanding: HashMap<u64, Outstanding>,
    /// Each user's latest presence change. Presence events carry no ID, so they are matched by
    /// user.
    presence_changes: HashMap<&'a str, (u64, bool)>,
    /// In a closed loop, the flows that may send next.
    ready_flows: VecDeque<usize>,
    outcome: Outcome,
}

impl Load<'_> {
    /// Sends until the duration has elapsed or the run is stopped, then waits for outstanding
    /// responses.
    pub(super) async fn run(
        &self,
        run: &Run<'_>,
        sessions: &mut Sessions,
        observe: impl FnMut(Sample),
    ) -> Outcome {
        self.drive(&run.progress, &run.stop, sessions, observe).await
    }

    /// Sends for the whole duration without showing progress, then waits for outstanding responses.
    pub(crate) async fn run_to_end(&self, sessions: &mut Sessions) -> Outcome {
        self.drive(&Progress::none(), &CancellationToken::new(), sessions, drop).await
    }

    async fn drive(
        &self,
        progress: &Progress,
        stop: &CancellationToken,
        sessions: &mut Sessions,
        mut observe: impl FnMut(Sample),
    ) -> Outcome {
        progress.timed_step(self.name, self.warm_up + self.duration);
        let (start, cpu_before) = (Instant::now(), usage::own_cpu());
        let (measured_from, end) = (start + self.warm_up, start + self.warm_up + self.duration);
        let mut running = Running::new(self.flows, sessions, measured_from..end);
        let mut pacer = None;
        match self.pace {
            Pace::Open { rate } => pacer = Some(Pacer::start(start, rate)),
            Pace::Closed { .. } => {}
            Pace::Once => (0..self.flows.len()).for_each(|flow| running.send(flow, start)),
        }
        let (mut progress_timer, mut last_response) = (tokio::time::interval(POLL_INTERVAL), start);
        loop {
            let now = Instant::now();
            let is_full = running.outstanding.len() >= OUTSTANDING_MAX;
            if let (Pace::Closed { window }, true) = (self.pace, now < end) {
                running.fill_window(window, now);
            }
            let is_done_sending = pacer.is_none() && now >= end;
            let is_over = is_done_sending
                && (running.outstanding.is_empty() || now - last_response > DRAIN_TIMEOUT);
            if is_over || is_full || stop.is_cancelled() {
                break;
            }
            tokio::select! {
                biased;
                Some(due) = async { Some(pacer.as_mut()?.next().await) } => {
                    if due < end {
                        running.send(running.outcome.sent as usize % self.flows.len(), due);
                    } else {
                        pacer = None;
                    }
                }
                arrival = running.sessions.next() => {
                    let at = arrival.at;
                    if running.record_arrival(arrival, &mut observe) {
                        last_response = at;
                    }
                }
                _ = progress_timer.tick() => progress.set_elapsed(start.elapsed()),
            }
        }
        let cpu = usage::own_cpu().zip(cpu_before).map(|(now, before)| now - before);
        Outcome {
            incomplete: if stop.is_cancelled() { 0 } else { running.outstanding.len() },
            elapsed: Instant::now().min(end).saturating_duration_since(measured_from),
            generator_cpu: cpu.map(|cpu| cpu.div_duration_f64(start.elapsed())),
            ..running.outcome
        }
    }
}

impl<'a> Running<'a> {
    fn new(flows: &'a [Flow], sessions: &'a mut Sessions, measured: Range<Instant>) -> Self {
        let (outstanding, presence_changes, outcome) = Default::default();
        let ready_flows = (0..flows.len()).collect();
        Self { flows, sessions, measured, outstanding, presence_changes, ready_flows, outcome }
    }

    fn fill_window(&mut self, window: usize, now: Instant) {
        for _ in self.outstanding.len()..window {
            let flow = self.ready_flows.pop_front();
            self.send(flow.unwrap_or(self.outcome.sent as usize % self.flows.len()), now);
        }
    }

    fn send(&mut self, flow: usize, due: Instant) {
        let Flow { session, sends, receivers } = &self.flows[flow];
        let (number, id) = self.sessions.next_id();
        let frame = match sends {
            Sends::Messages(conversation) => format!(
                r#"{{"type":"message.send","conversation_id":"{conversation}","client_msg_id":"{id}","payload":{{"body":"{BODY}"}}}}"#
            ),
            Sends::Pings => format!(r#"{{"type":"ping","id":"{id}"}}"#),
            Sends::Presence(user) => {
                let is_away = !self
                    .presence_changes
                    .get(user.as_str())
                    .is_some_and(|(_, was_away)| *was_away);
                self.presence_changes.insert(user, (number, is_away));
                let state = if is_away { "away" } else { "online" };
                format!(r#"{{"type":"presence.set","id":"{id}","payload":{{"state":"{state}"}}}}"#)
            }
            Sends::Requests(kind, payload) => {
                format!(r#"{{"type":"{kind}","id":"{id}","payload":{payload}}}"#)
            }
        };
        self.outcome.sent += 1;
        if due >= self.measured.start {
            self.outcome.lateness.record(due.elapsed());
        }
        if self.sessions.send(*session, frame) {
            let expected = receivers + usize::from(!matches!(sends, Sends::Presence(_)));
            let (arrived, first_delivery) = (HashSet::with_capacity(expected), None);
            self.outstanding
                .insert(number, Outstanding { flow, due, expected, arrived, first_delivery });
        } else {
            *self.outcome.rejected.entry("not_read".into()).or_default() += 1;
        }
    }

    /// Records an arrival. Returns whether it was expected.
    fn record_arrival(&mut self, arrival: Arrival, observe: &mut impl FnMut(Sample)) -> bool {
        let Arrival { session, at, kind } = arrival;
        let (number, receiver) = match kind {
            ArrivalKind::Response(number) => (number, None),
            ArrivalKind::Message(number) => (number, Some(session)),
            ArrivalKind::Presence(user) => match self.presence_changes.get(user.as_str()) {
                Some((number, _)) => (*number, Some(session)),
                None => return false,
            },
            ArrivalKind::Rejected(number, code) => {
                *self.outcome.rejected.entry(code).or_default() += 1;
                return number.is_some_and(|number| self.finish_send(number));
            }
            ArrivalKind::Closed => {
                self.outcome.closed += 1;
                return false;
            }
        };
        let Some(sent) = self.outstanding.get_mut(&number) else { return false };
        let (latency, is_measured) =
            (at.saturating_duration_since(sent.due), sent.due >= self.measured.start);
        if !sent.arrived.insert(receiver) {
            self.outcome.duplicates += 1;
            return false;
        }
        sent.first_delivery = sent.first_delivery.or(receiver.map(|_| at));
        if is_measured {
            observe(Sample { flow: sent.flow, receiver, due: sent.due, latency });
        }
        if sent.arrived.len() == sent.expected {
            self.outcome.completed += u64::from(self.measured.contains(&at));
            if is_measured {
                self.outcome.complete.record(latency);
                self.outcome.spread.record(at - sent.first_delivery.unwrap_or(at));
            }
            self.finish_send(number);
        }
        true
    }

    fn finish_send(&mut self, number: u64) -> bool {
        let Some(Outstanding { flow, .. }) = self.outstanding.remove(&number) else { return false };
        if self.ready_flows.len() < self.flows.len() {
            self.ready_flows.push_back(flow);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_message_body_has_the_documented_size() {
        assert_eq!(super::BODY.len(), 256);
    }
}
