//! Generates the operations of a seed from the model alone, so that a seed is reproducible.

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};

use super::operation::{Action, Operation, RoomAction, Transport, Via};
use super::state::{
    ABILITIES, APP, BOT, Kind, Restriction, Role, Room, Setting, State, Status, TENANT_ADMIN,
    USERS, User,
};
use super::{effects, rules};

/// The steps between the opening and the closing one.
const RANDOM_STEPS: usize = 18;
/// A refusal costs far less than a comparison, so each step tries this many more operations.
const PROBES_PER_STEP: usize = 14;
const DRAWS_MAX: usize = 30;

/// The operations between two comparisons, with the names of their generators.
pub(super) type Step = Vec<(&'static str, Operation)>;

/// A name, a weight, and a function that returns `None` if the drawn arguments do not fit.
type Generator = (&'static str, u32, fn(&Draw<'_>) -> Option<Action>);

pub(super) const GENERATORS: &[Generator] = &[
    ("create group", 1, |it| Some(Action::Create(Kind::Group, vec![it.other()?]))),
    ("open direct", 4, |it| Some(Action::Create(Kind::Direct, vec![it.stranger()?]))),
    ("send", 6, |it| it.in_room(RoomAction::Send(it.transport))),
    ("send file", 3, |it| it.in_room(RoomAction::SendFile)),
    ("publish", 2, |it| it.in_room(RoomAction::Publish)),
    ("edit", 5, |it| it.in_room(RoomAction::Edit(it.seq?, it.transport))),
    ("delete", 3, |it| it.in_room(RoomAction::Delete(it.seq?, it.transport))),
    ("react", 5, |it| it.in_room(RoomAction::React(it.seq?, it.transport))),
    ("unreact", 1, |it| it.in_room(RoomAction::Unreact(it.seq?, it.transport))),
    ("pin", 2, |it| it.in_room(RoomAction::Pin(it.seq?))),
    ("add", 7, |it| {
        it.in_group(RoomAction::Add(it.target)).filter(|_| !it.room.has_member(it.target))
    }),
    ("remove", 3, |it| it.in_group(RoomAction::Remove(it.other()?))),
    ("set role", 4, |it| it.in_group(RoomAction::SetRole(it.target, it.role))),
    ("leave", 3, |it| it.in_group(RoomAction::Leave)),
    ("ban", 2, |it| it.in_group(RoomAction::Restrict(it.other()?, Some(Restriction::Ban)))),
    ("mute", 5, |it| it.in_group(RoomAction::Restrict(it.other()?, Some(Restriction::Mute)))),
    ("lift restriction", 3, |it| it.in_group(RoomAction::Restrict(it.other()?, None))),
    ("post policy", 1, |it| it.toggle(Setting::OnlyAdminsPost)),
    ("join policy", 1, |it| it.toggle(Setting::MembersInvite)),
    ("open", 3, |it| it.toggle(Setting::Open)),
    ("join open", 8, |it| it.in_group(RoomAction::JoinOpen)),
    ("history visibility", 3, |it| it.toggle(Setting::HiddenHistory)),
    ("freeze", 1, |it| it.toggle(Setting::Frozen).filter(|_| !it.room.has(Setting::Frozen))),
    ("unfreeze", 8, |it| it.toggle(Setting::Frozen).filter(|_| it.room.has(Setting::Frozen))),
    ("set status", 1, |_| Some(Action::SetStatus)),
    ("invite", 1, |it| it.in_group(RoomAction::Invite)),
    ("join", 4, |it| it.room.invite.and(it.in_group(RoomAction::Join))),
    ("create hook", 1, |it| it.in_group(RoomAction::CreateHook)),
    ("post to hook", 3, |it| {
        it.room
            .hook
            .and(it.in_group(RoomAction::PostToHook))
            .filter(|_| it.state.is_active(it.actor))
    }),
    ("delete hook", 1, |it| {
        it.room
            .hook
            .filter(|hook| !hook.is_revoked && it.exists(hook.creator))
            .and(it.in_group(RoomAction::DeleteHook))
    }),
    ("subscribe", 1, |it| it.in_room(RoomAction::Subscribe).filter(|_| !it.is_subscribed())),
    ("subscribe to tenant", 1, |it| (!it.is_subscribed()).then_some(Action::SubscribeToTenant)),
    ("block", 4, |it| it.other().map(Action::Block)),
    ("unblock", 2, |it| it.other().map(Action::Unblock)),
    ("show presence", 2, |it| Some(Action::ShowPresence(it.audience))),
    ("suspend", 2, |it| {
        it.subordinate().filter(|&user| it.state.is_active(user)).map(Action::Suspend)
    }),
    ("reinstate", 6, |it| {
        it.subordinate().filter(|&user| !it.state.is_active(user)).map(Action::Reinstate)
    }),
    ("erase user", 2, |it| it.subordinate().filter(|user| *user != BOT).map(Action::Erase)),
    ("erase conversation", 1, |it| it.in_group(RoomAction::Erase).filter(|_| !it.room.is_erased)),
    ("delete bot", 1, |it| it.exists(BOT).then_some(Action::DeleteBot)),
    ("rotate bot token", 1, |it| it.state.is_active(BOT).then_some(Action::RotateBotToken)),
    ("remove device", 1, |it| (it.actor != BOT).then_some(Action::RemoveDevice)),
    ("sign out", 1, |it| {
        (it.target != BOT && it.state.is_active(it.target)).then_some(Action::SignOut(it.target))
    }),
];

