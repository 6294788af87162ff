//! The effects of an accepted operation on the state.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::operation::{Action, Operation, RoomAction};
use super::state::{
    APP, BOT, Credential, Event, HOOK, Kind, Member, Message, Restriction, Role, Room, Setting,
    State, Status, Subscription, TENANT_ADMIN, USERS, User,
};

pub(super) fn apply(state: &mut State, operation: &Operation) {
    let actor = operation.actor;
    match operation.action {
        Action::Create(kind, ref others) => state.rooms.push(create(kind, actor, others)),
        Action::In(index, action) => apply_in(state, operation, index, action),
        Action::Block(user) => state.account(actor).blocked.extend([user]),
        Action::Unblock(user) => state.account(actor).blocked.retain(|it| *it != user),
        Action::ShowPresence(audience) => state.account(actor).show_presence = audience,
        Action::SetStatus => state.account(actor).status_text = operation.text(),
        Action::SubscribeToTenant => state.account(actor).subscription = Some(Subscription::Tenant),
        Action::Suspend(user) => deactivate(state, user, Status::Suspended),
        Action::Reinstate(user) => state.account(user).status = Status::Active,
        Action::Erase(user) => deactivate(state, user, Status::Erased),
        Action::DeleteBot => deactivate(state, BOT, Status::Deleted),
        Action::RotateBotToken => sign_out(state, BOT),
        Action::RemoveDevice => state.account(actor).revocations += 1,
        Action::SignOut(user) => sign_out(state, user),
    }
    // The subscription of a suspended user is paused, so it ends only after their return.
    for user in active_users(state).into_iter().chain([APP]) {
        if let Some(Subscription::Room(index)) = state.accounts[user].subscription
            && state.rooms[index].role(user).is_none()
        {
            state.account(user).subscription = Some(Subscription::Left(index));
        }
    }
}

fn sign_out(state: &mut State, user: User) {
    state.account(user).revocations += 1;
    if user == TENANT_ADMIN && state.is_active(BOT) {
        // The bot is paused until the admin has signed in again and resumed it.
        state.account(BOT).revocations += 1;
    }
    let created = state.rooms.iter_mut().flat_map(|room| [&mut room.invite, &mut room.hook]);
    created.flatten().filter(|it| it.creator == user).for_each(|it| it.is_paused = true);
}

fn active_users(state: &State) -> Vec<User> {
    USERS.into_iter().filter(|&user| state.is_active(user)).collect()
}

fn create(kind: Kind, creator: User, others: &[User]) -> Room {
    let mut room = Room { kind, is_created_by_app: creator == APP, ..Room::default() };
    for user in others.iter().copied().chain([creator]).filter(|user| *user != APP) {
        room.founders.push(user);
        room.add(user, creator);
    }
    if kind != Kind::Direct && creator != APP {
        room.member(creator).role = Role::Owner;
    }
    if kind == Kind::Channel {
        room.settings.insert(Setting::OnlyAdminsPost);
    }
    Room { log: vec![Event::Created], ..room }
}

fn apply_in(state: &mut State, operation: &Operation, index: usize, action: RoomAction) {
    let actor = operation.actor;
    let active = active_users(state);
    let is_bot_deleted = state.accounts[BOT].status == Status::Deleted;
    let room = &mut state.rooms[index];
    match action {
        RoomAction::Send(_) | RoomAction::Publish => room.send(actor, operation.text(), false),
        RoomAction::SendFile => {
            room.send(actor, operation.text(), true);
            let seq = room.messages.len();
            let others = USERS.into_iter().filter(|user| *user != actor);
            let mentioned = others.filter(|user| !state.blocks(user, actor)).collect();
            state.rooms[index].message(seq).mentioned = mentioned;
        }
        RoomAction::PostToHook => room.send(HOOK, operation.text(), false),
        RoomAction::Edit(seq, _) => {
            room.message(seq).text = Some(operation.text());
            room.log.push(Event::Edited(seq));
        }
        RoomAction::Delete(seq, _) => room.delete(seq),
        RoomAction::React(seq, _) => room.react(seq, actor, true),
        RoomAction::Unreact(seq, _) => room.react(seq, actor, false),
        RoomAction::Pin(seq) if room.pins.contains(&seq) => {}
        RoomAction::Pin(seq) => {
            room.pins.push(seq);
            room.log.push(Event::Pinned { seq, pins: room.pins.clone() });
        }
        RoomAction::Add(user) => room.add(user, actor),
        RoomAction::Join | RoomAction::JoinOpen => room.add(actor, actor),
        RoomAction::Remove(user) if !room.has_member(user) => {}
        RoomAction::Remove(user) => {
            room.remove(user, &active);
            room.removed_since_invite.insert(user);
        }
        RoomAction::Leave => room.remove(actor, &active),
        RoomAction::SetRole(user, role) => {
            if let Some(heir) = room.heir(user, &active).filter(|_| role != Role::Owner) {
                room.set_role(heir, Role::Owner);
            }
            room.set_role(user, role);
        }
        RoomAction::Restrict(user, None) => room.restrictions.retain(|it, _| *it != user),
        RoomAction::Restrict(user, Some(restriction)) => {
            room.restrictions.insert(user, restriction);
            if restriction == Restriction::Ban {
                room.remove(user, &active);
            }
        }
        RoomAction::Set(setting, is_on) => {
            room.settings.retain(|it| it.key() != setting.key());
            room.settings.extend(is_on.then_some(setting));
            room.log.push(Event::Configured(setting, is_on));
            // A freeze postpones the departure of a deleted bot and the succession of a suspended
            // owner.
            let ends_freeze = (setting, is_on) == (Setting::Frozen, false);
            if ends_freeze && is_bot_deleted && room.kind != Kind::Direct {
                room.remove(BOT, &active);
            }
            if ends_freeze
                && let Some(owner) = room.owners().into_iter().find(|it| !active.contains(it))
                && let Some(heir) = room.heir(owner, &active)
            {
                room.set_role(heir, Role::Owner);
            }
        }
        RoomAction::Invite => {
            room.invite = Some(Credential { creator: actor, is_revoked: false, is_paused: false });
            room.removed_since_invite.clear();
        }
        RoomAction::CreateHook => {
            room.hook = Some(Credential { creator: actor, is_revoked: false, is_paused: false })
        }
        RoomAction::DeleteHook => room.hook.as_mut().unwrap().is_revoked = true,
        RoomAction::Subscribe => {
            state.account(actor).subscription = Some(Subscription::Room(index))
        }
        RoomAction::Erase => {
            room.is_erased = true;
            let members = std::mem::take(&mut room.members).into_keys().collect();
            room.messages.values_mut().for_each(|message| message.text = None);
            room.log.push(Event::Erased { members });
        }
    }
}

