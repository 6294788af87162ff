//! Counts the cases that the seeds reach, so that the test cannot pass without checking them.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Output, REFUSED};
use super::operation::{Action, Operation, Via};
use super::state::{
    ABILITIES, APP, Event, Kind, Role, Room, Setting, State, TENANT_ADMIN, USERS, User,
};
use super::{effects, plan, rules};

/// The fixed seeds are chosen among this many.
const CANDIDATES: u64 = 100;

/// Required in addition to the success of every operation.
const OUTCOMES: [&str; 21] = [
    "app: send",
    "app: delete",
    "app: add",
    "app: remove",
    "acting: ok",
    "acting: forbidden",
    "acting: exempt from users_may",
    "foreign: not_found",
    "frozen: forbidden",
    "frozen: ok",
    "join open: forbidden",
    "muted admin: add: forbidden",
    "muted admin: create hook: forbidden",
    "tenant admin from outside: ok",
    "post to hook: forbidden",
    "any: bad_request",
    "any: blocked",
    "any: erased",
    "any: not_a_member",
    "any: not_found",
    "any: unauthenticated",
];

type Situation = (&'static str, fn(&State, &Room) -> bool);

/// The states in which the outputs must have been compared.
const SITUATIONS: &[Situation] = &[
    ("directory on", |state, _| state.has_directory),
    ("directory off", |state, _| !state.has_directory),
    ("direct conversation without consent", |state, room| {
        room.kind == Kind::Direct && lacks_only_consent(state, room.founders[0], room.founders[1])
    }),
    ("reaction of a reader before another reader", |state, room| {
        let is_reader = |user: User| room.role(user) == Some(Role::Member) && state.is_active(user);
        room.kind == Kind::Channel
            && room.messages.iter().any(|(seq, message)| {
                let readers =
                    || USERS.into_iter().filter(|&user| is_reader(user) && room.shows(user, *seq));
                readers().count() > 1 && readers().any(|user| message.reactors.contains(user))
            })
    }),
    ("ban in an open group", |_, room| {
        room.has(Setting::Open) && USERS.into_iter().any(|user| room.is_banned(user))
    }),
    ("directory without lookup", |state, _| {
        state.has_directory && !state.users_may.contains(&"lookup")
    }),
    ("group of the backend", |_, room| room.is_created_by_app && room.kind == Kind::Group),
    ("post to the hook of a blocked user", |state, room| {
        let mut posts = room.messages.values().filter(|it| it.sender != it.author);
        posts.any(|post| room.members.keys().any(|user| state.blocks(user, post.author)))
    }),
    ("hidden history", |_, room| room.members.keys().any(|&user| !room.shows(user, 1))),
    ("succession", |_, room| {
        room.log.iter().any(|event| matches!(event, Event::Removed { heir: Some(_), .. }))
    }),
    ("no owner", |_, room| {
        !room.is_created_by_app
            && room.kind != Kind::Direct
            && !room.members.is_empty()
            && room.owners().is_empty()
    }),
];

fn lacks_only_consent(state: &State, watched: User, viewer: User) -> bool {
    state.is_active(watched)
        && state.is_active(viewer)
        && !state.blocks(watched, viewer)
        && !state.blocks(viewer, watched)
        && state.accounts[watched].show_presence == "shared"
        && !state.shares_with(watched, viewer)
}

#[derive(Debug, Default)]
pub(super) struct Coverage(BTreeMap<String, usize>);

impl Coverage {
    fn add(&mut self, case: String, count: usize) {
        *self.0.entry(case).or_default() += count;
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (case, count) in &other.0 {
            self.add(case.clone(), *count);
        }
    }

    /// Counts an operation in the state before it.
    pub(super) fn count_operation(&mut self, state: &State, name: &str, operation: &Operation) {
        let refusals = rules::refusals(state, operation);
        let outcome = match refusals[..] {
            [] => "ok",
            [code] => code,
            _ => return,
        };
        self.add(format!("any: {outcome}"), 1);
        let actor = operation.actor;
        if !state.is_active(actor) {
            return;
        }
        let mut after = state.clone();
        if refusals.is_empty() {
            effects::apply(&mut after, operation);
            if after == *state {
                return;
            }
        }
        self.count_backend(state, name, operation, outcome);
        // The other cases concern users with their own tokens.
        if operation.via != Via::OwnToken || (actor == APP && !name.ends_with("freeze")) {
            return;
        }
        self.add(format!("{name}: {outcome}"), 1);

        let Action::In(index, _) = operation.action else { return };
        let room = &state.rooms[index];
        if actor == TENANT_ADMIN
            && !room.has_member(actor)
            && ["add", "remove", "set role"].contains(&name)
        {
            self.add(format!("tenant admin from outside: {outcome}"), 1);
        }
        if room.is_muted(actor) && room.role(actor) >= Some(Role::Admin) && !refusals.is_empty() {
            // The case counts only if the mute is the sole reason.
            after.rooms[index].restrictions.remove(actor);
            if rules::refusals(&after, operation).is_empty() {
                self.add(format!("muted admin: {name}: {outcome}"), 1);
            }
        }
    }

    /// Counts the cases of the backend, of `users_may` and of frozen groups.
    fn count_backend(&mut self, state: &State, name: &str, operation: &Operation, outcome: &str) {
        match operation.via {
            Via::OwnToken if operation.actor == APP && outcome == "ok" => {
                self.add(format!("app: {name}"), 1)
            }
            Via::OwnToken => {}
            Via::App => self.add(format!("acting: {outcome}"), 1),
            Via::ForeignApp => self.add(format!("foreign: {outcome}"), 1),
        }
        // A refusal counts only if it has no other reason.
        let is_accepted_in = |other: &State| rules::refusals(other, operation).is_empty();
        let ability = rules::needed_ability(&Operation { via: Via::OwnToken, ..operation.clone() });
        if let Some(ability) = ability.filter(|it| !state.users_may.contains(it)) {
            if outcome == "ok" {
                self.add("acting: exempt from users_may".to_owned(), 1);
            } else if is_accepted_in(&State { users_may: ABILITIES.to_vec(), ..state.clone() }) {
                self.add(format!("users may not: {ability}"), 1);
            }
        }
        let mut unfrozen = state.clone();
        if let Action::In(index, _) = operation.action
            && name != "unfreeze"
            && unfrozen.rooms[index].settings.remove(&Setting::Frozen)
            && is_accepted_in(&unfrozen)
        {
            self.add(format!("frozen: {outcome}"), 1);
        }
    }

    pub(super) fn count_state(&mut self, state: &State) {
        for &(name, applies) in SITUATIONS {
            if state.rooms.iter().any(|room| applies(state, room)) {
                self.add(name.to_owned(), 1);
            }
        }
    }

    pub(super) fn count_facts(&mut self, output: Output, observed: &[String]) {
        if observed.iter().any(|fact| !fact.starts_with(REFUSED)) {
            self.add(output_case(output), 1);
        }
    }

    pub(super) fn assert_complete(&self) {
        let mut missing = required_of_plans();
        missing.extend(
            Output::all(&[0])
                .into_iter()
                .filter(|it| !matches!(it, Output::Foreign(_)))
                .map(output_case),
        );
        missing.retain(|case| !self.0.contains_key(case));
        assert!(missing.is_empty(), "the seeds never reached {missing:?}");
    }
}

fn output_case(output: Output) -> String {
    format!("data in {}", output.name())
}

fn required_of_plans() -> BTreeSet<String> {
    let successes = plan::GENERATORS.iter().map(|it| format!("{}: ok", it.0));
    let others = OUTCOMES.into_iter().chain(SITUATIONS.iter().map(|it| it.0));
    let withheld = ABILITIES.map(|it| format!("users may not: {it}"));
    successes.chain(withheld).chain(others.map(str::to_owned)).collect()
}

/// Returns a few seeds that reach all required cases, by greedy set cover. Unlike a list of
/// numbers, this survives changes to the generators.
pub(super) fn covering_seeds() -> Vec<u64> {
    let candidates: Vec<(u64, Coverage)> = (1..=CANDIDATES).map(|it| (it, planned(it))).collect();
    let mut missing = required_of_plans();
    let mut seeds = Vec::new();
    while !missing.is_empty() {
        let gain = |it: &Coverage| missing.iter().filter(|case| it.0.contains_key(*case)).count();
        let (seed, best) = candidates.iter().max_by_key(|(_, it)| gain(it)).unwrap();
        assert!(gain(best) > 0, "no candidate seed reaches {missing:?}");
        missing.retain(|case| !best.0.contains_key(case));
        seeds.push(*seed);
    }
    seeds
}

fn planned(seed: u64) -> Coverage {
    let mut coverage = Coverage::default();
    let mut state = plan::initial_state(seed);
    for step in plan::steps(seed) {
        for (name, operation) in &step {
            coverage.count_operation(&state, name, operation);
            if rules::refusals(&state, operation).is_empty() {
                effects::apply(&mut state, operation);
            }
        }
        coverage.count_state(&state);
    }
    coverage
}
