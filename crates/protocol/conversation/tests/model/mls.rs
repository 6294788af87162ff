//! Explores every order of two racing MLS commits, together with retries, a takeover, a failover
//! that loses any suffix of the log, and its salvage. Claims of key packages race with a takeover.
//!
//! The model runs the production sequencer and projections. A commit takes two steps, as in an edge:
//! the group is read, and the commit that was verified against it is submitted.

mod keys;
mod pipeline;
mod sends;

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use hearth_conversation::dedupe::DedupeEntry;
use hearth_conversation::log::LogFrame;
use hearth_conversation::moving::DecisionContext;
use hearth_conversation::projection::{ClusteringKey, DedupeRow, project_all};
use hearth_conversation::sequencer::{Conversation, Decision, LoadedConversation};
use hearth_conversation::shard::Starts;
use wire::change::{Change, Event, MlsAction, MlsChanged, MlsGroup};
use wire::command::{
    Actor, Answer, Draft, KeyPackage, MlsCommand, Publication, UserCommand, VerifiedCommit,
};
use wire::message::Body;
use wire::{
    ClientMsgId, ConversationId, ConversationKind, DeviceId, Epoch, ErrorCode, Slot, TenantId,
    UserId,
};

use crate::search::{Model, Step, search};

const USERS: [&str; 2] = ["ann", "bob"];
const CLAIMS: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Action {
    /// An edge reads the group to verify this user's commit.
    Verify(usize),
    /// Submits that commit or retries it.
    Commit(usize),
    /// Sends a message in the epoch of the user's acknowledged commit.
    Send(usize),
    Claim,
    /// A new owner loads the conversation from the projected rows.
    Takeover,
    /// A new owner continues from this many frames, and the others are stranded.
    Failover(usize),
    /// Recovers the next stranded change.
    Salvage,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mutant {
    /// The owner does not check that the group is the one that the edge verified against.
    TwoCommitsAccepted,
    /// A new owner loads the rows before the last frame is projected.
    CommitLostAtTakeover,
    /// Salvage appends stranded commits.
    SalvageReplaysCommit,
    /// Salvage appends ciphertexts of any epoch.
    SalvageReplaysCiphertext,
}

struct Mls {
    mutant: Option<Mutant>,
    /// Whether the conversation is a user stream with key packages instead of a group.
    has_key_packages: bool,
}

#[derive(Clone)]
struct State {
    owner: Conversation,
    epoch: Epoch,
    now_ms: u64,
    log: Vec<LogFrame>,
    /// Number of frames before the race, which every region has.
    setup: usize,
    has_failed_over: bool,
    stranded: VecDeque<Change>,
    /// The group that each user's commit was verified against.
    verified: [Option<MlsGroup>; 2],
    /// The acknowledged requests.
    acked: Vec<ClientMsgId>,
    claimed: Vec<Bytes>,
}

/// The owner is derived from the log.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (
            self.epoch,
            self.has_failed_over,
            self.acked.iter().map(ClientMsgId::as_str).collect::<Vec<_>>(),
            &self.claimed,
        )
            .hash(hasher);
        self.log.iter().for_each(|frame| frame.to_bytes().hash(hasher));
        self.stranded.iter().for_each(|change| change.to_bytes().hash(hasher));
        format!("{:?}", self.verified).hash(hasher);
    }
}

fn actor(user: usize) -> Actor {
    let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new(USERS[user]).unwrap());
    Actor { tenant, user, device: None }
}

fn device() -> DeviceId {
    DeviceId::new("phone").unwrap()
}

fn id(kind: &str, user: usize) -> ClientMsgId {
    ClientMsgId::new(format!("{kind}{user}")).unwrap()
}

fn commit(client_msg_id: ClientMsgId, base: MlsGroup) -> MlsCommand {
    let added = (0..2).filter(|_| base.epoch == 0).map(|user| (actor(user).user, device()));
    let verified = VerifiedCommit {
        added: added.collect(),
        base,
        group_id: "g".into(),
        device: device(),
        is_external: false,
        removed: Vec::new(),
        welcome: None,
        group_info: "info".into(),
        revoked: Vec::new(),
        sealed: Bytes::new(),
    };
    let commit = client_msg_id.to_string().into();
    MlsCommand::Commit { client_msg_id, commit, verified: Some(Box::new(verified)) }
}

