//! The rules for refusing a request.

use super::operation::{Action, Operation, RoomAction};
use super::state::{Kind, Role, Room, Setting, State, Status, TENANT_ADMIN, User};

pub(super) type Code = &'static str;

const BAD_REQUEST: Code = "bad_request";
const BLOCKED: Code = "blocked";
pub(super) const FORBIDDEN: Code = "forbidden";
pub(super) const NOT_A_MEMBER: Code = "not_a_member";
pub(super) const NOT_FOUND: Code = "not_found";

/// Returns the code of every reason to refuse an operation. The protocol does not rank them, so
/// the server may return any one. Without a reason, it must accept the operation.
pub(super) fn refusals(state: &State, operation: &Operation) -> Vec<Code> {
    let actor = operation.actor;
    if let Some(code) = account_refusal(state, actor) {
        return vec![code];
    }
    let mut codes = match &operation.action {
        Action::In(room, action) => {
            Request { state, room: &state.rooms[*room], actor }.refusals(*action)
        }
        Action::Create(_, others) => {
            when(others.iter().any(|&it| state.blocks(it, actor)), BLOCKED)
        }
        Action::Block(_) | Action::Unblock(_) | Action::ShowPresence(_) | Action::RemoveDevice => {
            Vec::new()
        }
        Action::SignOut(user) => when(*user != actor && actor != TENANT_ADMIN, FORBIDDEN),
        Action::SubscribeToTenant
        | Action::Suspend(_)
        | Action::Reinstate(_)
        | Action::Erase(_)
        | Action::DeleteBot
        | Action::RotateBotToken => when(actor != TENANT_ADMIN, FORBIDDEN),
    };
    codes.sort_unstable();
    codes.dedup();
    codes
}

/// Returns the code with which all of a user's requests fail.
pub(super) fn account_refusal(state: &State, user: User) -> Option<Code> {
    match state.status(user) {
        Status::Active => None,
        Status::Suspended => Some(FORBIDDEN),
        Status::Erased => Some("erased"),
        Status::Deleted => Some("unauthenticated"),
    }
}

/// Returns the code for a user who is not in a conversation.
pub(super) fn outsider_refusal(room: &Room, user: User) -> Option<Code> {
    let is_hidden = room.is_erased || room.kind == Kind::Direct;
    (!room.has_member(user)).then_some(if is_hidden { NOT_FOUND } else { NOT_A_MEMBER })
}

fn when(condition: bool, code: Code) -> Vec<Code> {
    Vec::from_iter(condition.then_some(code))
}

#[derive(Clone, Copy)]
struct Request<'a> {
    state: &'a State,
    room: &'a Room,
    actor: User,
}

