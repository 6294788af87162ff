//! Profiles and user settings, which are stored in the user stream.

use icu_properties::props::{DefaultIgnorableCodePoint, GeneralCategory, GeneralCategoryGroup};
use icu_properties::{CodePointMapData, CodePointSetData};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// A user's public profile. An empty string means that the field is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Profile {
    /// The display name.
    pub display_name: SmolStr,
    /// The media id of the user's avatar.
    pub avatar_media_id: SmolStr,
    /// The user's status text.
    pub status_text: SmolStr,
    /// When one of the other fields last changed, in Unix milliseconds, or 0 if that is unknown. It
    /// increases with every change.
    #[serde(default)]
    pub changed_ms: u64,
    /// The username of a built-in account.
    #[serde(default)]
    pub username: SmolStr,
    /// The application's data, as the text of a JSON object.
    #[serde(default)]
    pub meta: SmolStr,
}

/// The user's privacy and notification settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct UserSettings {
    /// Whether the user sends and receives read receipts.
    pub read_receipts: bool,
    /// Whether other users can see when the user was last online.
    pub show_last_seen: bool,
    /// The amount of detail shown in push notifications.
    pub push_preview: PushPreview,
    /// Who can see the user's presence and last-seen time.
    #[serde(default)]
    pub show_presence: ShowPresence,
    /// Whether unread direct messages and mentions are mailed while the user is offline.
    #[serde(default)]
    pub email_digest: bool,
    /// The notification level of conversations that have none of their own. `mentions` does not
    /// restrict direct conversations.
    #[serde(default)]
    pub notify: Notify,
}

impl Default for UserSettings {
    fn default() -> Self {
        Self {
            read_receipts: true,
            show_last_seen: true,
            push_preview: PushPreview::Full,
            show_presence: ShowPresence::Shared,
            email_digest: false,
            notify: Notify::All,
        }
    }
}

/// Who can see a user's presence and last-seen time. The user appears offline to everyone else.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum ShowPresence {
    /// All users of the tenant.
    Everyone,
    /// The members of the groups and direct conversations that the user created, wrote in or
    /// joined by themselves. Channels do not count.
    #[default]
    Shared,
    /// No other user.
    Nobody,
}

/// The amount of detail shown in push notifications.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum PushPreview {
    /// Only the fact that a message arrived.
    None,
    /// The sender.
    Sender,
    /// The sender and the text.
    #[default]
    Full,
}

/// A partial update of a profile and its settings. `None` leaves a field unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ProfileChange {
    /// The new display name. Empty clears it.
    pub display_name: Option<SmolStr>,
    /// The new avatar. Empty clears it.
    pub avatar_media_id: Option<SmolStr>,
    /// The new status text. Empty clears it.
    pub status_text: Option<SmolStr>,
    /// See [`UserSettings::read_receipts`].
    pub read_receipts: Option<bool>,
    /// See [`UserSettings::show_last_seen`].
    pub show_last_seen: Option<bool>,
    /// See [`UserSettings::push_preview`].
    pub push_preview: Option<PushPreview>,
    /// See [`UserSettings::show_presence`].
    #[serde(default)]
    pub show_presence: Option<ShowPresence>,
    /// See [`UserSettings::email_digest`].
    #[serde(default)]
    pub email_digest: Option<bool>,
    /// See [`UserSettings::notify`].
    #[serde(default)]
    pub notify: Option<Notify>,
    /// See [`Profile::username`]. Only the accounts service sets it.
    #[serde(default)]
    pub username: Option<SmolStr>,
    /// See [`Profile::meta`]. Empty clears it.
    #[serde(default)]
    pub meta: Option<SmolStr>,
}

