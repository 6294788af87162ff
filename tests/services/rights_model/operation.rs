//! The requests that users make.

use std::fmt;

use super::state::{Kind, Restriction, Role, Setting, User};

#[derive(Clone)]
pub(super) struct Operation {
    /// Unique within a seed. It determines the text and the `client_msg_id`.
    pub(super) number: usize,
    pub(super) actor: User,
    pub(super) via: Via,
    pub(super) action: Action,
}

/// The credential of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Via {
    OwnToken,
    /// The tenant's backend, with the actor in `Hearth-User`.
    App,
    /// The backend of another tenant, as itself or as its own user with the actor's name.
    ForeignApp,
}

#[derive(Clone, Debug)]
pub(super) enum Action {
    /// Creates a conversation with these other users.
    Create(Kind, Vec<User>),
    In(usize, RoomAction),
    Block(User),
    Unblock(User),
    ShowPresence(&'static str),
    SetStatus,
    SubscribeToTenant,
    Suspend(User),
    Reinstate(User),
    Erase(User),
    DeleteBot,
    RotateBotToken,
    RemoveDevice,
    SignOut(User),
}

/// An action in one conversation. Those that use an invite or a hook use the newest one.
#[derive(Clone, Copy, Debug)]
pub(super) enum RoomAction {
    Send(Transport),
    SendFile,
    /// Sends over MQTT.
    Publish,
    Edit(usize, Transport),
    Delete(usize, Transport),
    React(usize, Transport),
    Unreact(usize, Transport),
    Pin(usize),
    Add(User),
    Remove(User),
    SetRole(User, Role),
    Leave,
    Restrict(User, Option<Restriction>),
    Set(Setting, bool),
    Invite,
    Join,
    JoinOpen,
    CreateHook,
    PostToHook,
    DeleteHook,
    Subscribe,
    Erase,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Transport {
    Http,
    WebSocket,
}

/// Every message contains this word, so that one search finds them all.
pub(super) const COMMON_WORD: &str = "lamp";

impl Operation {
    pub(super) fn text(&self) -> String {
        format!("{COMMON_WORD} {}", self.number)
    }

    /// Returns whether the effects on conversations can follow the response.
    pub(super) fn is_asynchronous(&self) -> bool {
        matches!(
            self.action,
            Action::Suspend(_)
                | Action::Reinstate(_)
                | Action::Erase(_)
                | Action::DeleteBot
                | Action::In(_, RoomAction::Erase | RoomAction::Set(Setting::Frozen, false))
        )
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}) {} {:?} {:?}", self.number, self.actor, self.via, self.action)
    }
}
