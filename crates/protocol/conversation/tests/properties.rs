//! Property tests. Random command histories are executed as an owner would execute them, and the
//! resulting log is then checked.

#![allow(clippy::unwrap_used)]

use std::collections::{HashMap, HashSet};

use hearth_conversation::log::{FRAME_OVERHEAD_BYTES, LogFrame, change_bytes};
use hearth_conversation::moving::{DecisionContext, Offer};
use hearth_conversation::projection::{
    ClusteringKey, DedupeRow, Kind, MessageRow, Partition, RowId, StampedRow, project, project_all,
};
use hearth_conversation::rights::Action;
use hearth_conversation::sequencer::{Conversation, Decision, LoadedConversation};
use hearth_conversation::shard::Starts;
use proptest::prelude::*;
use wire::change::{
    Activity, Change, Event, JoinPolicy, PostPolicy, RestrictionKind, Role, Setting,
};
use wire::command::{Actor, Command, Draft, MeshCommand, UserCommand};
use wire::person::{ConversationSettingsChange, ProfileChange};
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, RegionId, ShardId, Slot,
    TenantId, UserId, ZoneId,
};

/// Returns shard number `n`. All conversations are created in shard 0.
fn shard(n: u16) -> ShardId {
    ShardId { zone: ZoneId(1), home: RegionId(1 + n), durability: Durability::MultiRegion, n }
}

fn conversation(kind: ConversationKind) -> ConversationId {
    let shard = shard(0);
    let unique = match kind {
        ConversationKind::User => ConversationId::user_key(&tenant(), &user(0)),
        _ => [7; 16],
    };
    ConversationId { kind, shard, unique }
}

fn tenant() -> TenantId {
    TenantId::new("demo").unwrap()
}

fn user(n: u8) -> UserId {
    UserId::new(format!("user-{n}")).unwrap()
}

fn users() -> impl Strategy<Value = Vec<UserId>> {
    proptest::collection::vec((0..5u8).prop_map(user), 0..3)
}

fn role() -> impl Strategy<Value = Role> {
    prop_oneof![Just(Role::Member), Just(Role::Admin), Just(Role::Owner)]
}

fn draft() -> impl Strategy<Value = Draft> {
    let extras = (
        proptest::option::of(0..6u64),
        proptest::option::of(0..6u64),
        users(),
        proptest::option::of(".{0,8}"),
    );
    (0..12u8, 0..2u8, extras).prop_map(|(name, body, (reply_to, thread, mentions, meta))| Draft {
        client_msg_id: ClientMsgId::new(format!("m{name}")).unwrap(),
        body: format!("body {body}").into(),
        reply_to,
        thread,
        mentions,
        meta,
        attachments: Vec::new(),
        sender_alias: None,
        unknown: Default::default(),
    })
}

fn setting() -> impl Strategy<Value = Setting> {
    prop_oneof![
        (0..3u8).prop_map(|n| Setting::Name(format!("name {n}").into())),
        (0..3u8).prop_map(|n| Setting::Topic("x".repeat(n.into()).into())),
        any::<bool>()
            .prop_map(|all| if all { PostPolicy::All } else { PostPolicy::Admins })
            .prop_map(Setting::PostPolicy),
        any::<bool>()
            .prop_map(|link| if link { JoinPolicy::Link } else { JoinPolicy::Invite })
            .prop_map(Setting::JoinPolicy),
    ]
}

/// Generates commands that change a group's settings, restrict users, or manage and use invites.
fn settings_or_invite() -> impl Strategy<Value = UserCommand> {
    let key = || (0..3u8).prop_map(|n| [n; 16]);
    prop_oneof![
        3 => proptest::collection::vec(setting(), 1..3).prop_map(UserCommand::ChangeSettings),
        2 => (key(), 1..4u32, 5..40u64).prop_map(|(key, uses, ttl_ms)| UserCommand::Invite {
            key, max_uses: Some(uses), ttl_ms, generation: 1,
        }),
        3 => key().prop_map(|key| UserCommand::Join { key }),
        1 => proptest::option::of(key()).prop_map(|key| UserCommand::RevokeInvites { key }),
        1 => Just(UserCommand::Leave { barred: Vec::new() }),
        3 => (1..5u8, 0..3usize, proptest::option::of(1_000..1_060u64)).prop_map(|(n, kind, until_ms)| {
            let kind = [None, Some(RestrictionKind::Ban), Some(RestrictionKind::Mute)][kind];
            UserCommand::Restrict { user: user(n), kind, until_ms }
        }),
    ]
}

