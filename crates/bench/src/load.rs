//! One load on open sessions: what is sent when, and how long each answer takes.
//!
//! Every time is counted from the moment at which the send was due. So a stall of the mesh or of the
//! generator shows in every send that it held up (no coordinated omission).

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use super::Run;
use super::pacer::Pacer;
use super::samples::Samples;
use super::sessions::{Arrival, ArrivalKind, Sessions};
use super::usage;

/// Of every message.
pub(super) const BODY: &str = "The quick brown fox jumps over the lazy dog, and the hearth keeps its order: \
    every message has one place, every member sees the same, and a region that dies takes nothing \
    with it. This text is as long as a longer line of a chat: 256 bytes, no more or less.";
/// Sends without all their answers. When full, the load ends.
const OUTSTANDING_MAX: usize = 500_000;
/// After the last send, answers are waited for until none has come for this long.
const QUIET: Duration = Duration::from_secs(15);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// A session that sends, again and again.
#[derive(Clone)]
pub(super) struct Flow {
    pub(super) session: usize,
    pub(super) sends: Sends,
    /// How many receivers get each.
    pub(super) receivers: usize,
}

#[derive(Clone)]
pub(super) enum Sends {
    /// Into this conversation.
    Messages(String),
    Pings,
    /// Away and online in turn, as this user.
    Presence(String),
    /// A frame of this type, with this payload.
    Requests(&'static str, String),
}

#[derive(Clone, Copy)]
pub(super) enum Pace {
    /// So many a second, the flows in turn.
    Open { rate: f64 },
    /// So many in flight.
    Closed { window: usize },
    /// Each flow once, all at the same time.
    Once,
}

pub(super) struct Load<'a> {
    /// For the progress bar.
    pub(super) name: &'a str,
    pub(super) flows: &'a [Flow],
    pub(super) pace: Pace,
    /// What is due in this time is sent, and not counted.
    pub(super) warm_up: Duration,
    pub(super) duration: Duration,
}

/// An answer or a delivery that counts.
pub(super) struct Sample {
    pub(super) flow: usize,
    /// The session that got a delivery; none for the answer to the sender.
    pub(super) receiver: Option<usize>,
    pub(super) due: Instant,
    pub(super) took: Duration,
}

#[derive(Default)]
pub(super) struct Outcome {
    /// With the warm-up.
    pub(super) sent: u64,
    /// From a due time until the last answer or delivery of that send.
    pub(super) complete: Samples,
    /// From the first delivery of a send to its last.
    pub(super) spread: Samples,
    /// From a due time until the generator sent.
    pub(super) lateness: Samples,
    /// By code.
    pub(super) refused: BTreeMap<String, u64>,
    /// Sends of which an answer or a delivery never came.
    pub(super) incomplete: usize,
    /// Arrivals at a session that had them already, while others still waited.
    pub(super) doubles: usize,
    pub(super) closed: usize,
    /// Sends that became complete between the warm-up and the end, whenever they were due.
    pub(super) in_time: u64,
    /// That time; shorter than planned when the run was stopped.
    pub(super) elapsed: Duration,
    /// The generator's share of one core.
    pub(super) generator_cpu: Option<f64>,
}

impl Outcome {
    /// Complete sends a second.
    pub(super) fn rate(&self) -> f64 {
        self.in_time as f64 / self.elapsed.as_secs_f64().max(f64::EPSILON)
    }
}

struct Outstanding {
    flow: usize,
    due: Instant,
    expected: usize,
    /// By [`Sample::receiver`].
    arrived: HashSet<Option<usize>>,
    first_delivery: Option<Instant>,
}

struct Running<'a> {
    flows: &'a [Flow],
    sessions: &'a mut Sessions,
    counted: Range<Instant>,
    outstanding: HashMap<u64, Outstanding>,
    /// The last change of presence of each user: such events carry no id.
    flips: HashMap<&'a str, (u64, bool)>,
    /// The flows of a closed loop that may send next.
    turns: VecDeque<usize>,
    outcome: Outcome,
}

