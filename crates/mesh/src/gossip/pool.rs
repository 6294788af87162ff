//! One pool of SWIM: foca under a thin driver that owns its timers and its outgoing datagrams. No
//! sockets here.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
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
use wire::{NodeId, RegionId};

use super::belief::{Said, Senses};
use super::member::Member;
use crate::options::PoolTimings;
use crate::transport::DATAGRAM_BYTES;

/// Asked to probe a suspect; also how many are told each bit of news at once.
const HELPERS: usize = 3;
/// News is passed on so many times by each node: enough for hundreds of nodes.
const TRANSMISSIONS: u8 = 12;
/// Members exchange what they know this often, which repairs what gossip has missed.
const EXCHANGE: Duration = Duration::from_secs(5);
/// Nodes that are down are asked this often whether they are: so two halves find each other again.
const ASK_DOWN: Duration = Duration::from_secs(2);
/// A dead node is remembered so long.
const REMEMBER_DOWN: Duration = Duration::from_secs(24 * 60 * 60);

/// This node says at most so often that it lives after all: whoever calls it dead again and again
/// costs no more.
const RENEW_INTERVAL: Duration = Duration::from_millis(100);

/// Who belongs to a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The nodes of one region.
    Region(RegionId),
    /// All.
    Wide,
}

impl Scope {
    fn tag(self) -> u8 {
        match self {
            Self::Region(_) => b'r',
            Self::Wide => b'w',
        }
    }

    fn holds(self, node: &NodeId) -> bool {
        match self {
            Self::Region(region) => node.region == region,
            Self::Wide => true,
        }
    }
}

/// One pool.
pub(super) struct Pool {
    scope: Scope,
    foca: Foca<Member, PostcardCodec, Pcg64Mcg, NoCustomBroadcast>,
    effects: Effects,
    suspected: Vec<Suspicion>,
    /// When this node last said anew that it lives.
    renewed: Option<Instant>,
}

/// Why a datagram was dropped.
pub(super) enum Refused {
    Malformed(String),
    /// It speaks in the name of this node, or as one from the future.
    Claim(NodeId),
}

/// A member that nobody hears. It objects by a higher incarnation.
struct Suspicion {
    until: Instant,
    member: Member,
    incarnation: foca::Incarnation,
}

impl Suspicion {
    fn is_of(&self, member: &foca::Member<Member>) -> bool {
        self.incarnation == member.incarnation() && self.member == *member.id()
    }
}

impl Pool {
    pub(super) fn new(scope: Scope, me: Member, timings: &PoolTimings, seed: u64) -> Self {
        let foca = Foca::new(me, config(timings), Pcg64Mcg::seed_from_u64(seed), PostcardCodec);
        let effects = Effects { tag: scope.tag(), changed: true, ..Effects::default() };
        Self { scope, foca, effects, suspected: Vec::new(), renewed: None }
    }

    pub(super) fn tag(&self) -> u8 {
        self.scope.tag()
    }

    pub(super) fn me(&self) -> &Member {
        self.foca.identity()
    }