/// Generates a command for the group, or a note for the stream of user 0.
fn command() -> impl Strategy<Value = (u8, Command)> {
    let change =
        (users(), users(), proptest::collection::vec(((0..5u8).prop_map(user), role()), 0..2));
    let group_id =
        |n: u8| ConversationId { unique: [n; 16], ..conversation(ConversationKind::Group) };
    let command = prop_oneof![
        6 => draft().prop_map(|draft| UserCommand::Send(draft).into()),
        2 => change.prop_map(|(add, remove, roles)| UserCommand::change_members(add, remove, roles).into()),
        3 => settings_or_invite().prop_map(Command::from),
        1 => users().prop_map(|members| UserCommand::create_group("tea", members).into()),
        1 => (0..3u8, 1..9u64).prop_map(move |(n, at_ver)| MeshCommand::NoteJoined {
            conversation: group_id(n), name: None, joined_seq: at_ver, at_ver, since: note_position(at_ver) }.into()),
        1 => (0..3u8, 0..9u64, 0..3u64).prop_map(move |(n, seq, more)| MeshCommand::NoteActive {
            conversations: vec![Activity {
                conversation: group_id(n), seq, ts_ms: 900 + seq, until_ms: 900 + seq + more,
            }],
        }.into()),
        1 => (0..2u16).prop_map(|n| MeshCommand::Move { to: shard(n) }.into()),
        2 => (0..3u8, any::<bool>()).prop_map(move |(n, pinned)| {
            let change = ConversationSettingsChange { pinned: Some(pinned), ..Default::default() };
            UserCommand::Configure { conversation: group_id(n), change }.into()
        }),
        1 => (1..4u8, any::<bool>()).prop_map(|(n, active)| {
            UserCommand::Block { user: user(n), active, since: None }.into()
        }),
        1 => (0..3u8).prop_map(|n| {
            let display_name = Some(format!("{n}").into());
            UserCommand::ChangeProfile(ProfileChange { display_name, ..Default::default() }).into()
        }),
        1 => (0..3u8, 1..9u64).prop_map(move |(n, at_ver)| MeshCommand::NoteLeft { conversation: group_id(n), at_ver, since: note_position(at_ver) }.into()),
    ];
    (0..4u8, command)
}

fn note_position(ver: u64) -> wire::change::StreamPosition {
    wire::change::StreamPosition { epoch: Epoch(1), ver }
}

/// The state of both conversations after a history, and the resulting log. Frames hold up to three
/// commands, and takeovers occur periodically. The group moves between two shards, one of which is
/// far ahead in epochs and the other in slots and time.
struct Run {
    states: [Conversation; 2],
    frames: Vec<LogFrame>,
}

fn context(shard: ShardId, n: u64, starts: &Starts) -> DecisionContext<'_> {
    let epoch = Epoch(if shard.n == 0 { 40 } else { 1 } + n / 7);
    DecisionContext {
        now_ms: if shard.n == 0 { 1_000 } else { 900 } + n,
        shard,
        epoch,
        starts,
        edit_window_ms: None,
        custom_reactions: &[],
        timeline: &wire::timeline::UNREAD,
        has_forks: false,
        era: wire::Era(0),
    }
}

