//! One conversation with its owner, log and rows, driven synchronously.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use hearth_conversation::log::LogFrame;
use hearth_conversation::moving::DecisionContext;
use hearth_conversation::projection::{
    ChangeEntry, ChangeRow, ClusteringKey, DedupeRow, IndexCache, Kind, MessageRow, Partition,
    Projection, RowId, StampedRow, project_with_index, with_messages,
};
use hearth_conversation::scrub::{PAGE_ROWS, Page, RowQuery, Scrub};
use hearth_conversation::sequencer::{
    Conversation, Decision, LoadedConversation, LoadedMessage, RequiredMessage,
};
use hearth_conversation::shard::Starts;
use wire::change::{Change, Recorded};
use wire::command::{
    Actor, Amendment, Command, Draft, MeshCommand, ScrubTarget, TableWrite, UserCommand,
};
use wire::receipt::Receipt;
use wire::{ConversationId, ConversationKind, Durability, Epoch, Position, Slot, UserId};

static STARTS: LazyLock<Starts> = LazyLock::new(|| [(Epoch(1), Slot(0))].into_iter().collect());

pub(super) fn user(name: &str) -> UserId {
    name.parse().unwrap()
}

pub(super) fn actor(name: &str) -> Actor {
    let device = format!("{name}-phone").parse().ok();
    Actor { tenant: "demo".parse().unwrap(), user: user(name), device }
}

pub(super) fn draft(id: &str, text: &str, mentions: &[&str]) -> Draft {
    let mentions = mentions.iter().copied().map(user).collect();
    Draft { mentions, ..Draft::text(id.parse().unwrap(), text) }
}

pub(super) fn amend(id: &str, seq: u64, amendment: Amendment) -> UserCommand {
    UserCommand::Amend { client_msg_id: id.parse().unwrap(), seq, amendment }
}

pub(super) fn write(key: &str, value: Option<&'static str>, etag: u64) -> MeshCommand {
    let (table, key, value) = ("t".into(), key.into(), value.map(Bytes::from));
    MeshCommand::Write(TableWrite {
        table,
        key,
        value,
        etag,
        if_match: None,
        expires_ms: None,
        may_split: false,
    })
}

/// The stamp and value of each row, including removed ones.
#[derive(Clone, Default, Hash, PartialEq, Eq)]
pub(super) struct Rows {
    cells: BTreeMap<(Kind, Partition, Vec<u8>), (Position, Bytes)>,
    /// The stamps of bulk messages, which the loading of a message need not replay.
    pub(super) padding: Vec<Position>,
}

impl Rows {
    pub(super) fn put(&mut self, row: StampedRow) {
        let key = (row.id.kind, row.id.partition, row.id.key.to_bytes());
        let rank = |(stamp, value): &(Position, Bytes)| (*stamp, value.is_empty(), value.clone());
        let new = (row.stamp, row.value);
        if self.cells.get(&key).is_none_or(|old| rank(old) < rank(&new)) {
            self.cells.insert(key, new);
        }
    }

    pub(super) fn live(&self) -> impl Iterator<Item = (&(Kind, Partition, Vec<u8>), &Bytes)> {
        self.cells
            .iter()
            .map(|(key, (_, value))| (key, value))
            .filter(|(_, value)| !value.is_empty())
    }

    /// Returns the kinds of the rows whose partition, key or value contains the marker.
    pub(super) fn find(&self, marker: impl AsRef<[u8]>) -> Vec<Kind> {
        let marker = marker.as_ref();
        let has = |bytes: &[u8]| bytes.windows(marker.len()).any(|window| window == marker);
        let found = self.live().filter(|((_, partition, key), value)| {
            let is_sender =
                matches!(partition, Partition::Sender(_, it) if has(it.as_str().as_bytes()));
            is_sender || has(key) || has(value)
        });
        found.map(|((kind, ..), _)| *kind).collect()
    }

    pub(super) fn all<T: Projection>(&self) -> Vec<T::Read> {
        let of_kind = self.live().filter(|((kind, ..), _)| *kind == T::KIND);
        of_kind.map(|(_, value)| T::read(value).unwrap()).collect()
    }

    pub(super) fn changes(&self) -> Vec<(Position, Recorded)> {
        with_messages(self.all::<ChangeRow>(), self.all::<MessageRow>())
    }