impl Load<'_> {
    /// Sends until the time is over or the run is stopped, and then waits for what is on its way.
    pub(super) async fn run(
        &self,
        run: &Run<'_>,
        sessions: &mut Sessions,
        mut observe: impl FnMut(Sample),
    ) -> Outcome {
        run.progress.timed(self.name, self.warm_up + self.duration);
        let (start, cpu_before) = (Instant::now(), usage::own_cpu());
        let (counted_from, end) = (start + self.warm_up, start + self.warm_up + self.duration);
        let mut running = Running::new(self.flows, sessions, counted_from..end);
        let mut pacer = None;
        match self.pace {
            Pace::Open { rate } => pacer = Some(Pacer::start(start, rate)),
            Pace::Closed { .. } => {}
            Pace::Once => (0..self.flows.len()).for_each(|flow| running.send(flow, start)),
        }
        let (mut look, mut heard) = (tokio::time::interval(LOOK_INTERVAL), start);
        loop {
            let now = Instant::now();
            let is_full = running.outstanding.len() >= OUTSTANDING_MAX;
            if let (Pace::Closed { window }, true) = (self.pace, now < end) {
                running.fill(window, now);
            }
            let is_sent = pacer.is_none() && now >= end;
            let is_over = is_sent && (running.outstanding.is_empty() || now - heard > QUIET);
            if is_over || is_full || run.stop.is_cancelled() {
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
                    if running.arrived(arrival, &mut observe) {
                        heard = at;
                    }
                }
                _ = look.tick() => run.progress.at(start.elapsed()),
            }
        }
        let cpu = usage::own_cpu().zip(cpu_before).map(|(now, before)| now - before);
        Outcome {
            incomplete: if run.stop.is_cancelled() { 0 } else { running.outstanding.len() },
            elapsed: Instant::now().min(end).saturating_duration_since(counted_from),
            generator_cpu: cpu.map(|cpu| cpu.div_duration_f64(start.elapsed())),
            ..running.outcome
        }
    }
}

impl<'a> Running<'a> {
    fn new(flows: &'a [Flow], sessions: &'a mut Sessions, counted: Range<Instant>) -> Self {
        let (outstanding, flips, outcome) = Default::default();
        let turns = (0..flows.len()).collect();
        Self { flows, sessions, counted, outstanding, flips, turns, outcome }
    }

    fn fill(&mut self, window: usize, now: Instant) {
        for _ in self.outstanding.len()..window {
            let flow = self.turns.pop_front();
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
                let is_away = !self.flips.get(user.as_str()).is_some_and(|(_, was_away)| *was_away);
                self.flips.insert(user, (number, is_away));
                let state = if is_away { "away" } else { "online" };
                format!(r#"{{"type":"presence.set","id":"{id}","payload":{{"state":"{state}"}}}}"#)
            }
            Sends::Requests(kind, payload) => {
                format!(r#"{{"type":"{kind}","id":"{id}","payload":{payload}}}"#)
            }
        };
        self.outcome.sent += 1;
        if due >= self.counted.start {
            self.outcome.lateness.record(due.elapsed());
        }
        if self.sessions.send(*session, frame) {
            let expected = receivers + usize::from(!matches!(sends, Sends::Presence(_)));
            let (arrived, first_delivery) = (HashSet::with_capacity(expected), None);
            self.outstanding
                .insert(number, Outstanding { flow, due, expected, arrived, first_delivery });
        } else {
            *self.outcome.refused.entry("not_read".into()).or_default() += 1;
        }
    }

    /// Whether it was waited for.
    fn arrived(&mut self, arrival: Arrival, observe: &mut impl FnMut(Sample)) -> bool {
        let Arrival { session, at, what } = arrival;
        let (number, receiver) = match what {
            ArrivalKind::Answer(number) => (number, None),
            ArrivalKind::Message(number) => (number, Some(session)),
            ArrivalKind::Presence(user) => match self.flips.get(user.as_str()) {
                Some((number, _)) => (*number, Some(session)),
                None => return false,
            },
            ArrivalKind::Refusal(number, code) => {
                *self.outcome.refused.entry(code).or_default() += 1;
                return number.is_some_and(|number| self.end(number));
            }
            ArrivalKind::Closed => {
                self.outcome.closed += 1;
                return false;
            }
        };
        let Some(sent) = self.outstanding.get_mut(&number) else { return false };
        let (took, counts) =
            (at.saturating_duration_since(sent.due), sent.due >= self.counted.start);
        if !sent.arrived.insert(receiver) {
            self.outcome.doubles += 1;
            return false;
        }
        sent.first_delivery = sent.first_delivery.or(receiver.map(|_| at));
        if counts {
            observe(Sample { flow: sent.flow, receiver, due: sent.due, took });
        }
        if sent.arrived.len() == sent.expected {
            self.outcome.in_time += u64::from(self.counted.contains(&at));
            if counts {
                self.outcome.complete.record(took);
                self.outcome.spread.record(at - sent.first_delivery.unwrap_or(at));
            }
            self.end(number);
        }
        true
    }

    fn end(&mut self, number: u64) -> bool {
        let Some(Outstanding { flow, .. }) = self.outstanding.remove(&number) else { return false };
        if self.turns.len() < self.flows.len() {
            self.turns.push_back(flow);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_body_has_the_size_that_the_documents_say() {
        assert_eq!(super::BODY.len(), 256);
    }
}