fn run(commands: Vec<(u8, Command)>) -> Run {
    let create = UserCommand::create_group("tea", vec![user(1), user(2)]).into();
    let commands = std::iter::once((0, create)).chain(commands);
    let kinds = [ConversationKind::Group, ConversationKind::User];
    let mut run = Run {
        states: kinds.map(|kind| Conversation::empty(conversation(kind))),
        frames: Vec::new(),
    };
    let starts = Starts::default();
    for (n, (by, command)) in commands.enumerate() {
        let index = usize::from(matches!(
            command,
            Command::Mesh(
                MeshCommand::NoteJoined { .. }
                    | MeshCommand::NoteLeft { .. }
                    | MeshCommand::NoteActive { .. }
                    | MeshCommand::NoteConsented { .. }
            ) | Command::User(
                UserCommand::Configure { .. }
                    | UserCommand::Block { .. }
                    | UserCommand::ChangeProfile(_)
            )
        ));
        let moment = context(run.states[index].location().placement.shard, n as u64, &starts);
        let actor = Actor { tenant: tenant(), user: user(by), device: None };
        let Decision::Commit(changes) = run.states[index].decide(moment, &actor, command, None)
        else {
            continue;
        };
        run.commit(index, moment, changes);
        run.finish_move(n as u64);
    }
    run
}

impl Run {
    fn commit(&mut self, index: usize, context: DecisionContext<'_>, changes: Vec<Change>) {
        // The shards use separate slot ranges, so the slot shows whether the last frame belongs to
        // this shard and can be extended.
        let base = if context.shard.n == 0 { 0 } else { 500 };
        let fits = |frame: &&mut LogFrame| {
            frame.epoch == context.epoch
                && (frame.slot.0 >= 500) == (base == 500)
                && frame.changes.len() < 3
        };
        let slot = Slot(base + self.frames.len() as u64);
        let frame = match self.frames.last_mut().filter(fits) {
            Some(frame) => frame,
            None => {
                self.frames.push(LogFrame {
                    epoch: context.epoch,
                    slot,
                    ts_ms: context.now_ms,
                    changes: vec![],
                    receipts: vec![],
                });
                self.frames.last_mut().unwrap()
            }
        };
        for change in changes {
            self.states[index].apply(&change, frame.at()).unwrap();
            frame.changes.push(change.into());
        }
    }

    /// Completes a pending move: the destination shard loads the group from its projections and
    /// accepts it.
    fn finish_move(&mut self, n: u64) {
        let group = &self.states[0];
        let location = group.location();
        if location.arrived {
            return;
        }
        let mut table = Table::default();
        self.frames.iter().for_each(|frame| table.project(frame));
        let loaded = Conversation::load(group.id(), table.load(group.id()));
        let to = location.placement;
        let (from, ver) = (shard(1 - to.shard.n), group.head_ver());
        let offer =
            Offer { conversation: group.id(), generation: to.generation, ver, from, to: to.shard };
        let starts = Starts::default();
        let moment = context(to.shard, n, &starts);
        let Decision::Commit(changes) = loaded.admit(moment, offer) else { panic!("not admitted") };
        self.commit(0, moment, changes);
    }
}

fn replay(state: &mut Conversation, frames: &[LogFrame]) {
    let id = state.id();
    for frame in frames {
        for change in frame.changes.iter().filter(|change| change.conversation == id) {
            state.apply(change, frame.at()).unwrap();
        }
    }
}

/// Returns the observable state, including each user's restriction and use of each invite key.
/// Dedupe state is compared separately, through retries.
fn observable(state: &Conversation) -> impl PartialEq + std::fmt::Debug {
    let view = state.view(RegionId(1), None, None);
    let starts = Starts::default();
    let moment = context(state.location().placement.shard, 30, &starts);
    let rights = |n| {
        let actor = Actor { tenant: tenant(), user: user(n), device: None };
        let join = |key| state.decide(moment, &actor, UserCommand::Join { key: [key; 16] }, None);
        ([0, 1, 2].map(join), state.authorize(&actor, Action::React, moment.now_ms))
    };
    (
        view,
        [0, 1, 2, 3, 4, 9].map(rights),
        state.facts().cloned(),
        (state.inbox().clone(), state.person().clone()),
        state.last_ts_ms(),
        state.location().clone(),
    )
}