    fn query(&self, query: &RowQuery) -> Vec<StampedRow> {
        let all = [Vec::new(), vec![u8::MAX; 9]];
        let (kind, partition, [from, to], limit) = match query.clone() {
            RowQuery::One(id) => {
                let key = id.key.to_bytes();
                (id.kind, id.partition, [key.clone(), [key, vec![0]].concat()], 1)
            }
            RowQuery::State(id, kind) => (kind, Partition::Conversation(id), all, usize::MAX),
            RowQuery::Range { kind, bucket, keys } => (kind, bucket, keys, PAGE_ROWS),
            RowQuery::Changes { id, from_ver } => {
                let keys = [from_ver.to_be_bytes().to_vec(), vec![u8::MAX]];
                (Kind::Change, Partition::bucket(id, from_ver), keys, PAGE_ROWS)
            }
            // A store need not be able to list these.
            RowQuery::Sends(..) | RowQuery::AllSends(_) => return Vec::new(),
        };
        let range =
            self.cells.range((kind, partition.clone(), from)..(kind, partition.clone(), to));
        let rows =
            range.filter(|(_, (_, value))| !value.is_empty()).map(|((.., key), (stamp, value))| {
                let (partition, key) = (partition.clone(), ClusteringKey::Encoded(key[..].into()));
                let id = RowId::from_value(kind, value).unwrap_or(RowId { partition, kind, key });
                StampedRow { id, stamp: *stamp, value: value.clone() }
            });
        rows.take(limit).collect()
    }

    fn messages(&self, id: ConversationId, seqs: &[u64]) -> Vec<Recorded> {
        let key =
            |seq: &u64| (Kind::Message, Partition::bucket(id, *seq), seq.to_be_bytes().to_vec());
        seqs.iter().filter_map(|seq| MessageRow::read(&self.cells.get(&key(seq))?.1)).collect()
    }

    fn message(&self, id: ConversationId, needed: &RequiredMessage) -> LoadedMessage {
        let change = self.messages(id, &[needed.seq]).pop();
        let mut loaded = LoadedMessage { change, ..LoadedMessage::default() };
        let cells = self.cells.iter().filter(|((kind, ..), (stamp, _))| {
            *kind == Kind::Change && !self.padding.contains(stamp)
        });
        let entries: Vec<_> = cells.filter_map(|(_, (_, value))| ChangeRow::read(value)).collect();
        let seqs: Vec<u64> = entries.iter().filter_map(ChangeEntry::seq).collect();
        for (_, change) in with_messages(entries, self.messages(id, &seqs)) {
            loaded.replay(needed.seq, needed.user.as_ref(), &change);
        }
        loaded
    }

    pub(super) fn page(&self, id: ConversationId, scrub: &Scrub) -> Page {
        let (after, count) = scrub.changes();
        let key = |ver: u64| (Kind::Change, Partition::bucket(id, ver), ver.to_be_bytes().to_vec());
        let entries = (after + 1..)
            .take(count)
            .filter_map(|ver| ChangeRow::read(&self.cells.get(&key(ver))?.1));
        let rows = scrub.queries().iter().map(|query| self.query(query)).collect();
        let mut page = Page { entries: entries.collect(), rows, ..Page::default() };
        page.messages = self.messages(id, &scrub.seqs(&page));
        let sends = scrub.sends(&page).into_iter().filter_map(|sent| {
            let key = sent.draft.client_msg_id.as_str().as_bytes().to_vec();
            let key = (Kind::Dedupe, Partition::Sender(id, sent.sender.clone()), key);
            DedupeRow::read(&self.cells.get(&key)?.1)
        });
        page.sends = sends.collect();
        page.annotated =
            scrub.annotated(&page).iter().map(|it| (it.seq, self.message(id, it))).collect();
        page
    }
}

#[derive(Clone)]
pub(super) struct Shard {
    pub(super) id: ConversationId,
    pub(super) owner: Conversation,
    pub(super) epoch: Epoch,
    pub(super) log: Vec<LogFrame>,
    pub(super) rows: Rows,
    pub(super) indexed: IndexCache,
}

impl Shard {
    pub(super) fn new(kind: ConversationKind, unique: [u8; 16]) -> Self {
        let mut id: ConversationId = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap();
        (id.kind, id.unique, id.shard.durability) = (kind, unique, Durability::Region);
        Self::with_id(id)
    }