/// A user's private settings for one conversation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ConversationSettings {
    /// Notifications are muted until this time, in Unix milliseconds. 0 means not muted.
    pub muted_until_ms: u64,
    /// The level that was set for this conversation. Use [`ConversationSettings::level`] to read it.
    pub notify: Notify,
    /// Whether the conversation is archived.
    pub archived: bool,
    /// Whether the conversation is listed before unpinned ones.
    pub pinned: bool,
    /// Whether the user has marked the conversation as unread. Their next read receipt clears it.
    #[serde(default)]
    pub marked_unread: bool,
    /// The source of the level while `notify` is [`Notify::All`], which is also its initial value.
    #[serde(default)]
    pub notify_source: NotifySource,
}

/// The messages that trigger a notification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Notify {
    /// Every message.
    #[default]
    All,
    /// Messages that mention the user, and replies in the threads that they follow.
    Mentions,
    /// No messages.
    None,
}

/// See [`ConversationSettings::notify_source`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotifySource {
    /// The user's default, which had this value when the settings were read.
    User(Notify),
    /// The user has set a level for the conversation.
    Conversation,
}

impl Default for NotifySource {
    fn default() -> Self {
        Self::User(Notify::All)
    }
}

/// A partial update of [`ConversationSettings`]. `None` leaves a field unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ConversationSettingsChange {
    /// See [`ConversationSettings::muted_until_ms`].
    pub muted_until_ms: Option<u64>,
    /// See [`ConversationSettings::notify`].
    pub notify: Option<Notify>,
    /// See [`ConversationSettings::archived`].
    pub archived: Option<bool>,
    /// See [`ConversationSettings::pinned`].
    pub pinned: Option<bool>,
    /// See [`ConversationSettings::marked_unread`].
    #[serde(default)]
    pub marked_unread: Option<bool>,
    /// `false` returns to the user's default level, and `true` keeps the current level.
    #[serde(default)]
    pub own_notify: Option<bool>,
}

crate::record!(
    Profile,
    UserSettings,
    ProfileChange,
    ConversationSettings,
    ConversationSettingsChange
);

/// Returns whether a character is drawn as empty space.
fn is_blank(c: char) -> bool {
    const HANGUL_FILLERS: [char; 4] = ['\u{115f}', '\u{1160}', '\u{3164}', '\u{ffa0}'];
    // The empty Braille pattern, the object replacement character, the Egyptian blanks and the null
    // notehead.
    const SYMBOLS: [char; 5] = ['\u{2800}', '\u{fffc}', '\u{13441}', '\u{13442}', '\u{1d159}'];
    c.is_whitespace() || HANGUL_FILLERS.contains(&c) || SYMBOLS.contains(&c)
}

fn is_zero_width(c: char) -> bool {
    let category = CodePointMapData::<GeneralCategory>::new().get(c);
    matches!(category, GeneralCategory::Control | GeneralCategory::Format)
        || CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(c)
}

fn is_mark(c: char) -> bool {
    GeneralCategoryGroup::Mark.contains(CodePointMapData::<GeneralCategory>::new().get(c))
}

/// Returns whether a name has no visible character. Joiners, variation selectors and combining
/// marks are legitimate parts of a name, but show nothing without a base character.
#[must_use]
pub fn is_invisible(name: &str) -> bool {
    name.chars().all(|c| is_blank(c) || is_zero_width(c) || is_mark(c))
}

/// Removes the blank and invisible characters around a name, and reduces each run of them between
/// words to one space. Padding could push the end of a name, or a badge after it, out of view.
#[must_use]
pub fn without_padding(name: &str) -> SmolStr {
    let mut result = String::new();
    for word in name.split_inclusive(is_blank).filter(|word| !is_invisible(word)) {
        push_word(&mut result, word.trim_end_matches(is_blank).trim_start_matches(is_zero_width));
        // Japanese names are written with an ideographic space.
        result.push(word.chars().next_back().filter(|c| c.is_whitespace()).unwrap_or(' '));
    }
    result.trim_end().into()
}