/// An in-memory store in which the row with the highest stamp wins.
#[derive(Default, Clone, PartialEq, Debug)]
struct Table(HashMap<RowId, StampedRow>);

impl Table {
    fn write(&mut self, row: StampedRow) {
        let newer = self.0.get(&row.id).is_none_or(|existing| existing.stamp <= row.stamp);
        if newer {
            self.0.insert(row.id.clone(), row);
        }
    }

    fn project(&mut self, frame: &LogFrame) {
        project(frame).into_iter().for_each(|row| self.write(row));
    }

    fn load(&self, id: ConversationId) -> LoadedConversation {
        let mut loaded = LoadedConversation::default();
        for row in self.0.values().filter(|row| row.id.partition.conversation() == id) {
            loaded.add(row.id.kind, &row.value).unwrap();
        }
        loaded
    }
}

fn history() -> impl Strategy<Value = Vec<(u8, Command)>> {
    proptest::collection::vec(command(), 0..60)
}

/// Returns a frame with one message at the given epoch and slot, with an arbitrary timestamp.
fn message(epoch: u64, slot: u64, ts_ms: u64, seq: u64, body: &str) -> LogFrame {
    let event = Event::Message(wire::change::Message {
        seq,
        sender: user(1),
        device: None,
        draft: Draft::text(ClientMsgId::new("m").unwrap(), body),
        recovered: false,
        reply_no: None,
        withheld_from: None,
        revision: None,
        unknown: Default::default(),
    });
    let conversation = conversation(ConversationKind::Group);
    let change = Change { conversation, ver: seq + 1, epoch: Epoch(epoch), ts_ms, event };
    LogFrame {
        epoch: Epoch(epoch),
        slot: Slot(slot),
        ts_ms,
        changes: vec![change.into()],
        receipts: vec![],
    }
}

/// A zombie owner has batched some frames and projects them after the next term has projected its
/// own.
#[test]
fn a_late_batch_from_a_lost_term_overwrites_nothing() {
    let lost = [message(1, 8, 8_000, 4, "lost"), message(1, 9, 9_000, 5, "lost")];
    let kept = [message(2, 3, 900, 4, "kept"), message(2, 4, 1_000, 5, "kept")];
    let mut kept_alone = Table::default();
    kept.iter().for_each(|frame| kept_alone.project(frame));
    let mut table = Table::default();
    let batches = [project_all(&kept), project_all(&lost)];
    batches.into_iter().flatten().for_each(|row| table.write(row));
    assert_eq!(table, kept_alone);
}

#[test]
fn a_late_projection_of_a_lost_term_never_wins() {
    // Epoch 1 wrote slot 9 and lost it in a fork, and epoch 2 started at slot 4. The clock of epoch
    // 1 was ahead.
    let (lost, kept) = (message(1, 9, 9_000, 5, "lost"), message(2, 4, 1_000, 5, "kept"));
    for order in [[&lost, &kept], [&kept, &lost]] {
        let mut table = Table::default();
        order.into_iter().for_each(|frame| table.project(frame));
        let mut kept_alone = Table::default();
        kept_alone.project(&kept);
        assert_eq!(table, kept_alone);
    }
}