/// Operations that the opening step may contain. None of them takes anything away, so their
/// deliveries do not depend on timing.
const OPENING: [&str; 7] = [
    "open",
    "history visibility",
    "invite",
    "create hook",
    "subscribe to tenant",
    "subscribe",
    "subscribe",
];

pub(super) fn initial_state(seed: u64) -> State {
    let mut rng = SmallRng::seed_from_u64(seed);
    let share = [0.0, 0.5].get(seed as usize % 5).copied().unwrap_or(1.0);
    let users_may = ABILITIES.into_iter().filter(|_| rng.random_bool(share)).collect();
    State::new(seed.is_multiple_of(3), users_may)
}

pub(super) fn steps(seed: u64) -> Vec<Step> {
    let rng = SmallRng::seed_from_u64(seed);
    let mut planner =
        Planner { rng, state: initial_state(seed), operations: 0, steps: vec![Step::new()] };
    planner.open();
    for _ in 0..RANDOM_STEPS {
        planner.probe();
        loop {
            let generator = GENERATORS.choose_weighted(&mut planner.rng, |it| it.1).unwrap();
            if planner.change_state(generator) {
                break;
            }
        }
    }
    // A last message in each conversation flushes any earlier delivery that is still on its way.
    planner.probe();
    planner.send_everywhere();
    planner.steps
}

struct Planner {
    rng: SmallRng,
    state: State,
    operations: usize,
    steps: Vec<Step>,
}

impl Planner {
    /// Creates a group and a channel, each with an admin, one or two other members, a message, and
    /// an owner unless the backend creates it.
    fn open(&mut self) {
        for (index, kind) in [Kind::Group, Kind::Channel].into_iter().enumerate() {
            let mut users = USERS;
            users.shuffle(&mut self.rng);
            let size: usize = self.rng.random_range(3..=4);
            let create = Action::Create(kind, users[1..size].to_vec());
            if self.rng.random_bool(0.25) {
                users[0] = APP;
            }
            let may_create = users[0] == APP || self.state.users_may.contains(&"create_group");
            if !may_create && users[0] == BOT {
                users[0] = APP;
            }
            let via = if may_create || users[0] == APP { Via::OwnToken } else { Via::App };
            self.push("create group", Operation { via, ..self.operation(users[0], create) });
            let promote = Action::In(index, RoomAction::SetRole(users[1], Role::Admin));
            self.push("set role", self.operation(users[0], promote));
        }
        for name in OPENING {
            if self.rng.random_bool(0.7) {
                self.change_state(GENERATORS.iter().find(|it| it.0 == name).unwrap());
            }
        }
        self.send_everywhere();
    }

    fn send_everywhere(&mut self) {
        for index in 0..self.state.rooms.len() {
            let action = Action::In(index, RoomAction::Send(Transport::Http));
            let mut sends = Vec::from(USERS.map(|user| self.operation(user, action.clone())));
            sends.retain(|send| rules::refusals(&self.state, send).is_empty());
            if let Some(send) = sends.choose(&mut self.rng) {
                self.push("send", send.clone());
            }
        }
    }

    /// Starts a step with operations that must be refused or have no effect.
    fn probe(&mut self) {
        self.steps.push(Step::new());
        for _ in 0..PROBES_PER_STEP {
            let generator = GENERATORS.choose_weighted(&mut self.rng, |it| it.1 + 2).unwrap();
            if let Some(operation) = self.draw(generator)
                && !self.has_effect(&operation)
            {
                self.push(generator.0, operation);
            }
        }
    }

    /// Adds an operation that changes the state. Returns false if the generator finds none.
    fn change_state(&mut self, generator: &Generator) -> bool {
        for _ in 0..DRAWS_MAX {
            if let Some(operation) = self.draw(generator)
                && self.has_effect(&operation)
            {
                self.push(generator.0, operation);
                return true;
            }
        }
        false
    }