    pub(super) fn with_id(id: ConversationId) -> Self {
        let (owner, indexed) = (Conversation::empty(id), IndexCache::default());
        Self { id, owner, epoch: Epoch(1), log: Vec::new(), rows: Rows::default(), indexed }
    }

    /// Creates a group or channel that is owned by the first user.
    pub(super) fn group(kind: ConversationKind, users: &[&str]) -> Self {
        let (mut shard, members) =
            (Self::new(kind, [1; 16]), users.iter().copied().map(user).collect());
        shard.run(users[0], UserCommand::create_group("first-name", members));
        shard
    }

    pub(super) fn context(&self) -> DecisionContext<'static> {
        DecisionContext {
            now_ms: 1_000 + self.log.len() as u64,
            shard: self.id.shard,
            epoch: self.epoch,
            starts: &STARTS,
            edit_window_ms: None,
            custom_reactions: &[],
            timeline: &wire::timeline::UNREAD,
            has_forks: false,
            era: wire::Era(0),
        }
    }

    pub(super) fn commit(&mut self, changes: Vec<Change>, receipts: Vec<Receipt>) {
        let changes = changes.into_iter().map(Recorded::from).collect();
        let slot = Slot(self.log.len() as u64);
        let frame = LogFrame { epoch: self.epoch, slot, ts_ms: 0, changes, receipts };
        frame.changes.iter().for_each(|change| self.owner.apply(change, frame.at()).unwrap());
        let index = self.indexed.new_rows(&[&frame]);
        project_with_index(&[&frame], index).into_iter().for_each(|row| self.rows.put(row));
        self.log.push(frame);
    }

    pub(super) fn try_run(&mut self, by: &str, command: impl Into<Command>) -> Decision {
        let (by, command) = (actor(by), command.into());
        if let Some(needed) = self.owner.needs_message(&by, &command) {
            let loaded = self.rows.message(self.id, &needed);
            self.owner.load_message(self.owner.messages_generation(), &needed, loaded);
        }
        let decision = self.owner.decide(self.context(), &by, command, None);
        if let Decision::Commit(changes) = &decision {
            self.commit(changes.clone(), Vec::new());
        }
        decision
    }

    #[track_caller]
    pub(super) fn run(&mut self, by: &str, command: impl Into<Command>) {
        let decision = self.try_run(by, command);
        assert!(matches!(decision, Decision::Commit(_)), "{decision:?}");
    }

    pub(super) fn resume(&self, target: &ScrubTarget, cursor: &[u8]) -> Scrub {
        // Every later term of these tests starts with a fork.
        let last_fork = if self.epoch > Epoch(1) { self.epoch } else { Epoch(0) };
        self.owner
            .resume_scrub(self.context(), &actor("erased:"), target, cursor, last_fork)
            .unwrap()
    }

    /// Runs a scrub to its end, and returns the number of changes that it read.
    pub(super) fn scrub(&mut self, target: &ScrubTarget) -> usize {
        let (mut next, mut read) = (Some(Bytes::new()), 0);
        while let Some(cursor) = next {
            let (rest, changes) = self.step(target, &cursor);
            (next, read) = (rest, read + changes);
        }
        read
    }

    /// Runs one step of a scrub. Returns the next cursor and the number of changes that it read.
    pub(super) fn step(&mut self, target: &ScrubTarget, cursor: &[u8]) -> (Option<Bytes>, usize) {
        let (scrub, context, mut read) = (self.resume(target, cursor), self.context(), 0);
        let step = self.owner.remove_before_scrub(context, &scrub, &[]).unwrap_or_else(|| {
            let page = self.rows.page(self.id, &scrub);
            read += page.entries.len();
            self.owner.decide_scrub(context, &scrub, &self.owner.horizon(), &page)
        });
        if !step.changes.is_empty() {
            self.owner.clear_messages();
            self.commit(step.changes, Vec::new());
        }
        (step.next, read)
    }

    pub(super) fn loaded(&self) -> Conversation {
        let mut loaded = LoadedConversation::default();
        self.rows.live().for_each(|((kind, ..), value)| loaded.add(*kind, value).unwrap());
        Conversation::load(self.id, loaded)
    }

    pub(super) fn replayed(&self, until_ver: u64) -> Conversation {
        let mut state = Conversation::empty(self.id);
        for (at, change) in self.rows.changes().iter().filter(|(_, it)| it.ver <= until_ver) {
            state.apply(change, *at).unwrap();
        }
        state
    }
}
