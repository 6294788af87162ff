//! One SWIM pool: a thin driver around foca that owns its timers and outgoing datagrams. Performs
//! no I/O.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use foca::{
    Config, Foca, NoCustomBroadcast, Notification, PeriodicParams, PostcardCodec, Runtime, State,
    Timer,
};
use rand_pcg::Pcg64Mcg;
use rand_pcg::rand_core::SeedableRng;
use tokio::time::Instant;
use wire::{NodeId, NodeRole, RegionId};

use super::filter::{LocalView, Update};
use super::member::Member;
use crate::options::PoolTimings;
use crate::transport::DATAGRAM_BYTES;

/// Number of members used for an indirect probe, and number of recipients per gossip round.
const FANOUT: usize = 3;
/// Number of times that each node retransmits an update. Enough for hundreds of nodes.
const TRANSMISSIONS: u8 = 12;
/// Interval between membership exchanges, which repair updates that gossip has missed. A multiple
/// of the interval of link reports, so that they share wake-ups.
const EXCHANGE_INTERVAL: Duration = Duration::from_millis(4_800);
/// Interval between announcements to members that are down, which lets a partitioned mesh rejoin.
const ANNOUNCE_TO_DOWN_INTERVAL: Duration = Duration::from_secs(2);
/// Retention time of a dead member's record.
const REMEMBER_DOWN: Duration = Duration::from_secs(24 * 60 * 60);
/// The same for edges, whose records would pile up because an autoscaler never reuses a name.
const REMEMBER_DOWN_EDGE: Duration = Duration::from_secs(10 * 60);

/// Minimum interval between refutations of this node's death. Bounds the cost of a peer that keeps
/// declaring it dead.
const RENEW_INTERVAL: Duration = Duration::from_millis(100);

/// The set of nodes that belong to a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The nodes of one region.
    Region(RegionId),
    /// All nodes in the mesh.
    Wide,
}

impl Scope {
    fn tag(self) -> u8 {
        match self {
            Self::Region(_) => b'r',
            Self::Wide => b'w',
        }
    }

    fn contains(self, node: &NodeId) -> bool {
        match self {
            Self::Region(region) => node.region == region,
            Self::Wide => true,
        }
    }
}

/// The state of one SWIM pool.
pub(super) struct Pool {
    scope: Scope,
    foca: Foca<Member, PostcardCodec, Pcg64Mcg, NoCustomBroadcast>,
    effects: Effects,
    suspected: Vec<Suspicion>,
    /// The time at which this node last refuted its death.
    renewed_at: Option<Instant>,
    /// Number of probes since the last update or link problem.
    quiet_probes: usize,
}

/// The reason a datagram was dropped.
pub(super) enum DropReason {
    Malformed(String),
    /// The header contains this id, but it is not the link's peer, is outside the pool, or has an
    /// incarnation too far in the future.
    Claim(NodeId),
}

/// A member suspected because no node receives its packets. It can refute this with a higher SWIM
/// incarnation.
struct Suspicion {
    until: Instant,
    member: Member,
    incarnation: foca::Incarnation,
}

impl Suspicion {
    fn matches(&self, member: &foca::Member<Member>) -> bool {
        self.incarnation == member.incarnation() && self.member == *member.id()
    }
}

impl Pool {
    pub(super) fn new(scope: Scope, me: Member, timings: &PoolTimings, seed: u64) -> Self {
        let foca = Foca::new(me, config(timings), Pcg64Mcg::seed_from_u64(seed), PostcardCodec);
        let effects = Effects { tag: scope.tag(), changed: true, ..Effects::default() };
        Self { scope, foca, effects, suspected: Vec::new(), renewed_at: None, quiet_probes: 0 }
    }

    /// See [`crate::Timings::origin`].
    pub(super) fn aligned_with(mut self, origin: Option<Instant>) -> Self {
        self.effects.origin = origin;
        self
    }

    pub(super) fn tag(&self) -> u8 {
        self.scope.tag()
    }

    pub(super) fn me(&self) -> &Member {
        self.foca.identity()
    }