    fn has_effect(&self, operation: &Operation) -> bool {
        if !rules::refusals(&self.state, operation).is_empty() {
            return false;
        }
        let mut state = self.state.clone();
        effects::apply(&mut state, operation);
        state != self.state
    }

    fn operation(&self, actor: User, action: Action) -> Operation {
        Operation { number: self.operations + 1, actor, via: Via::OwnToken, action }
    }

    fn push(&mut self, name: &'static str, operation: Operation) {
        if rules::refusals(&self.state, &operation).is_empty() {
            effects::apply(&mut self.state, &operation);
        }
        self.operations += 1;
        self.steps.last_mut().unwrap().push((name, operation));
    }

    fn draw(&mut self, generator: &Generator) -> Option<Operation> {
        let (rng, state) = (&mut self.rng, &self.state);
        let index = rng.random_range(0..state.rooms.len());
        let room = &state.rooms[index];
        // Most rules concern members, and above all restricted ones.
        let weight = |user: &User| -> u32 {
            match (room.has_member(user), room.is_muted(user)) {
                (false, _) => 1,
                (true, false) => 2,
                (true, true) => 8,
            }
        };
        let user = USERS.choose_weighted(rng, weight).copied().unwrap();
        let callers = [
            (user, Via::OwnToken, 28),
            (user, Via::App, 4),
            (APP, Via::OwnToken, 3),
            (user, Via::ForeignApp, 1),
            (APP, Via::ForeignApp, 2),
        ];
        let (actor, via, _) = *callers.choose_weighted(rng, |it| it.2).unwrap();
        let draw = Draw {
            state,
            room,
            index,
            actor,
            target: USERS.choose(rng).copied().unwrap(),
            seq: (!room.messages.is_empty()).then(|| rng.random_range(1..=room.messages.len())),
            role: *[Role::Member, Role::Admin, Role::Owner].choose(rng).unwrap(),
            transport: *[Transport::Http, Transport::WebSocket].choose(rng).unwrap(),
            audience: ["everyone", "shared", "nobody"].choose(rng).copied().unwrap(),
        };
        let action = (generator.2)(&draw).filter(|action| draw.may_name_target(action))?;
        Some(Operation { via, ..self.operation(actor, action) }).filter(suits_caller)
    }
}

/// The backend has no devices, and the model does not track who holds a bot or a subscription's token.
fn suits_caller(Operation { actor, via, action, .. }: &Operation) -> bool {
    match action {
        Action::RemoveDevice
        | Action::RotateBotToken
        | Action::In(_, RoomAction::Publish | RoomAction::PostToHook) => {
            *via == Via::OwnToken && *actor != APP
        }
        Action::In(_, RoomAction::Subscribe) => *via != Via::App,
        Action::In(..) => true,
        _outside_conversations => *via != Via::ForeignApp,
    }
}

/// Random arguments, of which a generator uses some.
pub(super) struct Draw<'a> {
    state: &'a State,
    room: &'a Room,
    index: usize,
    actor: User,
    target: User,
    seq: Option<usize>,
    role: Role,
    transport: Transport,
    audience: &'static str,
}

impl Draw<'_> {
    fn in_room(&self, action: RoomAction) -> Option<Action> {
        Some(Action::In(self.index, action))
    }

    fn in_group(&self, action: RoomAction) -> Option<Action> {
        self.in_room(action).filter(|_| self.room.kind != Kind::Direct)
    }

    fn toggle(&self, setting: Setting) -> Option<Action> {
        self.in_group(RoomAction::Set(setting, !self.room.has(setting)))
    }

    fn other(&self) -> Option<User> {
        (self.target != self.actor).then_some(self.target)
    }

    /// Returns another user who has no direct conversation with the actor.
    fn stranger(&self) -> Option<User> {
        let mut direct = self.state.rooms.iter().filter(|room| room.kind == Kind::Direct);
        let is_known = direct.any(|room| {
            room.founders.contains(&self.actor) && room.founders.contains(&self.target)
        });
        self.other().filter(|_| !is_known)
    }

    /// The only tenant admin is never locked out.
    fn subordinate(&self) -> Option<User> {
        self.other().filter(|user| *user != TENANT_ADMIN)
    }

    /// Of the requests that name an erased user, the model knows those that would add them.
    fn may_name_target(&self, action: &Action) -> bool {
        let adds = matches!(action, Action::Create(..) | Action::In(_, RoomAction::Add(_)));
        self.exists(self.target) || (adds && self.state.status(self.target) == Status::Erased)
    }

    fn exists(&self, user: User) -> bool {
        matches!(self.state.status(user), Status::Active | Status::Suspended)
    }

    fn is_subscribed(&self) -> bool {
        self.state.accounts[self.actor].subscription.is_some()
    }
}