    /// The members that are alive, without this node.
    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.foca.iter_members().map(foca::Member::id)
    }

    /// A datagram that came over the link of `from`, without its tag. Returns whether it says that
    /// this node is dead.
    pub(super) fn receive(
        &mut self,
        from: &NodeId,
        datagram: &[u8],
        senses: &impl Senses,
    ) -> Result<bool, Refused> {
        let (header, rest) = postcard::take_from_bytes::<foca::Header<Member>>(datagram)
            .map_err(|error| Refused::Malformed(error.to_string()))?;
        if header.src.node != *from || !self.scope.holds(from) {
            return Err(Refused::Claim(header.src.node));
        }
        if header.src.incarnation > senses.latest_incarnation() {
            return Err(Refused::Claim(header.src.node));
        }
        let head = datagram.len() - rest.len();
        let (believed, is_my_death) = self.believed(&header, &datagram[..head], rest, senses)?;
        if is_my_death && self.renewed.is_some_and(|at| at.elapsed() < RENEW_INTERVAL) {
            return Ok(true);
        }
        if is_my_death {
            self.renewed = Some(Instant::now());
        }
        if header.dst != *self.me() {
            // It knows what this node was before it changed, so foca drops the datagram. If both
            // changed at once, each would write to what the other was, for ever: who the sender is
            // now counts all the same.
            let sender = foca::Member::alive(header.src);
            let done = self.foca.apply_many(std::iter::once(sender), true, &mut self.effects);
            note(done, "the sender of stale gossip not noted");
        }
        let done = self.foca.handle_data(&believed, &mut self.effects);
        note(done, "gossip not understood");
        Ok(is_my_death)
    }

    /// The datagram without the news that is not believed, and whether it says that this node is
    /// dead. After its head come, unless the message has none, the number of its news and the news.
    fn believed(
        &self,
        header: &foca::Header<Member>,
        head: &[u8],
        mut rest: &[u8],
        senses: &impl Senses,
    ) -> Result<(Vec<u8>, bool), Refused> {
        let mut is_my_death = header.message == foca::Message::TurnUndead;
        let mut out = head.to_vec();
        if rest.len() < 2 || header.message == foca::Message::Broadcast {
            out.extend_from_slice(rest);
            return Ok((out, is_my_death));
        }
        let count = rest.get_u16();
        out.extend_from_slice(&[0, 0]);
        let mut kept = 0_u16;
        for _ in 0..count {
            let (news, after) = postcard::take_from_bytes::<foca::Member<Member>>(rest)
                .map_err(|error| Refused::Malformed(error.to_string()))?;
            let bytes = &rest[..rest.len() - after.len()];
            rest = after;
            let known = self.foca.iter_membership_state();
            let known = { known }.find(|known| known.id().node == news.id().node);
            let said = Said { speaker: &header.src, me: self.me(), news: &news, known };
            if said.is_believed(senses) {
                is_my_death |= said.is_my_death();
                out.extend_from_slice(bytes);
                kept += 1;
            }
        }
        out[head.len()..head.len() + 2].copy_from_slice(&kept.to_be_bytes());
        if kept < count {
            metrics::counter!("hearth_gossip_not_believed_total")
                .increment(u64::from(count - kept));
        }
        Ok((out, is_my_death))
    }

    /// Asks a node to let this one in, unless it is a member already or does not belong here.
    pub(super) fn announce(&mut self, node: &NodeId, addr: SocketAddr) {
        if self.scope.holds(node) && !self.members().any(|member| member.node == *node) {
            let done = self.foca.announce(Member::unknown(node.clone(), addr), &mut self.effects);
            note(done, "announcement failed");
        }
    }

    /// Takes the incarnations that nobody hears now. Each is suspected, and declared down after
    /// `grace`, unless it objects or is heard again before.
    pub(super) fn judge(&mut self, unheard: &[(NodeId, u64)], now: Instant, grace: Duration) {
        let is_unheard = |member: &Member| {
            unheard.iter().any(|(node, of)| member.node == *node && member.incarnation == *of)
        };
        self.suspected.retain(|suspicion| is_unheard(&suspicion.member));
        unheard
            .iter()
            .for_each(|(node, incarnation)| self.suspect(node, *incarnation, now + grace));
        self.give_up(now);
    }

    /// As a failed probe would.
    fn suspect(&mut self, node: &NodeId, incarnation: u64, until: Instant) {
        let lives = |member: &&foca::Member<Member>| {
            member.id().node == *node && member.id().incarnation == incarnation
        };
        let Some(member) = self.foca.iter_members().find(lives) else { return };
        if self.suspected.iter().any(|suspicion| suspicion.is_of(member)) {
            return;
        }
        let (id, incarnation) = (member.id().clone(), member.incarnation());
        let update = foca::Member::new(id.clone(), incarnation, State::Suspect);
        self.suspected.push(Suspicion { until, member: id, incarnation });
        let done = self.foca.apply_many(std::iter::once(update), true, &mut self.effects);
        note(done, "suspicion not told");
    }

    /// Declares down whom nobody heard for the time of a suspicion, and who has not objected.
    fn give_up(&mut self, now: Instant) {
        let (due, waiting) =
            std::mem::take(&mut self.suspected).into_iter().partition(|one| one.until <= now);
        self.suspected = waiting;
        for suspicion in due {
            let suspicion: Suspicion = suspicion;
            let silent = |member: &foca::Member<Member>| {
                suspicion.is_of(member) && member.state() == State::Suspect
            };
            if self.foca.iter_members().any(silent) {
                let down = foca::Member::new(suspicion.member, suspicion.incarnation, State::Down);
                let done = self.foca.apply_many(std::iter::once(down), true, &mut self.effects);
                note(done, "death not told");
            }
        }
    }

    /// Declares a node down at once: it has left, or has no place here any more.
    pub(super) fn strike(&mut self, gone: impl Fn(&Member) -> bool) {
        let gone = self.foca.iter_members().filter(|member| gone(member.id()));
        let down: Vec<_> = gone
            .map(|member| foca::Member::new(member.id().clone(), member.incarnation(), State::Down))
            .collect();
        if !down.is_empty() {
            let done = self.foca.apply_many(down.into_iter(), true, &mut self.effects);
            note(done, "a node that left not struck out");
        }
    }

    pub(super) fn set_draining(&mut self, draining: bool) {
        if self.me().draining != draining {
            let changed = Member { draining, ..self.me().changed() };
            self.effects.changed = true;
            let done = self.foca.change_identity(changed, &mut self.effects);
            note(done, "draining not told");
            // Each hears it from this node itself: nobody is believed about another.
            let members: Vec<Member> = self.members().cloned().collect();
            for member in members {
                let done = self.foca.announce(member, &mut self.effects);
                note(done, "draining not told");
            }
        }
    }

    /// Tells each member that all others are dead, under every number that might be believed.
    pub(super) fn lie(&mut self) {
        let members: Vec<Member> = self.members().cloned().collect();
        for to in &members {
            for about in members.iter().filter(|about| about.node != to.node) {
                let later = Member { incarnation: about.incarnation + 1, ..about.clone() };
                let highest = Member { incarnation: u64::MAX, ..about.clone() };
                let news = [
                    foca::Member::new(about.clone(), foca::Incarnation::MAX, State::Down),
                    foca::Member::new(later, 0, State::Down),
                    foca::Member::new(highest, 0, State::Down),
                    foca::Member::new(
                        Member { draining: true, ..about.changed() },
                        0,
                        State::Alive,
                    ),
                ];
                self.say(to, &news);
            }
        }
    }

    /// One datagram with this news.
    fn say(&mut self, to: &Member, news: &[foca::Member<Member>]) {
        let header = foca::Header {
            src: self.me().clone(),
            src_incarnation: 0,
            dst: to.clone(),
            message: foca::Message::Gossip,
        };
        let Ok(mut bytes) = postcard::to_stdvec(&header) else { return };
        bytes.extend_from_slice(&u16::try_from(news.len()).unwrap_or_default().to_be_bytes());
        bytes.extend(news.iter().flat_map(|one| postcard::to_stdvec(one).unwrap_or_default()));
        Runtime::send_to(&mut &mut self.effects, to.clone(), &bytes);
    }

    pub(super) fn leave(&mut self) {
        let done = self.foca.leave_cluster(&mut self.effects);
        note(done, "leaving not told");
    }

    /// When the next timer is due, or the next [judgement](Self::judge).
    pub(super) fn next_timer(&self) -> Option<Instant> {
        let suspicions = self.suspected.iter().map(|suspicion| suspicion.until);
        suspicions.chain(self.effects.timers.peek().map(|Reverse(due)| due.at)).min()
    }

    /// Fires what is due.
    pub(super) fn fire(&mut self, now: Instant) {
        while self.next_timer().is_some_and(|at| at <= now) {
            let Some(Reverse(due)) = self.effects.timers.pop() else { return };
            let done = self.foca.handle_timer(due.timer, &mut self.effects);
            note(done, "gossip timer");
        }
    }

    /// Whether members may have come or gone since the last call.
    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.effects.changed)
    }

    /// Takes what is to be sent.
    pub(super) fn outgoing(&mut self) -> std::vec::Drain<'_, (NodeId, Bytes)> {
        self.effects.outgoing.drain(..)
    }
}

