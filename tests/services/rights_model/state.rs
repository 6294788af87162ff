//! The model's state of one tenant.

use std::collections::{BTreeMap, BTreeSet};

pub(super) type User = &'static str;

pub(super) const TENANT_ADMIN: User = "root";
/// The server chooses the ids of bots and hooks, so the model knows only their prefixes.
pub(super) const BOT: User = "bot:";
pub(super) const HOOK: User = "hook:";
pub(super) const ERASED: User = "erased:";
/// No name may be part of another word in a fact.
pub(super) const USERS: [User; 5] = ["amy", "ben", "kim", TENANT_ADMIN, BOT];

/// The tenant's backend, which has an account in the model but is never a member.
pub(super) const APP: User = "app:";
/// The possible entries of `users_may`.
pub(super) const ABILITIES: [&str; 9] = [
    "create_direct",
    "create_group",
    "invite",
    "leave",
    "edit",
    "delete",
    "edit_profile",
    "integrate",
    "lookup",
];

pub(super) fn users_and_app() -> impl Iterator<Item = User> {
    USERS.into_iter().chain([APP])
}

pub(super) fn display_name(user: User) -> String {
    user.trim_end_matches(':').to_uppercase()
}

#[derive(Clone, PartialEq)]
pub(super) struct State {
    pub(super) has_directory: bool,
    pub(super) users_may: Vec<&'static str>,
    pub(super) accounts: BTreeMap<User, Account>,
    pub(super) rooms: Vec<Room>,
}

#[derive(Clone, PartialEq)]
pub(super) struct Account {
    pub(super) status: Status,
    pub(super) blocked: BTreeSet<User>,
    pub(super) show_presence: &'static str,
    /// A user creates at most one.
    pub(super) subscription: Option<Subscription>,
    /// The number of times that the user's token has been revoked.
    pub(super) revocations: usize,
    pub(super) status_text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Active,
    Suspended,
    Erased,
    /// Only for the bot.
    Deleted,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subscription {
    Tenant,
    Room(usize),
    /// The subscriber has left this conversation.
    Left(usize),
}

/// A conversation of any kind.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Room {
    pub(super) kind: Kind,
    /// The creator and the initial members.
    pub(super) founders: Vec<User>,
    pub(super) members: BTreeMap<User, Member>,
    pub(super) restrictions: BTreeMap<User, Restriction>,
    pub(super) settings: BTreeSet<Setting>,
    pub(super) messages: BTreeMap<usize, Message>,
    pub(super) pins: Vec<usize>,
    pub(super) invite: Option<Credential>,
    /// The users who were removed after the invite was created.
    pub(super) removed_since_invite: BTreeSet<User>,
    pub(super) hook: Option<Credential>,
    pub(super) log: Vec<Event>,
    pub(super) is_erased: bool,
    pub(super) is_created_by_app: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    Direct,
    #[default]
    Group,
    Channel,
}

#[derive(Clone, PartialEq)]
pub(super) struct Member {
    pub(super) role: Role,
    pub(super) joined_seq: usize,
    pub(super) read_seq: usize,
    /// Whether the member created the conversation, wrote in it or joined it themselves, or was
    /// added by the backend. In a channel only writing counts.
    pub(super) has_consented: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Member,
    Admin,
    Owner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restriction {
    Ban,
    Mute,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setting {
    OnlyAdminsPost,
    MembersInvite,
    /// Excludes `MembersInvite`, which is another value of the same key.
    Open,
    HiddenHistory,
    Frozen,
}

#[derive(Clone, PartialEq)]
pub(super) struct Message {
    pub(super) sender: User,
    /// The sender, or the creator of the hook that has sent it.
    pub(super) author: User,
    /// `None` after a deletion.
    pub(super) text: Option<String>,
    pub(super) has_file: bool,
    /// The users whom it mentions, except those who had blocked the sender at the time.
    pub(super) mentioned: BTreeSet<User>,
    pub(super) reactors: BTreeSet<User>,
}

/// An invite link or an incoming webhook, which acts on behalf of its creator.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Credential {
    pub(super) creator: User,
    pub(super) is_revoked: bool,
    /// Whether the creator has been signed out since.
    pub(super) is_paused: bool,
}

#[derive(Clone, PartialEq)]
pub(super) enum Event {
    Created,
    Sent(usize),
    Edited(usize),
    /// `pins` lists the remaining pins if the message was pinned.
    Deleted {
        seq: usize,
        pins: Vec<usize>,
    },
    Reacted {
        seq: usize,
        user: User,
        is_active: bool,
    },
    Pinned {
        seq: usize,
        pins: Vec<usize>,
    },
    Added(User),
    Removed {
        user: User,
        heir: Option<User>,
    },
    RoleChanged(User, Role),
    Configured(Setting, bool),
    Erased {
        members: Vec<User>,
    },
}

impl State {
    pub(super) fn new(has_directory: bool, users_may: Vec<&'static str>) -> Self {
        let account = Account {
            status: Status::Active,
            blocked: BTreeSet::new(),
            show_presence: "shared",
            subscription: None,
            revocations: 0,
            status_text: String::new(),
        };
        let accounts = users_and_app().map(|user| (user, account.clone())).collect();
        Self { has_directory, users_may, accounts, rooms: Vec::new() }
    }

