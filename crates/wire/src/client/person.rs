//! Users as clients see them: profiles, settings, blocks. Requests refuse unknown fields.

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use smol_str::SmolStr;

use crate::command::{PersonView, Private};
use crate::ids::UserId;
use crate::person::{
    ConversationSettings, ConversationSettingsChange, Notify, Profile, ProfileChange, PushPreview,
    UserSettings,
};

/// `GET /v1/users/{id}`: what everyone of the tenant sees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserPayload {
    /// Who.
    pub user_id: String,
    /// What they want to be called; null: they have not said.
    pub display_name: Option<String>,
    /// Their picture.
    pub avatar_media_id: Option<String>,
    /// A line of their own.
    pub status_text: Option<String>,
    /// It is a bot or an incoming webhook.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bot: bool,
}

/// `GET /v1/users/me`, and `user.updated`: as above, with what only the user sees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MePayload {
    /// Who.
    pub user_id: String,
    /// What they want to be called; null: they have not said.
    pub display_name: Option<String>,
    /// Their picture.
    pub avatar_media_id: Option<String>,
    /// A line of their own.
    pub status_text: Option<String>,
    /// It is a bot or an incoming webhook.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bot: bool,
    /// What they allow.
    pub settings: UserSettingsPayload,
}

/// See [`MePayload::settings`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserSettingsPayload {
    /// Others see what they have read, and they see what others have read.
    pub read_receipts: bool,
    /// Others see when they were last there.
    pub show_last_seen: bool,
    /// What a notification shows of a message.
    pub push_preview: PushPreview,
}

/// `PATCH /v1/users/me`: any part. A text that is null or empty is taken back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PatchMe {
    /// At most 128 bytes.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub display_name: Option<Option<String>>,
    /// At most 64 of `A-Za-z0-9_-`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub avatar_media_id: Option<Option<String>>,
    /// At most 512 bytes.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub status_text: Option<Option<String>>,
    /// Any part.
    #[serde(default, deserialize_with = "object", skip_serializing_if = "Option::is_none")]
    pub settings: Option<PatchUserSettings>,
}

/// See [`PatchMe::settings`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PatchUserSettings {
    /// See [`UserSettingsPayload`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_receipts: Option<bool>,
    /// See [`UserSettingsPayload`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub show_last_seen: Option<bool>,
    /// See [`UserSettingsPayload`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub push_preview: Option<PushPreview>,
}

/// `GET /v1/users`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsersResponse {
    /// Those that were found.
    pub users: Vec<UserPayload>,
}

/// `GET /v1/blocks`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlocksResponse {
    /// Whom the user blocks, in the order of ids.
    pub user_ids: Vec<String>,
}

/// `user.blocked`, to the user's own sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedPayload {
    /// Who.
    pub user_id: String,
    /// False: no longer.
    pub blocked: bool,
}

/// What a user wants of a conversation: in their inbox, and `conversation.settings`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConversationSettingsPayload {
    /// No notifications before, milliseconds since 1970; null: not muted.
    pub muted_until_ms: Option<u64>,
    /// Of which messages they are notified.
    pub notify: Notify,
    /// Put away.
    pub archived: bool,
    /// Before all that are not.
    pub pinned: bool,
}

/// `PATCH /v1/conversations/{id}/settings`: any part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PatchConversationSettings {
    /// Null or 0: not muted.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub muted_until_ms: Option<Option<u64>>,
    /// See [`ConversationSettingsPayload`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notify: Option<Notify>,
    /// See [`ConversationSettingsPayload`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived: Option<bool>,
    /// See [`ConversationSettingsPayload`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned: Option<bool>,
}

/// A field that is there, also as null.
fn given<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(from).map(Some)
}

/// An object or null: a list would be taken for the fields in their order.
fn object<'de, D: Deserializer<'de>, T: DeserializeOwned>(from: D) -> Result<Option<T>, D::Error> {
    let fields = Option::<serde_json::Map<_, _>>::deserialize(from)?;
    let value = fields.map(serde_json::Value::Object);
    value.map(T::deserialize).transpose().map_err(D::Error::custom)
}