fn deactivate(state: &mut State, user: User, status: Status) {
    state.account(user).status = status;
    let active = active_users(state);
    for room in state.rooms.iter_mut().filter(|room| !room.is_erased) {
        if status == Status::Erased {
            room.erase_content_of(user);
        } else if room.has(Setting::Frozen) {
            continue;
        }
        if status == Status::Suspended {
            // A suspended owner keeps the role, and shares it with the heir.
            if let Some(heir) = room.heir(user, &active) {
                room.set_role(heir, Role::Owner);
            }
        } else if status == Status::Erased || room.kind != Kind::Direct {
            room.remove(user, &active);
        }
    }
}

impl Room {
    fn member(&mut self, user: User) -> &mut Member {
        self.members.get_mut(user).unwrap()
    }

    fn message(&mut self, seq: usize) -> &mut Message {
        self.messages.get_mut(&seq).unwrap()
    }

    fn add(&mut self, user: User, by: User) {
        if !self.has_member(user) {
            let read_seq = self.messages.len();
            let has_consented = self.kind != Kind::Channel && (user == by || by == APP);
            let member =
                Member { role: Role::Member, joined_seq: read_seq + 1, read_seq, has_consented };
            self.members.insert(user, member);
            self.log.push(Event::Added(user));
        }
    }

    fn remove(&mut self, user: User, active: &[User]) {
        self.removed_since_invite.remove(user);
        let heir = self.heir(user, active);
        if self.members.remove(user).is_none() {
            return;
        }
        if let Some(heir) = heir {
            self.member(heir).role = Role::Owner;
        }
        if let Some(invite) = &mut self.invite {
            invite.is_revoked |= invite.creator == user;
        }
        self.log.push(Event::Removed { user, heir });
    }

    /// Returns the member who becomes an owner if `user` can no longer act as one.
    fn heir(&self, user: User, active: &[User]) -> Option<User> {
        let owners = self.owners();
        let others: Vec<User> = active.iter().copied().filter(|it| *it != user).collect();
        if !owners.contains(&user)
            || self.is_created_by_app
            || others.iter().any(|&it| owners.contains(&it) && !self.is_muted(it))
        {
            return None;
        }
        let role_min = if self.kind == Kind::Channel { Role::Admin } else { Role::Member };
        others
            .into_iter()
            .filter(|&it| it != BOT && !self.is_muted(it) && self.role(it) >= Some(role_min))
            .min_by_key(|&it| (Reverse(self.role(it)), self.members[it].joined_seq, it))
    }

    fn set_role(&mut self, user: User, role: Role) {
        if self.role(user) != Some(role) {
            self.member(user).role = role;
            self.log.push(Event::RoleChanged(user, role));
        }
    }

    fn send(&mut self, sender: User, text: String, has_file: bool) {
        let seq = self.messages.len() + 1;
        let message = Message {
            sender,
            author: self.hook.filter(|_| sender == HOOK).map_or(sender, |hook| hook.creator),
            text: Some(text),
            has_file,
            mentioned: BTreeSet::new(),
            reactors: BTreeSet::new(),
        };
        self.messages.insert(seq, message);
        if let Some(member) = self.members.get_mut(sender) {
            member.read_seq = seq;
            member.has_consented = true;
        }
        self.log.push(Event::Sent(seq));
    }

    fn delete(&mut self, seq: usize) {
        self.message(seq).text = None;
        self.message(seq).reactors.clear();
        let was_pinned = self.pins.contains(&seq);
        self.pins.retain(|it| *it != seq);
        let pins = if was_pinned { self.pins.clone() } else { Vec::new() };
        self.log.push(Event::Deleted { seq, pins });
    }

    fn react(&mut self, seq: usize, user: User, is_active: bool) {
        let reactors = &mut self.message(seq).reactors;
        reactors.remove(user);
        reactors.extend(is_active.then_some(user));
        self.log.push(Event::Reacted { seq, user, is_active });
    }

    fn erase_content_of(&mut self, user: User) {
        for (seq, message) in self.messages.clone() {
            if message.reactors.contains(user) {
                self.react(seq, user, false);
            }
            if message.sender == user && message.text.is_some() {
                self.delete(seq);
            }
        }
    }
}