    /// Returns the live members, excluding this node.
    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.foca.iter_members().map(foca::Member::id)
    }

    /// Returns the members that have been declared dead, excluding this node's earlier identities.
    pub(super) fn dead_members(&self) -> impl Iterator<Item = &Member> {
        let dead = self.foca.iter_membership_state().filter(|it| it.state() == State::Down);
        dead.map(foca::Member::id).filter(|member| member.node != self.me().node)
    }

    /// Processes a datagram, without its tag, received on the link to `from`. Returns whether it
    /// declares this node dead.
    pub(super) fn receive(
        &mut self,
        from: &NodeId,
        datagram: &[u8],
        local_view: &impl LocalView,
    ) -> Result<bool, DropReason> {
        let (header, rest) = postcard::take_from_bytes::<foca::Header<Member>>(datagram)
            .map_err(|error| DropReason::Malformed(error.to_string()))?;
        if header.src.node != *from || !self.scope.contains(from) {
            return Err(DropReason::Claim(header.src.node));
        }
        if header.src.incarnation > local_view.latest_incarnation() {
            return Err(DropReason::Claim(header.src.node));
        }
        let head = datagram.len() - rest.len();
        let (filtered, declares_me_dead) =
            self.filtered(&header, &datagram[..head], rest, local_view)?;
        let overtaking = self.me().overtaking(&header.dst);
        if declares_me_dead || overtaking.is_some() {
            if self.renewed_at.is_some_and(|at| at.elapsed() < RENEW_INTERVAL) {
                return Ok(declares_me_dead);
            }
            self.renewed_at = Some(Instant::now());
        }
        if let Some(raised) = overtaking {
            tracing::info!(node = %raised.node, "an earlier run of this node had a faster clock");
            self.effects.changed = true;
            let result = self.foca.change_identity(raised, &mut self.effects);
            log_error(result, "failed to raise the incarnation");
        }
        self.name_higher_incarnation(&header);
        if header.dst != *self.me() {
            // The datagram is addressed to an old identity of this node, so foca drops it. If both
            // nodes changed at the same time, each would keep addressing the other's old identity
            // forever. Record the sender's current identity anyway.
            let sender = foca::Member::alive(header.src);
            let result = self.foca.apply_many(std::iter::once(sender), true, &mut self.effects);
            log_error(result, "failed to record the sender of stale gossip");
        }
        let result = self.foca.handle_data(&filtered, &mut self.effects);
        log_error(result, "failed to process gossip");
        Ok(declares_me_dead)
    }

    /// If this node remembers a higher incarnation of the sender, addresses a datagram to that one,
    /// so that the sender can overtake it.
    fn name_higher_incarnation(&mut self, header: &foca::Header<Member>) {
        // A sender whose clock is too far behind cannot overtake. Responding to its response, or to
        // a datagram of this kind, would then never end.
        if header.message == foca::Message::Feed || header.dst.incarnation > self.me().incarnation {
            return;
        }
        let sender = &header.src;
        let is_higher =
            |known: &&Member| known.node == sender.node && known.incarnation > sender.incarnation;
        let known = self.foca.iter_membership_state().map(foca::Member::id).find(is_higher);
        if let Some(known) = known.cloned() {
            log_error(self.foca.announce(known, &mut self.effects), "announcement failed");
        }
    }

    /// Returns the datagram without the rejected updates, and whether it declares this node dead.
    /// If the message carries updates, the header is followed by their count and then the updates.
    fn filtered(
        &self,
        header: &foca::Header<Member>,
        head: &[u8],
        mut rest: &[u8],
        local_view: &impl LocalView,
    ) -> Result<(Vec<u8>, bool), DropReason> {
        // Peers reject the identity that this node started with until it has overtaken an earlier run.
        let is_overtaken = header.dst.change == 0 && header.dst.incarnation < self.me().incarnation;
        let mut declares_me_dead = header.message == foca::Message::TurnUndead && !is_overtaken;
        let mut out = head.to_vec();
        if rest.len() < 2 || header.message == foca::Message::Broadcast {
            out.extend_from_slice(rest);
            return Ok((out, declares_me_dead));
        }
        let count = rest.get_u16();
        out.extend_from_slice(&[0, 0]);
        let mut accepted = 0_u16;
        for _ in 0..count {
            let (rumor, after) = postcard::take_from_bytes::<foca::Member<Member>>(rest)
                .map_err(|error| DropReason::Malformed(error.to_string()))?;
            let bytes = &rest[..rest.len() - after.len()];
            rest = after;
            let known = self.foca.iter_membership_state();
            let known = { known }.find(|known| known.id().node == rumor.id().node);
            let update = Update { sender: &header.src, me: self.me(), rumor: &rumor, known };
            if update.is_accepted(local_view) {
                declares_me_dead |= update.declares_me_dead();
                out.extend_from_slice(bytes);
                accepted += 1;
            } else if !update.is_redundant(local_view) {
                metrics::counter!("hearth_gossip_rejected_total").increment(1);
            }
        }
        out[head.len()..head.len() + 2].copy_from_slice(&accepted.to_be_bytes());
        Ok((out, declares_me_dead))
    }

    /// Sends a join request to `node`, unless it is already a member or is outside the pool's
    /// scope.
    pub(super) fn announce(&mut self, node: &NodeId, addr: SocketAddr) {
        if self.scope.contains(node) && !self.members().any(|member| member.node == *node) {
            let result = self.foca.announce(Member::unknown(node.clone(), addr), &mut self.effects);
            log_error(result, "announcement failed");
        }
    }

    /// Requests the members that a newly linked node knows, even if that node is a member already.
    /// They can include nodes that this one cannot reach and would otherwise treat as dead.
    pub(super) fn exchange(&mut self, node: &NodeId, addr: SocketAddr) {
        let known = self.members().find(|member| member.node == *node).cloned();
        match known {
            Some(member) => {
                log_error(self.foca.announce(member, &mut self.effects), "announcement failed");
            }
            None => self.announce(node, addr),
        }
    }

    /// Processes the incarnations that no node currently receives packets from. Each is suspected,
    /// and is declared down after `grace` unless it refutes the suspicion or becomes reachable
    /// first.
    pub(super) fn suspect_silent(
        &mut self,
        silent: &[(NodeId, u64)],
        now: Instant,
        grace: impl Fn(&NodeId) -> Duration,
    ) {
        let is_silent = |member: &Member| {
            silent.iter().any(|(node, of)| member.node == *node && member.started_as(*of))
        };
        self.suspected.retain(|suspicion| is_silent(&suspicion.member));
        for (node, incarnation) in silent {
            self.suspect(node, *incarnation, now + grace(node));
        }
        self.expire_suspicions(now);
    }

    /// Marks a member as suspect, as a failed probe would.
    fn suspect(&mut self, node: &NodeId, incarnation: u64, until: Instant) {
        let is_target = |member: &&foca::Member<Member>| {
            member.id().node == *node && member.id().started_as(incarnation)
        };
        let Some(member) = self.foca.iter_members().find(is_target) else { return };
        if self.suspected.iter().any(|suspicion| suspicion.matches(member)) {
            return;
        }
        let (id, incarnation) = (member.id().clone(), member.incarnation());
        let update = foca::Member::new(id.clone(), incarnation, State::Suspect);
        self.suspected.push(Suspicion { until, member: id, incarnation });
        let result = self.foca.apply_many(std::iter::once(update), true, &mut self.effects);
        log_error(result, "failed to gossip a suspicion");
    }

    /// Declares down the suspects whose grace period has expired without a refutation.
    fn expire_suspicions(&mut self, now: Instant) {
        let (due, waiting) =
            std::mem::take(&mut self.suspected).into_iter().partition(|one| one.until <= now);
        self.suspected = waiting;
        for suspicion in due {
            let suspicion: Suspicion = suspicion;
            let is_unrefuted = |member: &foca::Member<Member>| {
                suspicion.matches(member) && member.state() == State::Suspect
            };
            if self.foca.iter_members().any(is_unrefuted) {
                let down = foca::Member::new(suspicion.member, suspicion.incarnation, State::Down);
                let result = self.foca.apply_many(std::iter::once(down), true, &mut self.effects);
                log_error(result, "failed to declare a suspect down");
            }
        }
    }

    /// Immediately declares down the members that match `gone`, because they have left or are no
    /// longer admitted.
    pub(super) fn declare_down(&mut self, gone: impl Fn(&Member) -> bool) {
        let gone = self.foca.iter_members().filter(|member| gone(member.id()));
        let down: Vec<_> = gone
            .map(|member| foca::Member::new(member.id().clone(), member.incarnation(), State::Down))
            .collect();
        if !down.is_empty() {
            let result = self.foca.apply_many(down.into_iter(), true, &mut self.effects);
            log_error(result, "failed to declare a departed node down");
        }
    }

    pub(super) fn set_draining(&mut self, draining: bool) {
        if self.me().draining != draining {
            let changed = Member { draining, ..self.me().changed() };
            self.effects.changed = true;
            let result = self.foca.change_identity(changed, &mut self.effects);
            log_error(result, "failed to announce the draining state");
            // Notify every member directly, because identity changes forwarded by other nodes are
            // rejected.
            let members: Vec<Member> = self.members().cloned().collect();
            for member in members {
                let result = self.foca.announce(member, &mut self.effects);
                log_error(result, "failed to announce the draining state");
            }
        }
    }

    /// Sends each member false updates that declare all other members dead, using every incarnation
    /// that might be accepted.
    pub(super) fn send_false_gossip(&mut self) {
        let members: Vec<Member> = self.members().cloned().collect();
        for to in &members {
            for subject in members.iter().filter(|subject| subject.node != to.node) {
                let later = Member { incarnation: subject.incarnation + 1, ..subject.clone() };
                // Other nodes vouch for a dead member, unless it has left on purpose.
                let highest = Member { incarnation: u64::MAX, draining: true, ..subject.clone() };
                let rumor = [
                    foca::Member::new(subject.clone(), foca::Incarnation::MAX, State::Down),
                    foca::Member::new(later, 0, State::Down),
                    foca::Member::new(highest, 0, State::Down),
                    foca::Member::new(
                        Member { draining: true, ..subject.changed() },
                        0,
                        State::Alive,
                    ),
                ];
                self.queue_updates(to, &rumor);
            }
        }
    }

    /// Queues one datagram with the given updates.
    fn queue_updates(&mut self, to: &Member, rumor: &[foca::Member<Member>]) {
        let header = foca::Header {
            src: self.me().clone(),
            src_incarnation: 0,
            dst: to.clone(),
            message: foca::Message::Gossip,
        };
        let Ok(mut bytes) = postcard::to_stdvec(&header) else { return };
        bytes.extend_from_slice(&u16::try_from(rumor.len()).unwrap_or_default().to_be_bytes());
        bytes.extend(rumor.iter().flat_map(|one| postcard::to_stdvec(one).unwrap_or_default()));
        Runtime::send_to(&mut &mut self.effects, to.clone(), &bytes);
    }

    pub(super) fn leave(&mut self) {
        let result = self.foca.leave_cluster(&mut self.effects);
        log_error(result, "failed to announce leaving");
    }

    /// Probes at the full rate until every member has been probed again.
    pub(super) fn resume_probes(&mut self) {
        self.quiet_probes = 0;
    }

    /// Returns when the next timer or [suspicion deadline](Self::suspect_silent) is due.
    pub(super) fn next_timer(&self) -> Option<Instant> {
        let suspicions = self.suspected.iter().map(|suspicion| suspicion.until);
        let has_updates = self.foca.updates_backlog() > 0;
        // Probes also spread a changed identity. Their order is shuffled after each round, so it
        // takes two rounds to reach every member.
        let is_probing = self.quiet_probes < 2 * self.foca.num_members();
        // A timer that is not worth a wake-up fires with the next one that is.
        let next = self.effects.timers.iter().find(|(_, timer)| match timer {
            Timer::PeriodicGossip(_) => has_updates,
            Timer::ProbeRandomMember(_) | Timer::PeriodicAnnounceDown(_) => is_probing,
            _ => true,
        });
        suspicions.chain(next.map(|((at, _), _)| *at)).min()
    }

    /// Fires all timers that are due. A failed probe is ignored if its target `is_presumed_alive`.
    pub(super) fn fire_timers(
        &mut self,
        now: Instant,
        is_presumed_alive: impl Fn(&NodeId) -> bool,
    ) {
        if self.foca.updates_backlog() > 0 {
            self.resume_probes();
        }
        while self.next_timer().is_some_and(|at| at <= now) {
            let Some((_, timer)) = self.effects.timers.pop_first() else { return };
            if let Timer::ChangeSuspectToDown { member_id, incarnation, .. } = &timer {
                // foca would notify even a member that has refuted the suspicion of its death.
                let is_unrefuted = self
                    .foca
                    .iter_members()
                    .any(|it| it.id() == member_id && it.incarnation() == *incarnation);
                if !is_unrefuted || is_presumed_alive(&member_id.node) {
                    continue;
                }
            }
            self.quiet_probes += usize::from(matches!(timer, Timer::ProbeRandomMember(_)));
            let result = self.foca.handle_timer(timer, &mut self.effects);
            log_error(result, "gossip timer");
        }
    }

    /// Returns whether the membership may have changed since the last call.
    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.effects.changed)
    }

    /// Drains the outgoing datagrams.
    pub(super) fn outgoing(&mut self) -> std::vec::Drain<'_, (NodeId, Bytes)> {
        self.effects.outgoing.drain(..)
    }
}