    pub(super) fn account(&mut self, user: User) -> &mut Account {
        self.accounts.get_mut(user).unwrap()
    }

    pub(super) fn status(&self, user: User) -> Status {
        self.accounts.get(user).map_or(Status::Active, |account| account.status)
    }

    pub(super) fn shows_directory(&self, user: User) -> bool {
        self.has_directory && (user == APP || self.users_may.contains(&"lookup"))
    }

    pub(super) fn is_active(&self, user: User) -> bool {
        self.status(user) == Status::Active
    }

    pub(super) fn blocks(&self, blocker: User, user: User) -> bool {
        self.accounts[blocker].blocked.contains(user)
    }

    /// Returns whether `user` has chosen to be in a conversation with `viewer`.
    pub(super) fn shares_with(&self, user: User, viewer: User) -> bool {
        self.rooms.iter().any(|room| room.kind != Kind::Channel && room.introduces(user, viewer))
    }

    pub(super) fn shows_presence(&self, user: User, viewer: User) -> bool {
        let audience = self.accounts[user].show_presence;
        let is_shown =
            audience == "everyone" || (audience == "shared" && self.shares_with(user, viewer));
        is_shown && !self.blocks(user, viewer) && !self.blocks(viewer, user)
    }

    /// Returns the id under which others see a user.
    pub(super) fn name(&self, user: User) -> User {
        if self.status(user) == Status::Erased { ERASED } else { user }
    }
}

impl Room {
    pub(super) fn role(&self, user: User) -> Option<Role> {
        let as_app = (user == APP && !self.is_erased).then_some(Role::Owner);
        self.members.get(user).map(|member| member.role).or(as_app)
    }

    pub(super) fn has_member(&self, user: User) -> bool {
        self.members.contains_key(user)
    }

    /// Returns whether `viewer` is a member, and `user` is one by consent.
    pub(super) fn introduces(&self, user: User, viewer: User) -> bool {
        self.members.get(user).is_some_and(|member| member.has_consented) && self.has_member(viewer)
    }

    pub(super) fn owners(&self) -> Vec<User> {
        USERS.into_iter().filter(|&user| self.role(user) == Some(Role::Owner)).collect()
    }

    pub(super) fn is_muted(&self, user: User) -> bool {
        self.restrictions.get(user) == Some(&Restriction::Mute)
    }

    pub(super) fn is_banned(&self, user: User) -> bool {
        self.restrictions.get(user) == Some(&Restriction::Ban)
    }

    pub(super) fn has(&self, setting: Setting) -> bool {
        self.settings.contains(&setting)
    }

    /// Returns whether a message, deleted or not, is in the user's history.
    pub(super) fn shows(&self, user: User, seq: usize) -> bool {
        if user == APP {
            return !self.is_erased;
        }
        let member = self.members.get(user);
        member.is_some_and(|member| !self.has(Setting::HiddenHistory) || seq >= member.joined_seq)
    }

    pub(super) fn is_deleted(&self, seq: usize) -> bool {
        self.messages[&seq].text.is_none()
    }
}

impl Role {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Admin => "admin",
            Self::Owner => "owner",
        }
    }
}

impl Setting {
    /// One setting for each key.
    pub(super) const ALL: [Self; 4] =
        [Self::Frozen, Self::OnlyAdminsPost, Self::MembersInvite, Self::HiddenHistory];

    pub(super) fn key(self) -> &'static str {
        match self {
            Self::OnlyAdminsPost => "post_policy",
            Self::MembersInvite | Self::Open => "join_policy",
            Self::HiddenHistory => "history_visibility",
            Self::Frozen => "frozen",
        }
    }

    pub(super) fn value(self, is_on: bool) -> &'static str {
        match (self, is_on) {
            (Self::OnlyAdminsPost, true) => "admins",
            (Self::MembersInvite, true) => "link",
            (Self::Open, true) => "open",
            (Self::MembersInvite | Self::Open, false) => "invite",
            (Self::HiddenHistory, true) => "joined",
            (Self::Frozen, true) => "true",
            (Self::Frozen, false) => "false",
            (Self::OnlyAdminsPost | Self::HiddenHistory, false) => "all",
        }
    }
}
