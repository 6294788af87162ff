//! Time and the timed leases of processes (rules L1-L7).
//!
//! Every claimant is a process with its own incarnation, registered at time zero. Time advances in
//! ticks, at arbitrary points. **Clocks are inaccurate**: each reading shows the current tick or
//! the next one, so an interval measured between two readings can be off by one tick in either
//! direction. With a lease of two ticks and a margin of one, this is exactly the largest error that
//! the margin allows. If only one of the two possible readings can cause a violation, a `reduced`
//! search explores only that one.

use std::time::Duration;

use hearth_conversation::shard::renewal::{LeaseGrant, RenewalOp, RenewalResult};
use hearth_conversation::shard::{
    Beat, Cas, ClockError, CoreLease, Nonce, Op, OpResult, Renewal, Timing, Uptime,
};

use super::{Action, Actor, Mutant, PendingWrite, State, Steps, World, nonce};
use crate::search::Step;

const TICK: Duration = Duration::from_millis(3);
const LEASE_TICKS: u32 = 2;
const MARGIN_TICKS: u32 = 1;

/// Bounds for the timed part of the model.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timed {
    pub(crate) ticks: u8,
    /// The highest beat that each incarnation may reach.
    pub(crate) beats: u64,
    /// Whether every second claimant acknowledges without a timed lease.
    pub(crate) mixed: bool,
    /// Whether owners may release the shard.
    pub(crate) releases: bool,
}

/// The state of an incarnation, both in its row and in its process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct IncarnationState {
    pub(super) beat: Beat,
    pub(super) revoked: bool,
    /// `None` once no owner acknowledges under this lease any more.
    renewal: Option<Renewal>,
    /// Mutants only: the lease expiry that the process assumes, the time of its last renewal
    /// attempt, and the start of its term.
    until: Option<Uptime>,
    last_attempt: Option<Uptime>,
    term_start: Option<Uptime>,
}

fn clock(tick: u8, fast: bool) -> Uptime {
    Uptime(TICK * (u32::from(tick) + u32::from(fast)))
}

impl World {
    pub(super) fn timing(&self) -> Timing {
        let small = self.mutant == Some(Mutant::MarginTooSmall);
        let margin = if small { Duration::ZERO } else { TICK * MARGIN_TICKS };
        let rate_ppm_max = if small { 0 } else { 1_000_000 / LEASE_TICKS };
        let clocks = ClockError { rate_ppm_max, granularity: Duration::ZERO };
        Timing::new(TICK * LEASE_TICKS, margin, clocks).expect("the margin covers the clock error")
    }

    pub(super) fn initial_incarnations(&self) -> Vec<IncarnationState> {
        let incarnation = |actor| {
            let mut renewal = Renewal::new(nonce(actor), self.timing());
            renewal.next(clock(0, true)).expect("the lease has not been revoked");
            renewal.on(RenewalResult::Cas(Cas::Applied)).expect("the lease has not been revoked");
            IncarnationState {
                beat: Beat(1),
                revoked: false,
                renewal: Some(renewal),
                until: None,
                last_attempt: None,
                term_start: None,
            }
        };
        if self.bounds.timed.is_some() {
            (0..self.bounds.claimants).map(incarnation).collect()
        } else {
            Vec::new()
        }
    }

    /// Returns the clock readings worth exploring. `worst` selects the one that can cause a
    /// violation.
    fn readings(&self, state: &State, worst: bool) -> impl Iterator<Item = Uptime> + use<> {
        let (now, reduced) = (state.now, self.bounds.reduced);
        [false, true]
            .into_iter()
            .filter(move |&fast| !reduced || fast == worst)
            .map(move |fast| clock(now, fast))
    }

    pub(super) fn time_steps(&self, state: &State, found: &mut Steps) {
        let Some(timed) = self.bounds.timed else { return };
        let waits = |actor: &Actor| match actor {
            Actor::Claimant { machine, .. } => matches!(machine.next(), Some(Op::WaitUntil { .. })),
            _ => false,
        };
        // Time that passes while no claimant is waiting only brings the expiry of an owner's lease
        // closer.
        let matters = !self.bounds.reduced || state.actors.iter().any(waits);
        let watched_early = self.mutant == Some(Mutant::WaitTimedFromRequest);
        if state.now < timed.ticks && (matters || watched_early) {
            let mut to = state.clone();
            to.now += 1;
            found.push(Step { action: Action::Tick, to: Ok(to) });
        }
        for (actor, actor_state) in state.actors.iter().enumerate() {
            if let Actor::Owner { .. } = actor_state {
                self.renewal_steps(state, actor, timed, found);
            }
        }
    }

