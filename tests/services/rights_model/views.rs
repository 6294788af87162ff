//! The expected content of each output for a user.

use super::deliveries::Deliveries;
use super::events::{Medium, Viewer, message_fact, setting_fact};
use super::facts::{self, Expected, NONE, Output, REFUSED, Stream};
use super::rules::{FORBIDDEN, NOT_A_MEMBER, NOT_FOUND, account_refusal, outsider_refusal};
use super::state::{
    APP, BOT, Kind, Role, Room, Setting, State, Status, Subscription, TENANT_ADMIN, USERS, User,
    display_name,
};

/// Returns `None` if the user does not have this output.
pub(super) fn expected(
    state: &State,
    deliveries: &Deliveries,
    user: User,
    output: Output,
) -> Option<Expected> {
    let lockout = account_refusal(state, user);
    Some(match (output, lockout) {
        (Output::Foreign(_), _) => {
            (user == APP).then(|| Expected::exactly(facts::refused(NOT_FOUND)))?
        }
        (Output::ActedHistory(_), _) if [APP, BOT].contains(&user) => {
            Expected::exactly(facts::refused(FORBIDDEN))
        }
        (
            Output::Stream(Stream::Live | Stream::Mqtt | Stream::Push)
            | Output::Sync(_)
            | Output::WatchedPresence,
            _,
        ) if user == APP => return None,
        (Output::Stream(stream), _) => deliveries.expected(user, stream).clone(),
        (Output::Files(index), _) => Expected::exactly(files(state, user, &state.rooms[index])),
        (Output::Sync(_) | Output::WatchedPresence, Some(_)) => return None,
        (_, Some(code)) => Expected::exactly(facts::refused(code)),
        (Output::Details(index), None) => {
            Expected::exactly(details(state, user, &state.rooms[index]))
        }
        (Output::History(index) | Output::ActedHistory(index), None) => {
            Expected::exactly(history(state, user, &state.rooms[index]))
        }
        (Output::Changes(index) | Output::Sync(index), None) => changes(state, user, index),
        (Output::Inbox, None) => Expected::exactly(inbox(state, user)),
        (Output::OpenGroups, None) => Expected::exactly(open_groups(state, user)),
        (Output::Mentions, None) => Expected::exactly(mentions(state, user)),
        (Output::Search, None) => Expected::exactly(search(state, user)),
        (Output::Profiles, None) => Expected::exactly(profiles(state, user)),
        (Output::RequestedPresence, None) => presence(state, user),
        (Output::WatchedPresence, None) => {
            let mut expected = presence(state, user);
            expected.allow_all(deliveries.departures(user).clone());
            expected
        }
        (Output::Subscription, None) => {
            Expected::exactly(match state.accounts[user].subscription? {
                Subscription::Tenant | Subscription::Room(_) => vec!["active".into()],
                Subscription::Left(index) if state.rooms[index].is_erased => Vec::new(),
                Subscription::Left(_) => vec!["left".into()],
            })
        }
    })
}

fn open_groups(state: &State, user: User) -> Vec<String> {
    if !state.shows_directory(user) {
        return facts::refused(FORBIDDEN);
    }
    let mut facts = Vec::new();
    for (index, room) in state.rooms.iter().enumerate() {
        if room.has(Setting::Open) && !room.is_erased && !room.is_banned(user) {
            facts.push(format!(
                "#{index}: {} members, joined {}",
                room.members.len(),
                room.has_member(user)
            ));
        }
    }
    facts
}

fn details(state: &State, user: User, room: &Room) -> Vec<String> {
    let may_join = state.shows_directory(user) && room.has(Setting::Open) && !room.is_banned(user);
    let shows_members = match outsider_refusal(room, user) {
        Some(NOT_A_MEMBER) if user == TENANT_ADMIN => true,
        Some(NOT_A_MEMBER) if may_join => false,
        Some(code) => return facts::refused(code),
        None => true,
    };
    let mut facts = vec![format!("{} members", room.members.len())];
    for (other, member) in room.members.iter().filter(|_| shows_members) {
        let is_administered = user == TENANT_ADMIN && member.role >= Role::Admin;
        if room.kind != Kind::Channel || *other == user || is_administered || user == APP {
            facts.push(format!("{other} is {}", member.role.name()));
        }
    }
    for setting in Setting::ALL {
        let chosen = room.settings.iter().copied().find(|it| it.key() == setting.key());
        facts.push(setting_fact(chosen.unwrap_or(setting), chosen.is_some()));
    }
    let pins = room.pins.iter().filter(|seq| room.shows(user, **seq));
    facts.extend(pins.map(|seq| format!("{seq} is pinned")));
    facts
}