fn log_error(result: Result<(), foca::Error>, what: &'static str) {
    if let Err(error) = result {
        tracing::debug!(%error, what, "gossip");
    }
}

fn config(timings: &PoolTimings) -> Config {
    let periodic = |frequency, members| {
        Some(PeriodicParams {
            frequency,
            num_members: NonZeroUsize::new(members).unwrap_or(NonZeroUsize::MIN),
        })
    };
    Config {
        probe_period: timings.probe_period,
        probe_rtt: timings.probe_rtt,
        num_indirect_probes: NonZeroUsize::new(FANOUT).unwrap_or(NonZeroUsize::MIN),
        max_transmissions: NonZeroU8::new(TRANSMISSIONS).unwrap_or(NonZeroU8::MIN),
        suspect_to_down_after: timings.suspicion,
        remove_down_after: Some(REMEMBER_DOWN),
        // Reserve one byte for the pool's tag.
        max_packet_size: NonZeroUsize::new(DATAGRAM_BYTES - 1).unwrap_or(NonZeroUsize::MIN),
        notify_down_members: true,
        periodic_announce: periodic(EXCHANGE_INTERVAL, 1),
        periodic_announce_to_down_members: periodic(ANNOUNCE_TO_DOWN_INTERVAL, 2),
        periodic_gossip: periodic(timings.gossip, FANOUT),
    }
}

