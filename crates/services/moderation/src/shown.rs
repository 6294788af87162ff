//! The texts that a change shows to other users, which are what the rules check. Performs no I/O.
//!
//! The patterns name every event, setting, profile field and draft field, so a new one does not
//! compile until it is either checked or exempted here.

use serde::{Deserialize, Serialize};
use wire::UserId;
use wire::change::{Created, Event, Message, ProfileChanged, Setting, UserEvent};
use wire::command::{Draft, TextField};
use wire::person::Profile;

/// A text that is not part of a message.
pub(crate) struct Label {
    pub(crate) field: Field,
    pub(crate) text: String,
    pub(crate) author: UserId,
    /// The message that a reaction belongs to, or 0.
    pub(crate) seq: u64,
}

/// The place of a text that is not part of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
pub(crate) enum Field {
    GroupName,
    Topic,
    DisplayName,
    StatusText,
    Reaction,
    Username,
}

/// The subject of one report.
pub(crate) enum Shown<M> {
    /// A new or edited message. It is borrowed until the tenant is known to have rules.
    Message(M),
    Label(Label),
}

impl<'a> Shown<&'a Message> {
    pub(crate) fn by(event: &'a Event) -> Vec<Self> {
        let message =
            |it: &'a Message| Vec::from_iter((!it.is_deleted()).then_some(Self::Message(it)));
        let labels = match event {
            Event::Message(sent) => return message(sent),
            Event::Revised(revised) => return message(&revised.message),
            Event::Created(Created { name, by, tenant: _, members: _, follows_members: _ }) => {
                name.iter().map(|name| Label::new(Field::GroupName, name, by)).collect()
            }
            Event::SettingsChanged(changed) => {
                changed.settings.iter().filter_map(|it| setting(it, &changed.by)).collect()
            }
            Event::User(UserEvent::ProfileChanged(changed)) => profile(changed),
            Event::Reacted(reacted) if reacted.active && reacted.emoji.starts_with(':') => {
                let label = Label::new(Field::Reaction, &reacted.emoji, &reacted.by);
                vec![Label { seq: reacted.seq, ..label }]
            }
            // These have no text, are private, or copy a text that is checked where it was set.
            Event::Reacted(_)
            | Event::MembersChanged(_)
            | Event::MovedOut(_)
            | Event::MovedIn(_)
            | Event::Pinned(_)
            | Event::InvitesChanged(_)
            | Event::Followed(_)
            | Event::Blocked(_)
            | Event::Scrubbed(_)
            | Event::Closed(_)
            | Event::Expired(_)
            | Event::Mls(_)
            | Event::User(
                UserEvent::Joined(_)
                | UserEvent::Left(_)
                | UserEvent::Active(_)
                | UserEvent::Consented(_)
                | UserEvent::ThreadChanged(_)
                | UserEvent::Mentioned(_)
                | UserEvent::Configured(_),
            )
            | Event::Table(_)
            | Event::Unknown(_) => Vec::new(),
        };
        // The result of a reset must not cause another one.
        let is_reset = |it: &Label| it.text.is_empty() || it.text == TextField::REMOVED_NAME;
        labels.into_iter().filter(|it| !is_reset(it)).map(Self::Label).collect()
    }

    pub(crate) fn into_owned(self) -> Shown<Message> {
        match self {
            Self::Message(message) => Shown::Message(message.clone()),
            Self::Label(label) => Shown::Label(label),
        }
    }
}

impl Shown<Message> {
    pub(crate) fn texts(&self) -> Vec<&str> {
        let message = match self {
            Self::Message(message) => message,
            Self::Label(label) => return vec![label.text.as_str()],
        };
        // `meta` is data for programs, which the clients do not display.
        let Draft {
            body,
            attachments,
            client_msg_id: _,
            reply_to: _,
            thread: _,
            mentions: _,
            meta: _,
            sender_alias: _,
            unknown: _,
        } = &message.draft;
        let names = attachments.iter().map(|file| file.name.as_str()).chain(message.username());
        std::iter::once(body.text().unwrap_or_default()).chain(names).collect()
    }
}

impl Label {
    fn new(field: Field, text: &str, author: &UserId) -> Self {
        Self { field, text: text.to_owned(), author: author.clone(), seq: 0 }
    }
}

fn setting(setting: &Setting, by: &UserId) -> Option<Label> {
    match setting {
        Setting::Name(name) => Some(Label::new(Field::GroupName, name, by)),
        Setting::Topic(topic) => Some(Label::new(Field::Topic, topic, by)),
        Setting::AvatarMediaId(_)
        | Setting::PostPolicy(_)
        | Setting::JoinPolicy(_)
        | Setting::AutoJoin(_)
        | Setting::ExternalId { .. }
        | Setting::Meta(_)
        | Setting::Frozen(_)
        | Setting::HomePin { .. }
        | Setting::HistoryVisibility(_)
        | Setting::Unknown(_) => None,
    }
}

fn profile(changed: &ProfileChanged) -> Vec<Label> {
    let Profile { display_name, status_text, avatar_media_id: _, changed_ms: _, username, meta: _ } =
        &changed.profile;
    let mut labels = Vec::new();
    if changed.requested.display_name.is_some() {
        labels.push(Label::new(Field::DisplayName, display_name, &changed.by));
    }
    if changed.requested.username.is_some() {
        labels.push(Label::new(Field::Username, username, &changed.by));
    }
    if changed.requested.status_text.is_some() {
        labels.push(Label::new(Field::StatusText, status_text, &changed.by));
    }
    labels
}
