//! The state of the model: three shards with their owners, the projected rows, and an edge.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use hearth_conversation::edge_cursor::EdgeCursor;
use hearth_conversation::moving::{DecisionContext, Location, Mover, Offer};
use hearth_conversation::sequencer::{Conversation, Decision, Outcome};
use hearth_conversation::shard::Starts;
use wire::change::{Change, Created, Event, Home, Role};
use wire::command::{Actor, Command, Draft, UserCommand};
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, Position, RegionId, ShardId,
    Slot, TenantId, UserId, ZoneId,
};

use super::table::{Frame, Table};

pub(super) const SHARDS: usize = 3;
/// Initial epochs and owner clocks of the shards, chosen so that moves go both up and down in each.
const EPOCHS: [u64; SHARDS] = [5, 1, 3];
const CLOCKS_MS: [u64; SHARDS] = [1_000, 900, 1_100];

#[derive(Clone, Debug, Hash)]
pub(crate) struct State {
    pub(super) shards: [Shard; SHARDS],
    /// The committed changes of all shards, except those truncated by a fork.
    pub(super) history: Vec<Rc<Frame>>,
    /// The changes truncated by a fork.
    pub(super) lost: Vec<Rc<Frame>>,
    /// The acknowledged seq of each message, unless a fork has truncated it.
    pub(super) acked: Vec<Option<u64>>,
    /// Offers in flight. They are never removed, since each may be delayed and duplicated.
    pub(super) offers: Vec<Offer>,
    pub(super) edge: Edge,
    pub(super) moves: u8,
    pub(super) crashes: u8,
    pub(super) forks: u8,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Shard {
    pub(super) epoch: Epoch,
    pub(super) starts: Starts,
    pub(super) log: Vec<Rc<Frame>>,
    /// Numbers of frames that are committed, projected, and replicated to every region.
    pub(super) committed: usize,
    pub(super) projected: usize,
    pub(super) replicated: usize,
    /// First slot of the current term.
    pub(super) start: Slot,
    /// The owner's cached state of the conversation, once a request has loaded it.
    pub(super) cached: Option<Rc<Cached>>,
    pub(super) mover: Mover,
    /// The rows visible to the owner.
    pub(super) view: Rc<Table>,
}

/// A conversation cached by an owner. Two caches that make the same decisions hash as equal.
#[derive(Clone, Debug)]
pub(super) struct Cached {
    pub(super) conversation: Conversation,
    /// If the conversation has moved away, the move was logged before this slot.
    pub(super) away_before: Slot,
    digest: Digest,
}

/// Head ver and seq, epoch, time, location, and for each message whether it needs a dedupe lookup
/// and its result.
type Digest = (u64, u64, Epoch, u64, Location, Vec<(bool, Option<u64>)>);

impl Hash for Cached {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.away_before, &self.digest).hash(state);
    }
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Edge {
    /// The latest placement that the edge has received.
    pub(super) placement: Option<Home>,
    /// Bit set of the shards that the edge has ever contacted. Its requests to them may arrive at
    /// any time.
    pub(super) contacted: u8,
    pub(super) cursor: EdgeCursor<u64>,
    /// The last `ver` delivered to a client.
    pub(super) delivered: u64,
}

pub(super) fn shard_id(n: usize, durability: Durability) -> ShardId {
    ShardId { zone: ZoneId(1), home: RegionId(1 + n as u16), durability, n: n as u16 }
}

pub(super) fn index(shard: ShardId) -> usize {
    usize::from(shard.n)
}

pub(super) fn id(durability: Durability) -> ConversationId {
    ConversationId {
        kind: ConversationKind::Group,
        shard: shard_id(0, durability),
        unique: [7; 16],
    }
}

pub(super) fn ann() -> Actor {
    Actor {
        tenant: TenantId::new("demo").unwrap(),
        user: UserId::new("ann").unwrap(),
        device: None,
    }
}

pub(super) fn client_msg_id(message: usize) -> ClientMsgId {
    ClientMsgId::new(format!("m{message}")).unwrap()
}