fn note(done: Result<(), foca::Error>, what: &'static str) {
    if let Err(error) = done {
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
        num_indirect_probes: NonZeroUsize::new(HELPERS).unwrap_or(NonZeroUsize::MIN),
        max_transmissions: NonZeroU8::new(TRANSMISSIONS).unwrap_or(NonZeroU8::MIN),
        suspect_to_down_after: timings.suspicion,
        remove_down_after: Some(REMEMBER_DOWN),
        // One byte is the tag.
        max_packet_size: NonZeroUsize::new(DATAGRAM_BYTES - 1).unwrap_or(NonZeroUsize::MIN),
        notify_down_members: true,
        periodic_announce: periodic(EXCHANGE, 1),
        periodic_announce_to_down_members: periodic(ASK_DOWN, 2),
        periodic_gossip: periodic(timings.gossip, HELPERS),
    }
}

/// What foca wants done.
#[derive(Default)]
struct Effects {
    tag: u8,
    outgoing: Vec<(NodeId, Bytes)>,
    timers: BinaryHeap<Reverse<Due>>,
    timed: u64,
    changed: bool,
}

/// A timer; of those due at one moment the one that was set first comes first.
struct Due {
    at: Instant,
    n: u64,
    timer: Timer<Member>,
}

impl PartialEq for Due {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Due {}

impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Due {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.n).cmp(&(other.at, other.n))
    }
}

impl Runtime<Member> for &mut Effects {
    fn notify(&mut self, notification: Notification<'_, Member>) {
        self.changed = true;
        if let Notification::Rejoin(me) = notification {
            tracing::info!(node = %me.node, "was believed dead; back again");
        }
    }

    fn send_to(&mut self, to: Member, data: &[u8]) {
        let mut datagram = BytesMut::with_capacity(1 + data.len());
        datagram.put_u8(self.tag);
        datagram.put_slice(data);
        self.outgoing.push((to.node, datagram.freeze()));
    }

    fn submit_after(&mut self, timer: Timer<Member>, after: Duration) {
        self.timed += 1;
        self.timers.push(Reverse(Due { at: Instant::now() + after, n: self.timed, timer }));
    }
}

#[cfg(test)]
mod tests;