/// Appends a word with only those zero-width characters that can affect its shape.
fn push_word(result: &mut String, word: &str) {
    const BLACK_FLAG: char = '\u{1f3f4}';
    const FLAG_TAGS_MAX: usize = 7;
    let mut base = ' ';
    let mut run = Vec::new();
    let end = word.trim_end_matches(is_zero_width).len();
    for (index, c) in word.char_indices() {
        if !is_zero_width(c) {
            base = c;
            run.clear();
            result.push(c);
            continue;
        }
        let is_kept = match c {
            // Joiners and the Mongolian vowel separator. Indic words can end in a virama and a joiner.
            '\u{200c}' | '\u{200d}' | '\u{180e}' => {
                !run.contains(&c) && (index < end || is_mark(base))
            }
            // The tags that select the flag of a region.
            '\u{e0020}'..='\u{e007f}' => base == BLACK_FLAG && run.len() < FLAG_TAGS_MAX,
            // One variation selector.
            _ => is_mark(c) && run.is_empty(),
        };
        if is_kept {
            run.push(c);
            result.push(c);
        }
    }
}

impl ProfileChange {
    /// Returns the profile and settings with this update applied.
    #[must_use]
    pub fn apply_to(&self, profile: &Profile, settings: &UserSettings) -> (Profile, UserSettings) {
        let text = |new: &Option<SmolStr>, old: &SmolStr| new.as_ref().unwrap_or(old).clone();
        let profile = Profile {
            display_name: without_padding(&text(&self.display_name, &profile.display_name)),
            avatar_media_id: text(&self.avatar_media_id, &profile.avatar_media_id),
            status_text: text(&self.status_text, &profile.status_text),
            changed_ms: profile.changed_ms,
            username: text(&self.username, &profile.username),
            meta: text(&self.meta, &profile.meta),
        };
        let settings = UserSettings {
            read_receipts: self.read_receipts.unwrap_or(settings.read_receipts),
            show_last_seen: self.show_last_seen.unwrap_or(settings.show_last_seen),
            push_preview: self.push_preview.unwrap_or(settings.push_preview),
            show_presence: self.show_presence.unwrap_or(settings.show_presence),
            email_digest: self.email_digest.unwrap_or(settings.email_digest),
            notify: self.notify.unwrap_or(settings.notify),
        };
        (profile, settings)
    }
}

impl ConversationSettings {
    /// Returns whether the conversation has a notification level of its own.
    #[must_use]
    pub fn has_own_notify(&self) -> bool {
        self.notify != Notify::All || self.notify_source == NotifySource::Conversation
    }

    /// Returns the notification level in effect.
    #[must_use]
    pub fn level(&self) -> Notify {
        match self.notify_source {
            NotifySource::User(default) if !self.has_own_notify() => default,
            NotifySource::User(_) | NotifySource::Conversation => self.notify,
        }
    }

    /// Returns these settings for a user whose default level is `default`.
    #[must_use]
    pub fn with_default(self, default: Notify) -> Self {
        if self.has_own_notify() {
            return self;
        }
        Self { notify_source: NotifySource::User(default), ..self }
    }

    /// Returns whether no message of the conversation triggers a notification at this time.
    #[must_use]
    pub fn is_muted(&self, now_ms: u64) -> bool {
        now_ms < self.muted_until_ms || self.level() == Notify::None
    }
}

impl ConversationSettingsChange {
    /// Returns the settings with this update applied.
    #[must_use]
    pub fn apply_to(&self, settings: ConversationSettings) -> ConversationSettings {
        let (notify, notify_source) = match (self.own_notify, self.notify) {
            (Some(false), _) => (Notify::All, NotifySource::default()),
            (None, None) => (settings.notify, settings.notify_source),
            (_, level) => (level.unwrap_or(settings.level()), NotifySource::Conversation),
        };
        ConversationSettings {
            muted_until_ms: self.muted_until_ms.unwrap_or(settings.muted_until_ms),
            notify,
            notify_source,
            archived: self.archived.unwrap_or(settings.archived),
            pinned: self.pinned.unwrap_or(settings.pinned),
            marked_unread: self.marked_unread.unwrap_or(settings.marked_unread),
        }
    }
}