fn history(state: &State, user: User, room: &Room) -> Vec<String> {
    if let Some(code) = outsider_refusal(room, user) {
        return facts::refused(code);
    }
    let mut facts = Vec::new();
    for (seq, message) in room.messages.iter().filter(|(seq, _)| room.shows(user, **seq)) {
        facts.push(message_fact(state, *seq, message));
        if !message.reactors.is_empty() {
            let is_own = message.reactors.contains(user);
            facts.push(format!("{} reactions to {seq}, own: {is_own}", message.reactors.len()));
        }
    }
    facts
}

fn changes(state: &State, user: User, index: usize) -> Expected {
    let room = &state.rooms[index];
    if let Some(code) = outsider_refusal(room, user) {
        return Expected::exactly(facts::refused(code));
    }
    let viewer = Viewer { state, user, index, medium: Medium::Replay };
    let mut expected = Expected::default();
    for event in &room.log {
        viewer.see(event, &mut expected);
    }
    expected
}

fn files(state: &State, user: User, room: &Room) -> Vec<String> {
    let mut facts = Vec::new();
    for (seq, message) in room.messages.iter().filter(|(_, message)| message.has_file) {
        let may_read = message.text.is_some() && (message.sender == user || room.shows(user, *seq));
        facts.push(match account_refusal(state, user).or((!may_read).then_some(NOT_FOUND)) {
            Some(code) => format!("{REFUSED} file of {seq}: {code}"),
            None => format!("file of {seq}"),
        });
    }
    facts
}

fn inbox(state: &State, user: User) -> Vec<String> {
    let mut facts = Vec::new();
    for (index, room) in state.rooms.iter().enumerate() {
        let Some(member) = room.members.get(user) else { continue };
        let later = room.messages.values().skip(member.read_seq);
        let unread = later.filter(|it| it.text.is_some() && !state.blocks(user, it.author)).count();
        let head_seq = room.messages.len();
        let last = room.messages.get(&head_seq).filter(|_| room.shows(user, head_seq));
        let sender = last.map_or(NONE, |last| state.name(last.sender));
        let preview = last.and_then(|last| last.text.as_deref()).unwrap_or(NONE);
        facts.push(format!("#{index} has {unread} unread, last from {sender}: {preview}"));
    }
    facts
}

fn mentions(state: &State, user: User) -> Vec<String> {
    let mut facts = Vec::new();
    for (index, room) in state.rooms.iter().enumerate() {
        let Some(member) = room.members.get(user) else { continue };
        for (seq, message) in room.messages.range(member.joined_seq..) {
            if message.text.is_some()
                && message.mentioned.contains(user)
                && !state.blocks(user, message.author)
            {
                facts.push(format!("#{index} mention in {seq}"));
            }
        }
    }
    facts
}

fn search(state: &State, user: User) -> Vec<String> {
    let mut facts = Vec::new();
    for (index, room) in state.rooms.iter().enumerate() {
        for (seq, message) in &room.messages {
            if room.shows(user, *seq) && !state.blocks(user, message.author) {
                facts.extend(message.text.iter().map(|text| format!("#{index} hit {seq}: {text}")));
            }
        }
    }
    facts
}

fn profiles(state: &State, user: User) -> Vec<String> {
    let sees_all = state.shows_directory(user) || [TENANT_ADMIN, APP].contains(&user);
    let mut facts = Vec::new();
    for other in USERS {
        let is_introduced = state.rooms.iter().any(|room| room.introduces(other, user));
        let is_shared = is_introduced && !state.blocks(other, user);
        if state.status(other) != Status::Erased && (sees_all || other == user || is_shared) {
            facts.push(format!("{other} is called {}", display_name(other)));
        }
    }
    facts
}

/// Every active user is connected.
fn presence(state: &State, user: User) -> Expected {
    let mut expected = Expected::default();
    expected.allow(format!("{user} is online"));
    for other in USERS.into_iter().filter(|other| *other != user) {
        if !state.shows_presence(other, user) {
            continue;
        }
        match state.status(other) {
            Status::Active => expected.require(format!("{other} is online")),
            Status::Suspended | Status::Deleted => expected.allow(format!("{other} was seen")),
            Status::Erased => {}
        }
    }
    expected
}