    fn renewal_steps(&self, state: &State, actor: usize, timed: Timed, found: &mut Steps) {
        for now in self.readings(state, true) {
            let mut to = state.clone();
            let Some(renewal) = &mut to.incarnations[actor].renewal else { return };
            match renewal.next(now) {
                Ok(RenewalOp::Beat { from, .. }) if from.0 < timed.beats => {
                    if self.mutant == Some(Mutant::LeaseTimedFromRetry) {
                        to.incarnations[actor].last_attempt = Some(now);
                    }
                    let mut unknown = to.with_pending(actor, PendingWrite::Renew { from });
                    unknown.on_renewal_result(actor, RenewalResult::Unknown);
                    found.push(Step { action: Action::RenewUnknown(actor), to: Ok(unknown) });
                    let cas = self.renew(&mut to, actor, from);
                    let applied = cas == Cas::Applied;
                    to.on_renewal_result(actor, RenewalResult::Cas(cas));
                    if applied {
                        self.overestimate_lease(&mut to, actor, now);
                    }
                    found.push(Step { action: Action::Renew(actor), to: Ok(to) });
                }
                Ok(RenewalOp::Read { .. }) => {
                    let incarnation = &to.incarnations[actor];
                    let (beat, revoked) = (incarnation.beat, incarnation.revoked);
                    let row = CoreLease {
                        node: self.nodes[actor].clone(),
                        incarnation: nonce(actor),
                        beat,
                        broken: revoked,
                    };
                    let before = to.incarnations[actor].grant();
                    to.on_renewal_result(actor, RenewalResult::Row(Some(row)));
                    if to.incarnations[actor].grant() != before {
                        self.overestimate_lease(&mut to, actor, now);
                    }
                    found.push(Step { action: Action::ReadOwnCoreLease(actor), to: Ok(to) });
                }
                _ => {}
            }
        }
    }

    /// Mutants only: sets the incorrect lease expiry that the process assumes when a beat is
    /// confirmed.
    fn overestimate_lease(&self, to: &mut State, actor: usize, now: Uptime) {
        let incarnation = &mut to.incarnations[actor];
        let start = if self.mutant == Some(Mutant::LeaseTimedFromReply) {
            Some(now)
        } else {
            incarnation.last_attempt.take()
        };
        incarnation.until = start.map(|start| start.after(self.timing().valid_for()));
    }

    fn renew(&self, to: &mut State, actor: usize, from: Beat) -> Cas {
        let incarnation = &mut to.incarnations[actor];
        let row = CoreLease {
            node: self.nodes[actor].clone(),
            incarnation: nonce(actor),
            beat: incarnation.beat,
            broken: incarnation.revoked,
        };
        match (row.renewed(from), self.mutant) {
            (_, Some(Mutant::RenewalKeepsCounter)) if !incarnation.revoked => Cas::Applied,
            (_, Some(Mutant::RenewalIgnoresRevocation)) => {
                incarnation.beat = from.next();
                Cas::Applied
            }
            (Some(row), _) => {
                incarnation.beat = row.beat;
                Cas::Applied
            }
            (None, _) => Cas::Refused,
        }
    }

    pub(super) fn renewal_lands(&self, to: &mut State, actor: usize, from: Beat) {
        self.renew(to, actor, from);
    }

    pub(super) fn read_cores(&self, state: &State, actor: usize, found: &mut Steps) {
        let row = |(index, incarnation): (usize, &IncarnationState)| CoreLease {
            node: self.nodes[index].clone(),
            incarnation: nonce(index),
            beat: incarnation.beat,
            broken: incarnation.revoked,
        };
        let leases: Vec<_> = state.incarnations.iter().enumerate().map(row).collect();
        for replied_at in self.readings(state, false) {
            let early = self.mutant == Some(Mutant::WaitTimedFromRequest);
            let replied_at = if early { clock(0, false) } else { replied_at };
            let to = self.advance(
                state.clone(),
                actor,
                OpResult::Cores { leases: leases.clone(), replied_at },
            );
            found.push(Step { action: Action::ReadCoreLeases(actor), to });
        }
    }

    pub(super) fn wait(&self, state: &State, actor: usize, until: Uptime, found: &mut Steps) {
        for now in self.readings(state, true) {
            let short = self.mutant == Some(Mutant::WaitOmitsMargin);
            let enough = if short { now.after(TICK * MARGIN_TICKS) } else { now };
            if enough >= until {
                let to = self.advance(state.clone(), actor, OpResult::Clock(enough));
                found.push(Step { action: Action::FinishLeaseWait(actor), to });
            }
        }
    }

    pub(super) fn revoke_cores(
        &self,
        state: &State,
        actor: usize,
        heartbeats: &[(Nonce, Beat)],
        found: &mut Steps,
    ) {
        let mut to = state.clone();
        let mut all = Cas::Applied;
        let mut unknown = state.clone();
        for &(incarnation, beat) in heartbeats {
            let index = (0..self.bounds.claimants)
                .find(|&index| nonce(index) == incarnation)
                .expect("the incarnation was listed");
            if self.revoke(&mut to, index, beat) == Cas::Refused
                && self.mutant != Some(Mutant::ClaimIgnoresRenewal)
            {
                all = Cas::Refused;
            }
            unknown = unknown
                .with_pending(actor, PendingWrite::Revoke { incarnation: index as u8, beat });
        }
        found.push(Step {
            action: Action::RevokeCoreLeases(actor),
            to: self.advance(to, actor, OpResult::Cas(all)),
        });
        found.push(Step {
            action: Action::RevokeUnknown(actor),
            to: self.advance(unknown, actor, OpResult::Unknown),
        });
    }