fn publish(device: DeviceId) -> MlsCommand {
    let package = |n| KeyPackage {
        message: format!("package {n} of {device}").into(),
        expires_at_ms: u64::MAX,
        is_last_resort: false,
    };
    let (signature_key, packages) = ("key".into(), (0..CLAIMS).map(package).collect());
    MlsCommand::Publish(Box::new(Publication {
        device,
        signature_key,
        identity_key: None,
        packages,
    }))
}

impl State {
    fn context<'a>(&self, starts: &'a Starts) -> DecisionContext<'a> {
        DecisionContext {
            now_ms: self.now_ms,
            shard: self.owner.id().shard,
            epoch: self.epoch,
            starts,
            edit_window_ms: None,
            custom_reactions: &[],
            timeline: &wire::timeline::UNREAD,
            has_forks: !self.stranded.is_empty(),
            era: wire::Era(0),
        }
    }

    fn append(&mut self, mut changes: Vec<Change>) {
        changes.extend(self.owner.mls_proposals_after(&changes));
        let (slot, changes) =
            (Slot(self.log.len() as u64), changes.into_iter().map(Into::into).collect());
        let frame = LogFrame { epoch: self.epoch, slot, ts_ms: 1, changes, receipts: vec![] };
        frame.changes.iter().for_each(|change| self.owner.apply(change, frame.at()).unwrap());
        self.log.extend((!frame.changes.is_empty()).then_some(frame));
    }

    /// Returns the dedupe row, if the owner would read it.
    fn stored(&self, user: &UserId, id: &ClientMsgId) -> Option<DedupeEntry> {
        let by = Actor { user: user.clone(), ..actor(0) };
        let probe = UserCommand::Send(Draft::text(id.clone(), "")).into();
        let rows = project_all(&self.log)
            .into_iter()
            .filter(|_| self.owner.needs_dedupe_lookup(&by, &probe));
        rows.filter(|row| row.id.key == ClusteringKey::Send(id.clone())).last()?.read::<DedupeRow>()
    }

    fn mls(&mut self, user: usize, command: MlsCommand) -> Result<Answer, ErrorCode> {
        let (starts, actor) = (Starts::default(), actor(user));
        let stored = command.client_msg_id().and_then(|id| self.stored(&actor.user, id));
        let context = self.context(&starts);
        let decision = self.owner.decide_mls(context, &actor, command, stored.as_ref());
        let decision = decision.map_err(|refusal| refusal.code)?;
        self.append(decision.changes);
        Ok(decision.answer)
    }

    fn decide(&mut self, user: usize, command: UserCommand) -> bool {
        let decision =
            self.owner.decide(self.context(&Starts::default()), &actor(user), command, None);
        let Decision::Commit(changes) = decision else { return false };
        self.append(changes);
        true
    }

    fn load(&mut self, frames: usize) {
        let mut loaded = LoadedConversation::default();
        let rows = project_all(&self.log[..frames]);
        rows.iter().for_each(|row| loaded.add(row.id.kind, &row.value).unwrap());
        (self.owner, self.epoch) = (Conversation::load(self.owner.id(), loaded), self.epoch.next());
    }

    fn fail_over(&mut self, frames: usize) {
        let lost = self.log.split_off(frames).into_iter().flat_map(|frame| frame.changes);
        self.stranded = lost.map(|change| change.into_change()).collect();
        self.has_failed_over = true;
        self.load(frames);
    }

    fn group(&self) -> MlsGroup {
        let answer = self.owner.mls_group(self.context(&Starts::default()), &actor(0), None);
        let Ok(Answer::MlsGroup { group, .. }) = answer else { panic!() };
        group
    }

    fn changes(&self) -> impl Iterator<Item = &Change> {
        self.log.iter().flat_map(|frame| &frame.changes).map(|change| &**change)
    }

    fn logged(&self, id: &ClientMsgId) -> Option<&Change> {
        self.changes().find(|change| change.event.request().is_some_and(|(_, it)| it == id))
    }

    fn is_committed(&self, user: usize) -> bool {
        self.logged(&id("commit", user)).and_then(as_commit).is_some()
    }

    fn check(&self) -> Result<(), String> {
        let mut current = MlsGroup::default();
        for changed in self.changes().filter_map(as_commit) {
            let request = &changed.request.as_ref().unwrap().client_msg_id;
            let user = (0..2).find(|user| id("commit", *user) == *request);
            if user.is_some_and(|user| self.verified[user].as_ref() != Some(&current))
                || changed.group.epoch != current.epoch + 1
            {
                return Err(format!("{request} was not made for epoch {}", current.epoch));
            }
            current = changed.group.clone();
        }
        if self.group() != current {
            return Err(format!("the owner is not in the log's epoch {}", current.epoch));
        }
        for user in 0..2 {
            let message = self.logged(&id("message", user)).and_then(|it| it.event.message());
            if message.is_some_and(|it| it.recovered) && !self.is_committed(user) {
                return Err("salvage recovered a message of a lost epoch".into());
            }
        }
        let missing =
            self.acked.iter().find(|id| self.stranded.is_empty() && self.logged(id).is_none());
        missing.map_or(Ok(()), |id| Err(format!("{id} is neither committed nor reported as lost")))
    }
}