fn said(text: &SmolStr) -> Option<String> {
    (!text.is_empty()).then(|| text.to_string())
}

impl UserPayload {
    /// Of this user.
    #[must_use]
    pub fn new(user: &UserId, profile: &Profile) -> Self {
        Self {
            user_id: user.to_string(),
            display_name: said(&profile.display_name),
            avatar_media_id: said(&profile.avatar_media_id),
            status_text: said(&profile.status_text),
            bot: user.is_bot(),
        }
    }
}

impl MePayload {
    /// Of this user.
    #[must_use]
    pub fn new(user: &UserId, profile: &Profile, settings: &UserSettings) -> Self {
        let UserPayload { user_id, display_name, avatar_media_id, status_text, bot } =
            UserPayload::new(user, profile);
        let UserSettings { read_receipts, show_last_seen, push_preview } = *settings;
        let settings = UserSettingsPayload { read_receipts, show_last_seen, push_preview };
        Self { user_id, display_name, avatar_media_id, status_text, bot, settings }
    }

    /// As the user's own stream answers; none when it holds something back.
    #[must_use]
    pub fn of(user: &UserId, person: &PersonView) -> Option<Self> {
        let Private { settings, .. } = person.private.as_ref()?;
        Some(Self::new(user, &person.profile, settings))
    }
}

impl From<PatchMe> for ProfileChange {
    fn from(patch: PatchMe) -> Self {
        let PatchMe { display_name, avatar_media_id, status_text, settings } = patch;
        let text = |text: Option<Option<String>>| text.map(|text| text.unwrap_or_default().into());
        let settings = settings.unwrap_or_default();
        let PatchUserSettings { read_receipts, show_last_seen, push_preview } = settings;
        Self {
            display_name: text(display_name),
            avatar_media_id: text(avatar_media_id),
            status_text: text(status_text),
            read_receipts,
            show_last_seen,
            push_preview,
        }
    }
}

impl From<ConversationSettings> for ConversationSettingsPayload {
    fn from(settings: ConversationSettings) -> Self {
        let ConversationSettings { muted_until_ms, notify, archived, pinned } = settings;
        let muted_until_ms = Some(muted_until_ms).filter(|until_ms| *until_ms > 0);
        Self { muted_until_ms, notify, archived, pinned }
    }
}

impl From<PatchConversationSettings> for ConversationSettingsChange {
    fn from(patch: PatchConversationSettings) -> Self {
        let PatchConversationSettings { muted_until_ms, notify, archived, pinned } = patch;
        let muted_until_ms = muted_until_ms.map(Option::unwrap_or_default);
        Self { muted_until_ms, notify, archived, pinned }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_takes_back_what_a_missing_field_leaves() {
        let change =
            |json: &str| ProfileChange::from(serde_json::from_str::<PatchMe>(json).unwrap());
        assert_eq!(change("{}"), ProfileChange::default());
        let taken_back = change(r#"{"display_name":null,"settings":{"read_receipts":false}}"#);
        assert_eq!(taken_back.display_name.as_deref(), Some(""));
        assert_eq!((taken_back.status_text, taken_back.read_receipts), (None, Some(false)));
        let patch: PatchConversationSettings =
            serde_json::from_str(r#"{"muted_until_ms":null}"#).unwrap();
        assert_eq!(ConversationSettingsChange::from(patch).muted_until_ms, Some(0));
    }

    #[test]
    fn settings_are_an_object_and_no_list() {
        let patch = |settings: &str| {
            serde_json::from_str::<PatchMe>(&format!(r#"{{"settings":{settings}}}"#))
        };
        assert_eq!(patch("null").unwrap(), PatchMe::default());
        let settings = patch(r#"{"push_preview":"none"}"#).unwrap().settings.unwrap();
        assert_eq!(settings.push_preview, Some(PushPreview::None));
        for wrong in ["[null,null]", "[]", "1", r#"{"colour":"red"}"#] {
            assert!(patch(wrong).is_err(), "{wrong}");
        }
    }
}