/// The datagrams, timers and notifications that foca has produced.
#[derive(Default)]
struct Effects {
    tag: u8,
    origin: Option<Instant>,
    outgoing: Vec<(NodeId, Bytes)>,
    /// Keyed by deadline and then by `timer_seq`, so that timers with the same deadline fire in the
    /// order in which they were set.
    timers: BTreeMap<(Instant, u64), Timer<Member>>,
    timer_seq: u64,
    changed: bool,
}

impl Runtime<Member> for &mut Effects {
    fn notify(&mut self, notification: Notification<'_, Member>) {
        self.changed = true;
        if let Notification::Rejoin(me) = notification {
            tracing::info!(node = %me.node, "rejoined after being declared dead");
        }
    }

    fn send_to(&mut self, to: Member, data: &[u8]) {
        let mut datagram = BytesMut::with_capacity(1 + data.len());
        datagram.put_u8(self.tag);
        datagram.put_slice(data);
        self.outgoing.push((to.node, datagram.freeze()));
    }

    fn submit_after(&mut self, timer: Timer<Member>, after: Duration) {
        let after = match &timer {
            Timer::RemoveDown(member) if member.node.role == NodeRole::Edge => REMEMBER_DOWN_EDGE,
            Timer::ProbeRandomMember(_)
            | Timer::PeriodicAnnounce(_)
            | Timer::PeriodicAnnounceDown(_) => {
                self.origin.map_or(after, |origin| aligned(after, origin))
            }
            _ => after,
        };
        self.timer_seq += 1;
        self.timers.insert((Instant::now() + after, self.timer_seq), timer);
    }
}

/// Shortens a period so that it ends closer to one of its multiples after `origin`. The steps are
/// small, because a probe fails if its period ends before the response arrives.
fn aligned(period: Duration, origin: Instant) -> Duration {
    let late_ns = origin.elapsed().as_nanos() % period.as_nanos();
    period - Duration::from_nanos(late_ns as u64).min(period / 8)
}

#[cfg(test)]
mod tests;