pub(super) fn send(message: usize) -> Command {
    Command::User(UserCommand::Send(Draft::text(client_msg_id(message), "x")))
}

impl State {
    /// Returns the initial state, in which a group with one member has been created in the first
    /// shard.
    pub(super) fn new(
        durability: Durability,
        messages: usize,
        (moves, crashes, forks): (u8, u8, u8),
    ) -> Self {
        let created = Created {
            tenant: ann().tenant,
            name: Some("tea".into()),
            by: ann().user,
            members: vec![(ann().user, Role::Owner)],
            follows_members: false,
        };
        let epoch = Epoch(EPOCHS[0]);
        let change = Change {
            conversation: id(durability),
            ver: 1,
            epoch,
            ts_ms: CLOCKS_MS[0],
            event: Event::Created(created),
        };
        let log = hearth_conversation::log::LogFrame {
            epoch,
            slot: Slot(0),
            ts_ms: CLOCKS_MS[0],
            changes: vec![change.into()],
            receipts: vec![],
        };
        let first = Frame::new(log, false);
        let view = Rc::new(Table::from_frames([&first]));
        let shards = std::array::from_fn(|n| {
            let log: Vec<_> = if n == 0 { vec![first.clone()] } else { vec![] };
            let mut mover = Mover::new(shard_id(n, durability), None);
            log.iter().for_each(|frame| mover.on_frame(&frame.log));
            let starts = [(Epoch(EPOCHS[n]), Slot(0))].into_iter().collect();
            let (epoch, all) = (Epoch(EPOCHS[n]), log.len());
            let view = view.clone();
            Shard {
                epoch,
                starts,
                log,
                committed: all,
                projected: all,
                replicated: all,
                start: Slot(0),
                cached: None,
                mover,
                view,
            }
        });
        Self {
            shards,
            history: vec![first],
            lost: vec![],
            acked: vec![None; messages],
            offers: vec![],
            edge: Edge {
                placement: None,
                contacted: 1,
                cursor: EdgeCursor::after(1, None),
                delivered: 1,
            },
            moves,
            crashes,
            forks,
        }
    }

    pub(super) fn head(&self) -> &Change {
        self.history.last().expect("the history starts with the creation").change()
    }
}

impl Shard {
    pub(super) fn context(&self, n: usize, durability: Durability) -> DecisionContext<'_> {
        DecisionContext {
            now_ms: CLOCKS_MS[n],
            shard: shard_id(n, durability),
            epoch: self.epoch,
            starts: &self.starts,
            edit_window_ms: None,
            custom_reactions: &[],
            timeline: &wire::timeline::UNREAD,
            has_forks: false,
            era: wire::Era(0),
        }
    }

    pub(super) fn all_committed(&self) -> bool {
        self.committed == self.log.len()
    }

    /// Returns the position of the next frame.
    pub(super) fn next(&self) -> Position {
        Position { epoch: self.epoch, slot: Slot(self.log.len() as u64) }
    }
}

impl Cached {
    pub(super) fn new(
        conversation: Conversation,
        away_before: Slot,
        context: DecisionContext<'_>,
        messages: usize,
    ) -> Rc<Self> {
        let send_result = |message: usize| {
            let needs_lookup = conversation.needs_dedupe_lookup(&ann(), &send(message));
            match conversation.decide(context, &ann(), send(message), None) {
                Decision::AlreadyApplied(Outcome::Ack(ack)) => (needs_lookup, Some(ack.seq)),
                _ => (needs_lookup, None),
            }
        };
        // A conversation that has moved away makes no decisions, and is reloaded before it makes
        // any again.
        let is_served = conversation.check_served_by(context.shard).is_ok();
        let sends = if is_served { (0..messages).map(send_result).collect() } else { vec![] };
        let digest = (
            conversation.head_ver(),
            conversation.head_seq(),
            conversation.last_epoch(),
            conversation.last_ts_ms(),
            conversation.location().clone(),
            sends,
        );
        Rc::new(Self { conversation, away_before, digest })
    }
}