    pub(super) fn revoke(&self, to: &mut State, incarnation: usize, beat: Beat) -> Cas {
        let IncarnationState { beat: found, revoked, .. } = &mut to.incarnations[incarnation];
        if *found == beat {
            *revoked = true;
            Cas::Applied
        } else {
            Cas::Refused
        }
    }

    /// Reads the clock and acknowledges the slots that were durable before the read.
    pub(super) fn clock_steps(&self, state: &State, actor: usize, found: &mut Steps) {
        let Actor::Owner { durable, .. } = &state.actors[actor] else { return };
        let out_of_order = self.mutant == Some(Mutant::AcksOutOfOrder);
        let Some(grant) = state.incarnations[actor].grant() else { return };
        for now in self.readings(state, false) {
            let early = self.mutant == Some(Mutant::StaleClockAtAck);
            let now = state.incarnations[actor].term_start.filter(|_| early).unwrap_or(now);
            if now >= grant.until {
                continue;
            }
            let mut to = state.clone();
            let Actor::Owner { owner, .. } = &mut to.actors[actor] else { continue };
            let epoch = owner.epoch();
            // No claimant writes this region's fence, so the read needs no step of its own.
            if let Some(read) = owner.start_fence_read() {
                let acked = owner.on_fence(read, Some(epoch)).expect("the term has not ended");
                assert!(acked.is_empty(), "the fence alone acknowledges nothing");
            }
            if out_of_order && *durable != 0 {
                found.push(Step {
                    action: Action::Acknowledge(actor),
                    to: to.acknowledge_at_once(actor),
                });
            } else if let Some(ticket) = owner.start_clock_read() {
                let acked =
                    owner.on_clock(ticket, now, Some(grant)).expect("the term has not ended");
                found.push(Step {
                    action: Action::Acknowledge(actor),
                    to: to.acknowledged(epoch, acked),
                });
            }
        }
    }

    /// Releases the shard if no append is pending. The mutant releases it at any time and continues
    /// serving.
    pub(super) fn release_steps(&self, state: &State, actor: usize, found: &mut Steps) {
        let keeps_serving = self.mutant == Some(Mutant::AckAfterRelease);
        let mut to = state.clone();
        let Actor::Owner { owner, .. } = &mut to.actors[actor] else { return };
        let epoch = owner.epoch();
        let end = if keeps_serving { Some(owner.committed().slot) } else { owner.release() };
        let Some(end) = end.filter(|_| state.lease.released.is_none()) else { return };
        if !keeps_serving {
            to.actors[actor] = Actor::Gone;
        }
        let unknown = to.with_pending(actor, PendingWrite::Release { epoch, end });
        found.push(Step { action: Action::ReleaseUnknown(actor), to: Ok(unknown) });
        to.lease = to.lease.released_at(epoch, nonce(actor), end).unwrap_or(to.lease);
        found.push(Step { action: Action::Release(actor), to: Ok(to) });
    }
}

impl IncarnationState {
    fn grant(&self) -> Option<LeaseGrant> {
        let grant = self.renewal.as_ref()?.grant()?;
        Some(LeaseGrant { until: self.until.unwrap_or(grant.until), ..grant })
    }
}

impl State {
    fn on_renewal_result(&mut self, actor: usize, result: RenewalResult) {
        let incarnation = &mut self.incarnations[actor];
        // A process that learns of its revocation stops renewing. Its rows remain unchanged.
        if let Some(renewal) = &mut incarnation.renewal
            && renewal.on(result).is_err()
        {
            incarnation.renewal = None;
        }
    }

    pub(super) fn on_term_start(&mut self, actor: usize) {
        let now = clock(self.now, false);
        if let Some(incarnation) = self.incarnations.get_mut(actor) {
            incarnation.term_start = Some(now);
        }
    }

    /// Discards the timing state of incarnations that no owner uses, and removes owners whose lease
    /// has expired permanently.
    pub(super) fn reduce_time(&mut self, timed: Timed, keep_term_start: bool) {
        let now = clock(self.now, false);
        for (actor, incarnation) in self.actors.iter_mut().zip(&mut self.incarnations) {
            if !keep_term_start {
                incarnation.term_start = None;
            }
            let expired = incarnation.grant().is_none_or(|grant| now >= grant.until);
            let last = incarnation.revoked || incarnation.beat.0 >= timed.beats;
            let has_ended = incarnation.renewal.is_none()
                || (expired && last && !may_be_confirmed(incarnation));
            match actor {
                Actor::Owner { owner, .. } if has_ended && owner.ack_by().uses_timed_lease() => {
                    *actor = Actor::Gone;
                    incarnation.renewal = None;
                }
                Actor::Gone => incarnation.renewal = None,
                _ => {}
            }
        }
    }
}

/// Returns whether the process may still learn that its last beat was written.
fn may_be_confirmed(incarnation: &IncarnationState) -> bool {
    let at =
        |beat: Beat| incarnation.renewal.as_ref().is_some_and(|renewal| renewal.beat() == beat);
    !incarnation.revoked && !at(incarnation.beat)
}