impl Request<'_> {
    fn refusals(self, action: RoomAction) -> Vec<Code> {
        let Self { state, room, actor } = self;
        let is_author = |seq: usize| room.messages[&seq].sender == actor;
        match action {
            RoomAction::Send(_) | RoomAction::SendFile | RoomAction::Publish => {
                self.as_member(&[self.posting()])
            }
            RoomAction::Edit(seq, _) => self.as_member(&[
                self.posting(),
                self.target(seq),
                when(!is_author(seq), FORBIDDEN),
            ]),
            RoomAction::Delete(seq, _) if is_author(seq) => self.as_member(&[self.target(seq)]),
            RoomAction::Delete(seq, _) => {
                self.as_member(&[self.needs(Role::Admin), self.target(seq)])
            }
            RoomAction::Unreact(seq, _) if room.messages[&seq].reactors.contains(actor) => {
                self.as_member(&[self.needs(Role::Member), self.target(seq)])
            }
            // Withdrawing a reaction that does not exist would show its emoji to a blocker.
            RoomAction::React(seq, _) | RoomAction::Unreact(seq, _) => {
                self.as_member(&[self.needs(Role::Member), self.counterpart(), self.target(seq)])
            }
            RoomAction::Pin(seq) => self.as_member(&[self.posting(), self.target(seq)]),
            RoomAction::Subscribe => self.as_member(&[self.needs(Role::Member)]),
            RoomAction::Leave => self.as_member(&[]),
            RoomAction::Add(user) => {
                let in_room =
                    self.administering(Role::Admin, when(room.is_banned(user), FORBIDDEN));
                [in_room, when(state.blocks(user, actor), BLOCKED)].concat()
            }
            RoomAction::Remove(user) => self.administering(self.superior_of(user), Vec::new()),
            RoomAction::SetRole(user, role) => self.assigning(user, role),
            RoomAction::Restrict(user, _) => self.as_member(&[self.needs(self.superior_of(user))]),
            RoomAction::Set(setting @ (Setting::MembersInvite | Setting::Open), is_on) => {
                let lacks_directory = setting == Setting::Open && is_on && !state.has_directory;
                [self.administering(Role::Admin, Vec::new()), when(lacks_directory, FORBIDDEN)]
                    .concat()
            }
            RoomAction::JoinOpen if !state.has_directory => vec![FORBIDDEN],
            RoomAction::JoinOpen if room.is_erased => vec![NOT_FOUND],
            RoomAction::JoinOpen => {
                when(!room.has(Setting::Open) || room.is_banned(actor), FORBIDDEN)
            }
            RoomAction::Set(..) | RoomAction::CreateHook | RoomAction::DeleteHook => {
                self.as_member(&[self.needs(Role::Admin)])
            }
            RoomAction::Invite if room.has(Setting::MembersInvite) || room.has(Setting::Open) => {
                self.as_member(&[self.needs(Role::Member)])
            }
            RoomAction::Invite => self.as_member(&[self.needs(Role::Admin)]),
            RoomAction::Join => {
                let invite = room.invite.unwrap();
                let creator = Self { actor: invite.creator, ..self };
                if invite.is_revoked || !creator.refusals(RoomAction::Invite).is_empty() {
                    return vec![NOT_FOUND];
                }
                // A suspension only pauses the link, so an excluded user has two reasons.
                let is_paused = !state.is_active(invite.creator);
                let is_excluded =
                    room.is_banned(actor) || room.removed_since_invite.contains(actor);
                [
                    when(is_paused, NOT_FOUND),
                    when(is_excluded && !room.has_member(actor), FORBIDDEN),
                ]
                .concat()
            }
            RoomAction::PostToHook => {
                let hook = room.hook.unwrap();
                if hook.is_revoked || room.is_erased || state.status(hook.creator) == Status::Erased
                {
                    return vec![NOT_FOUND];
                }
                when(!self.permits(hook.creator, RoomAction::CreateHook), FORBIDDEN)
            }
            RoomAction::Erase => when(actor != TENANT_ADMIN, FORBIDDEN),
        }
    }

    fn permits(self, actor: User, action: RoomAction) -> bool {
        self.state.is_active(actor) && Self { actor, ..self }.refusals(action).is_empty()
    }

    /// An outsider must not learn of any other reason.
    fn as_member(self, reasons: &[Vec<Code>]) -> Vec<Code> {
        outsider_refusal(self.room, self.actor).map_or_else(|| reasons.concat(), |code| vec![code])
    }

    /// A mute takes away everything that needs a role, even the lowest.
    fn needs(self, role: Role) -> Vec<Code> {
        when(self.room.role(self.actor) < Some(role) || self.room.is_muted(self.actor), FORBIDDEN)
    }

    /// For changes of members, roles and the join policy, which a tenant admin can make in every group.
    fn administering(self, role: Role, other_reasons: Vec<Code>) -> Vec<Code> {
        if self.actor == TENANT_ADMIN && !self.room.is_erased {
            return other_reasons;
        }
        let reasons = self.needs(role);
        self.as_member(&[if reasons.is_empty() { other_reasons } else { reasons }])
    }

    fn assigning(self, user: User, role: Role) -> Vec<Code> {
        let Self { room, actor, .. } = self;
        let steps_down = user == actor && Some(role) <= room.role(actor);
        // A muted owner can only do this as a tenant admin, which starts a succession instead.
        let abandons =
            steps_down && role != Role::Owner && room.owners() == [actor] && !room.is_muted(actor);
        let is_managed =
            room.owners().into_iter().any(|it| self.state.is_active(it) && !room.is_muted(it));
        let appoints_muted =
            role == Role::Owner && room.role(user) != Some(role) && room.is_muted(user);
        let is_invalid = abandons || (appoints_muted && !is_managed) || !room.has_member(user);
        let needed = if steps_down { Role::Member } else { Role::Owner };
        self.administering(needed, when(is_invalid, BAD_REQUEST))
    }

    fn superior_of(self, user: User) -> Role {
        if self.room.role(user) >= Some(Role::Admin) { Role::Owner } else { Role::Admin }
    }

    fn posting(self) -> Vec<Code> {
        let role = if self.room.has(Setting::OnlyAdminsPost) { Role::Admin } else { Role::Member };
        [self.needs(role), self.counterpart()].concat()
    }

    fn counterpart(self) -> Vec<Code> {
        if self.room.kind != Kind::Direct {
            return Vec::new();
        }
        let other = self.room.founders.iter().copied().find(|it| *it != self.actor).unwrap();
        if self.state.status(other) == Status::Erased {
            return vec![FORBIDDEN];
        }
        when(self.state.blocks(other, self.actor), BLOCKED)
    }

    fn target(self, seq: usize) -> Vec<Code> {
        when(!self.room.shows(self.actor, seq) || self.room.is_deleted(seq), NOT_FOUND)
    }
}