fn as_commit(change: &Change) -> Option<&MlsChanged> {
    let Event::Mls(changed) = &change.event else { return None };
    matches!(changed.action, MlsAction::Commit { .. }).then_some(changed)
}

impl Mls {
    fn commit(&self, state: &mut State, user: usize) -> Result<(), String> {
        let (id, mut base) = (id("commit", user), state.verified[user].clone().unwrap());
        let first = state.logged(&id).map(|change| as_commit(change).map(|_| change.ver));
        let is_current = base == state.group();
        if self.mutant == Some(Mutant::TwoCommitsAccepted) {
            base = state.group();
        }
        match (state.mls(user, commit(id.clone(), base)), first) {
            (Ok(Answer::Ack(ack)), None) if !ack.duplicate => state.acked.push(id),
            (Ok(Answer::Ack(ack)), Some(Some(ver))) if ack.duplicate && ack.ver == ver => {}
            (Err(ErrorCode::MlsStaleEpoch), None) if !is_current => {}
            (Err(ErrorCode::MlsLost), Some(None)) => {}
            (wrong, _) => return Err(format!("unexpected answer {wrong:?}")),
        }
        Ok(())
    }

    fn salvage(&self, state: &mut State) {
        let stranded = state.stranded.pop_front().unwrap();
        let stored = stranded.event.request().and_then(|(user, id)| state.stored(user, id));
        let starts = Starts::default();
        let mut change = state.owner.recover(state.context(&starts), &stranded, stored.as_ref(), 1);
        if let Some(change) = &mut change {
            if self.mutant == Some(Mutant::SalvageReplaysCommit) && as_commit(&stranded).is_some() {
                change.event = stranded.event;
            } else if let (Some(Mutant::SalvageReplaysCiphertext), Event::Message(mut message)) =
                (self.mutant, stranded.event)
            {
                (message.seq, message.recovered) = (state.owner.head_seq() + 1, true);
                change.event = Event::Message(message);
            }
        }
        state.append(Vec::from_iter(change));
    }