proptest! {
    #[test]
    fn numbers_have_no_gaps_and_no_send_is_committed_twice(commands in history()) {
        let run = run(commands);
        let mut sends = HashMap::new();
        for state in &run.states {
            let changes = run.frames.iter().flat_map(|f| &f.changes).filter(|c| c.conversation == state.id());
            let (mut ver, mut seq, mut epoch) = (0, 0, Epoch(0));
            for change in changes {
                ver += 1;
                prop_assert_eq!(change.ver, ver);
                prop_assert!(change.epoch >= epoch);
                epoch = change.epoch;
                prop_assert_eq!(ver == 1, matches!(change.event, Event::Created(_)));
                if let Event::Message(message) = &change.event {
                    seq += 1;
                    prop_assert_eq!(message.seq, seq);
                    let name = (message.sender.clone(), message.draft.client_msg_id.clone());
                    prop_assert_eq!(sends.insert(name, seq), None);
                }
            }
            prop_assert_eq!((state.head_ver(), state.head_seq()), (ver, seq));
        }
        let members = run.states[0].members();
        // A muted member does not inherit the group.
        let has_mutes = run.frames.iter().flat_map(|frame| &frame.changes).any(|change| {
            let Event::MembersChanged(changed) = &change.event else { return false };
            changed.restriction.as_ref().is_some_and(|it| it.kind == Some(RestrictionKind::Mute))
        });
        prop_assert!(has_mutes || members.is_empty() || members.values().any(|member| member.role == Role::Owner));
    }

    #[test]
    fn nobody_sends_or_joins_against_a_restriction_or_removal(commands in history()) {
        let run = run(commands);
        let (mut restrictions, mut removed_at) = (HashMap::new(), HashMap::new());
        for change in run.frames.iter().flat_map(|frame| &frame.changes) {
            let in_force = |user: &UserId| {
                restrictions.get(user).and_then(|it: &wire::change::Restriction| it.in_force(change.ts_ms))
            };
            if let Event::Message(message) = &change.event {
                prop_assert_eq!(in_force(&message.sender), None);
            }
            let Event::MembersChanged(changed) = &change.event else { continue };
            for (user, _) in &changed.added {
                prop_assert_ne!(in_force(user), Some(RestrictionKind::Ban));
                let removed = removed_at.remove(user).unwrap_or(0);
                prop_assert!(changed.invite.as_ref().is_none_or(|invite| invite.created_ver > removed));
            }
            for user in changed.removed.iter().filter(|user| **user != changed.by) {
                removed_at.insert(user.clone(), change.ver);
            }
            if let Some(banned) = changed.banned() {
                removed_at.remove(banned);
            }
            if let Some(restriction) = changed.restriction.as_deref() {
                restrictions.insert(restriction.user.clone(), restriction.clone());
            }
        }
    }

    #[test]
    fn a_replay_from_any_prefix_ends_in_the_same_state(commands in history(), cut in 0..60usize, overlap in 0..4usize) {
        let run = run(commands);
        let cut = cut.min(run.frames.len());
        for state in &run.states {
            let mut replayed = Conversation::empty(state.id());
            replay(&mut replayed, &run.frames[..cut]);
            // Replay the rest with an overlap. Changes that were already applied are skipped.
            replay(&mut replayed, &run.frames[cut.saturating_sub(overlap)..]);
            prop_assert_eq!(observable(&replayed), observable(state));
        }
    }

    #[test]
    fn a_takeover_at_any_point_ends_in_the_same_state(commands in history(), cut in 0..60usize) {
        let run = run(commands);
        let cut = cut.min(run.frames.len());
        let mut table = Table::default();
        run.frames[..cut].iter().for_each(|frame| table.project(frame));
        for state in &run.states {
            let mut loaded = Conversation::load(state.id(), table.load(state.id()));
            replay(&mut loaded, &run.frames[cut..]);
            prop_assert_eq!(observable(&loaded), observable(state));
        }
    }

    #[test]
    fn projection_is_idempotent_and_independent_of_order(
        commands in history(),
        picks in proptest::collection::vec(any::<proptest::sample::Index>(), 0..40),
    ) {
        let run = run(commands);
        let mut once = Table::default();
        run.frames.iter().for_each(|frame| once.project(frame));
        let mut again = Table::default();
        for pick in &picks {
            again.project(pick.get(&run.frames));
        }
        run.frames.iter().rev().for_each(|frame| again.project(frame));
        prop_assert_eq!(&once, &again);
        for frame in &run.frames {
            prop_assert_eq!(project(frame), project(frame));
        }
    }

    #[test]
    fn projecting_frames_together_is_equivalent_and_writes_no_row_twice(
        commands in history(),
        sizes in proptest::collection::vec(1..9usize, 1..20),
    ) {
        let run = run(commands);
        let (mut alone, mut together) = (Table::default(), Table::default());
        run.frames.iter().for_each(|frame| alone.project(frame));
        let (mut left, mut batches) = (&run.frames[..], Vec::new());
        for size in sizes.iter().cycle() {
            if left.is_empty() {
                break;
            }
            let (batch, rest) = left.split_at(left.len().min(*size));
            batches.push(project_all(batch));
            left = rest;
        }
        // Batches are written concurrently, so the newest may be written first.
        for rows in batches.into_iter().rev() {
            let rewritten = rows.iter().filter(|row| !row.id.kind.is_write_once());
            let ids: HashSet<_> = rewritten.clone().map(|row| row.id.clone()).collect();
            prop_assert_eq!(ids.len(), rewritten.count());
            rows.into_iter().for_each(|row| together.write(row));
        }
        prop_assert_eq!(alone, together);
    }

    #[test]
    fn rows_of_one_frame_never_share_a_key(commands in history()) {
        for frame in run(commands).frames {
            let rows = project(&frame);
            let count = rows.len();
            let mut table = Table::default();
            rows.into_iter().for_each(|row| table.write(row));
            prop_assert_eq!(table.0.len(), count);
        }
    }

    #[test]
    fn every_retry_finds_its_seq_after_a_takeover(commands in history()) {
        let run = run(commands.clone());
        let state = &run.states[0];
        let mut table = Table::default();
        run.frames.iter().for_each(|frame| table.project(frame));
        let loaded = Conversation::load(state.id(), table.load(state.id()));
        for row in table.0.values() {
            let Partition::Sender(id, sender) = &row.id.partition else { continue };
            let entry = row.read::<DedupeRow>().unwrap();
            let partition = Partition::bucket(*id, entry.seq);
            let at = RowId { partition, kind: Kind::Message, key: ClusteringKey::Number(entry.seq) };
            let change = table.0[&at].read::<MessageRow>().unwrap().into_change();
            let Event::Message(message) = change.event else { panic!("no message") };
            let actor = Actor { tenant: tenant(), user: sender.clone(), device: None };
            let retry = Command::User(UserCommand::Send(message.draft));
            prop_assert!(loaded.needs_dedupe_lookup(&actor, &retry));
            let starts = Starts::default();
            let moment = context(loaded.location().placement.shard, 2_000, &starts);
            let decision = loaded.decide(moment, &actor, retry, Some(&entry));
            let Decision::AlreadyApplied(hearth_conversation::sequencer::Outcome::Ack(ack)) = decision else {
                return Err(TestCaseError::fail(format!("{decision:?}")));
            };
            prop_assert_eq!((ack.seq, ack.epoch, ack.duplicate), (entry.seq, entry.epoch, true));
        }
    }

    #[test]
    fn frames_round_trip_through_their_encoding(commands in history()) {
        for frame in run(commands).frames {
            let bytes = frame.to_bytes();
            prop_assert!(bytes.len() <= FRAME_OVERHEAD_BYTES + frame.changes.iter().map(change_bytes).sum::<usize>());
            prop_assert_eq!(LogFrame::from_bytes(&bytes).unwrap(), frame);
        }
    }

    #[test]
    fn decoding_arbitrary_bytes_as_a_frame_never_panics(
        mut bytes in proptest::collection::vec(any::<u8>(), 0..200),
        versioned in any::<bool>(),
    ) {
        if versioned && !bytes.is_empty() {
            bytes[0] = 1;
        }
        let _ = LogFrame::from_bytes(&bytes.into());
    }

    #[test]
    fn decoding_a_corrupted_frame_never_panics(commands in history(), at in any::<proptest::sample::Index>(), to in any::<u8>()) {
        for frame in run(commands).frames {
            let mut bytes = frame.to_bytes().to_vec();
            let at = at.index(bytes.len());
            bytes[at] = to;
            let _ = LogFrame::from_bytes(&bytes.into());
        }
    }
}