    fn step(&self, mut state: State, action: Action) -> Result<State, String> {
        match action {
            Action::Verify(user) => state.verified[user] = Some(state.group()),
            Action::Commit(user) => self.commit(&mut state, user)?,
            Action::Send(user) => {
                let epoch = state.verified[user].as_ref().unwrap().epoch + 1;
                let message = [&[0, 1, 0, 2, 1, b'g'][..], &epoch.to_be_bytes(), &[1, 0, 0, 1, 7]];
                let body = Body::mls(message.concat());
                let draft = Draft { body, ..Draft::text(id("message", user), "") };
                if state.decide(user, UserCommand::Send(draft)) {
                    state.acked.push(id("message", user));
                }
            }
            Action::Claim => {
                let claim = state.mls(1, MlsCommand::Claim(actor(0).user));
                let Ok(Answer::Claimed(packages)) = claim else { return Err(format!("{claim:?}")) };
                for (_, package) in packages {
                    if state.claimed.contains(&package) {
                        return Err(format!("{package:?} was handed out twice"));
                    }
                    state.claimed.push(package);
                }
            }
            Action::Takeover => {
                let is_early = self.mutant == Some(Mutant::CommitLostAtTakeover)
                    && state.log.len() > state.setup;
                state.load(state.log.len() - usize::from(is_early));
            }
            Action::Failover(frames) => state.fail_over(frames),
            Action::Salvage => self.salvage(&mut state),
        }
        if self.has_key_packages { Ok(state) } else { state.check().map(|()| state) }
    }
}

impl Model for Mls {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let group: ConversationId = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap();
        let unique = ConversationId::user_key(&actor(0).tenant, &actor(0).user);
        let stream = ConversationId { kind: ConversationKind::User, unique, ..group };
        let mut state = State {
            owner: Conversation::empty(if self.has_key_packages {
                stream
            } else {
                group.encrypted()
            }),
            epoch: Epoch(1),
            now_ms: 1,
            log: Vec::new(),
            setup: 0,
            has_failed_over: false,
            stranded: VecDeque::new(),
            verified: [None, None],
            acked: Vec::new(),
            claimed: Vec::new(),
        };
        if self.has_key_packages {
            state.mls(0, publish(device())).unwrap();
        } else {
            let members = vec![actor(1).user];
            assert!(state.decide(0, UserCommand::create_group("tea", members)));
            state.mls(0, commit(id("first", 0), MlsGroup::default())).unwrap();
            state.setup = state.log.len();
        }
        state
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        let mut actions = Vec::from_iter(self.has_key_packages.then_some(Action::Claim));
        for user in (0..2).filter(|_| !self.has_key_packages) {
            let is_verified = state.verified[user].is_some();
            actions.push(if is_verified { Action::Commit(user) } else { Action::Verify(user) });
            if state.acked.contains(&id("commit", user))
                && !state.acked.contains(&id("message", user))
            {
                actions.push(Action::Send(user));
            }
        }
        if state.epoch.0 == 1 + u64::from(state.has_failed_over) {
            actions.push(Action::Takeover);
        }
        if !state.has_failed_over && !self.has_key_packages {
            actions.extend((state.setup..state.log.len()).map(Action::Failover));
        }
        actions.extend((!state.stranded.is_empty()).then_some(Action::Salvage));
        found.extend(
            actions.into_iter().map(|action| Step { action, to: self.step(state.clone(), action) }),
        );
    }

    fn is_goal(&self, state: &State) -> bool {
        let is_done = (0..2).all(|user| state.is_committed(user));
        state.claimed.len() == CLAIMS
            || (is_done && state.has_failed_over && state.stranded.is_empty())
    }
}

#[test]
fn each_epoch_has_one_commit_and_each_key_package_one_claim() {
    for has_key_packages in [false, true] {
        let outcome = search(&Mls { mutant: None, has_key_packages }, 100_000);
        println!("{} states", outcome.states);
        assert!(outcome.violation.is_none() && outcome.goals > 0, "{outcome:?}");
    }
}

#[test]
fn each_mutant_of_mls_is_caught() {
    for (mutant, symptom) in [
        (Mutant::TwoCommitsAccepted, "was not made for epoch"),
        (Mutant::CommitLostAtTakeover, "the owner is not in the log's epoch"),
        (Mutant::SalvageReplaysCommit, "was not made for epoch"),
        (Mutant::SalvageReplaysCiphertext, "a message of a lost epoch"),
        (Mutant::CommitLostAtTakeover, "was handed out twice"),
    ] {
        let has_key_packages = symptom == "was handed out twice";
        let violation = search(&Mls { mutant: Some(mutant), has_key_packages }, 100_000).violation;
        assert!(
            violation.as_ref().is_some_and(|it| it.message.contains(symptom)),
            "{mutant:?}: {violation:?}"
        );
    }
}
