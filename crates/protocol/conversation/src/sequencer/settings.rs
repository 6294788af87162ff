//! Group settings: the name, the topic, who may post and who may invite.
//!
//! Admins and owners can change them. Each setting has a single value, and the latest change wins.

use std::collections::BTreeMap;

use smol_str::SmolStr;
use wire::change::{
    Change, Event, HistoryVisibility, Home, JoinPolicy, PostPolicy, Setting, SettingsChanged,
};
use wire::client::Meta;
use wire::command::{Actor, Refusal};
use wire::ids::is_unprintable;
use wire::limits::{EXTERNAL_ID_BYTES, GROUP_NAME_BYTES, MEDIA_ID_CHARS, META_BYTES, TOPIC_BYTES};
use wire::{ConversationKind, Epoch, ErrorCode};

use super::{Conversation, Decision, Outcome};
use crate::moving::DecisionContext;
use crate::projection::SettingRow;
use crate::rights::archive;

/// The settings that have ever been changed, by kind, each with the epoch in which it was set.
#[derive(Clone, Debug)]
pub(super) struct Settings(BTreeMap<u16, (Setting, Epoch)>);

impl Settings {
    pub(super) fn load(kind: ConversationKind, rows: Vec<SettingRow>) -> Self {
        let initial = (kind == ConversationKind::Channel)
            .then_some((Setting::PostPolicy(PostPolicy::Admins), Epoch(0)));
        let mut settings = BTreeMap::new();
        let changed = rows.into_iter().map(|row| (row.setting, row.epoch));
        settings.extend(initial.into_iter().chain(changed).map(|set| (set.0.kind(), set)));
        Self(settings)
    }

    fn apply(&mut self, change: &Change, changed: &SettingsChanged) {
        let epoch = changed.recovered_from.unwrap_or(change.epoch);
        for setting in &changed.settings {
            self.0.insert(setting.kind(), (setting.clone(), epoch));
        }
    }

    pub(super) fn list(&self) -> Vec<Setting> {
        self.0.values().map(|(setting, _)| setting.clone()).collect()
    }

    pub(super) fn name(&self) -> Option<&SmolStr> {
        self.0.values().find_map(|(setting, _)| match setting {
            Setting::Name(name) => Some(name),
            _ => None,
        })
    }

    pub(super) fn post_policy(&self) -> PostPolicy {
        let configured = self.0.values().find_map(|(setting, _)| match setting {
            Setting::PostPolicy(policy) => Some(*policy),
            _ => None,
        });
        configured.unwrap_or_default()
    }

    pub(super) fn join_policy(&self) -> JoinPolicy {
        let configured = self.0.values().find_map(|(setting, _)| match setting {
            Setting::JoinPolicy(policy) => Some(*policy),
            _ => None,
        });
        configured.unwrap_or_default()
    }

    /// Returns whether an operator has pinned or unpinned the conversation in this home.
    pub(super) fn pin_of(&self, current: Home) -> Option<bool> {
        self.0.values().find_map(|(setting, _)| match setting {
            Setting::HomePin { home, is_pinned } if *home == current => Some(*is_pinned),
            _ => None,
        })
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        let has_meta = self.0.values().any(|(setting, _)| matches!(setting, Setting::Meta(_)));
        self.0.len() * (GROUP_NAME_BYTES + size_of::<(Setting, Epoch)>())
            + usize::from(has_meta) * META_BYTES
    }

    /// Returns whether the setting already has this value.
    pub(super) fn has_value(&self, setting: &Setting) -> bool {
        match self.0.get(&setting.kind()) {
            Some((current, _)) => current == setting,
            None => setting.is_default(),
        }
    }
}

/// Validates the name of a group.
///
/// # Errors
/// Returns `bad_request` or `too_large`.
pub(super) fn check_name(name: &str) -> Result<(), Refusal> {
    if name.is_empty() {
        return Err(Refusal::new(ErrorCode::BadRequest, "name: empty"));
    }
    check_text("name", name, GROUP_NAME_BYTES)?;
    check_visible("name", name)
}

pub(super) fn check_visible(field: &str, name: &str) -> Result<(), Refusal> {
    if wire::person::is_invisible(name) {
        let message = format!("{field}: has no visible character");
        return Err(Refusal::new(ErrorCode::BadRequest, message));
    }
    Ok(())
}

pub(super) fn check_text(field: &str, text: &str, max_bytes: usize) -> Result<(), Refusal> {
    if text.chars().any(is_unprintable) {
        let message = format!("{field}: has a control character or a text direction override");
        return Err(Refusal::new(ErrorCode::BadRequest, message));
    }
    check_length(field, text, max_bytes)
}

fn check_length(field: &str, text: &str, max_bytes: usize) -> Result<(), Refusal> {
    if text.len() > max_bytes {
        return Err(Refusal::new(
            ErrorCode::TooLarge,
            format!("{field}: more than {max_bytes} bytes"),
        ));
    }
    Ok(())
}

/// Validates a media id. An empty string is allowed and clears the value.
pub(super) fn check_media_id(id: &str) -> Result<(), Refusal> {
    let is_allowed = |c: u8| c.is_ascii_alphanumeric() || b"-_".contains(&c);
    if id.len() > MEDIA_ID_CHARS || !id.bytes().all(is_allowed) {
        let message = "avatar_media_id: not a valid media id";
        return Err(Refusal::new(ErrorCode::BadRequest, message));
    }
    Ok(())
}

/// Validates an external id.
///
/// # Errors
/// Returns `bad_request` or `too_large`.
pub fn check_external_id(text: &str) -> Result<(), Refusal> {
    if text.is_empty() {
        return Err(Refusal::new(ErrorCode::BadRequest, "external_id: empty"));
    }
    check_length("external_id", text, EXTERNAL_ID_BYTES)
}

/// Validates the `meta` of a group or profile.
pub(super) fn check_meta(text: &str) -> Result<(), Refusal> {
    check_length("meta", text, META_BYTES)?;
    if !text.starts_with('{') || Meta::new(text.to_owned()).is_none() {
        return Err(Refusal::new(ErrorCode::BadRequest, "meta: must be a JSON object"));
    }
    Ok(())
}

fn check(setting: &Setting) -> Result<(), Refusal> {
    match setting {
        Setting::Name(name) => check_name(name),
        Setting::Topic(topic) => check_text("topic", topic, TOPIC_BYTES),
        Setting::AvatarMediaId(id) => check_media_id(id),
        Setting::ExternalId { text, .. } => check_external_id(text),
        Setting::Meta(text) => check_meta(text),
        Setting::PostPolicy(_)
        | Setting::JoinPolicy(_)
        | Setting::AutoJoin(_)
        | Setting::Frozen(_)
        | Setting::HistoryVisibility(_) => Ok(()),
        Setting::HomePin { .. } => {
            Err(Refusal::new(ErrorCode::Forbidden, "only an operator can pin a home"))
        }
        Setting::Unknown(_) => {
            let message = "this node does not support this setting or value";
            Err(Refusal::new(ErrorCode::UnknownType, message))
        }
    }
}

impl Conversation {
    /// Returns the conversation's current name.
    pub(super) fn name(&self) -> Option<SmolStr> {
        let created = || self.facts.as_ref().and_then(|facts| facts.name.as_ref());
        self.settings.name().or_else(created).cloned()
    }

    pub(super) fn apply_settings(&mut self, change: &Change, changed: &SettingsChanged) {
        self.settings.apply(change, changed);
        if changed.settings.iter().any(|setting| matches!(setting, Setting::Name(_))) {
            self.named_ms = change.ts_ms;
        }
    }

    /// Returns the group's history visibility.
    #[must_use]
    pub fn history_visibility(&self) -> HistoryVisibility {
        let settings = self.settings.0.values().map(|(setting, _)| setting);
        HistoryVisibility::find(settings).unwrap_or_default()
    }

    /// Returns the seq of the first message that a member can see.
    #[must_use]
    pub fn first_visible_seq(&self, user: &wire::UserId) -> u64 {
        let joined_seq = self.members.get(user).map_or(1, |member| member.joined_seq);
        self.history_visibility().first_seq(joined_seq).max(self.first_seq)
    }

    pub(super) fn decide_settings(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        mut requested: Vec<Setting>,
    ) -> Result<Decision, Refusal> {
        if requested.is_empty() {
            return Err(Refusal::new(ErrorCode::BadRequest, "the request contains no changes"));
        }
        if requested.iter().any(|setting| setting.external_id().is_some()) {
            return Err(Refusal::new(ErrorCode::BadRequest, "external_id: cannot be changed"));
        }
        requested.iter().try_for_each(check)?;
        self.check_joining(&mut requested)?;
        for setting in &mut requested {
            if let Setting::Name(name) = setting {
                archive::check_name(&self.id, name)?;
                *name = wire::person::without_padding(name);
            }
        }
        let settings = if context.has_forks {
            by_kind(requested).collect()
        } else {
            self.effective_changes(requested, |_| true)
        };
        if settings.is_empty() {
            return Ok(Decision::AlreadyApplied(Outcome::View { created: false }));
        }
        let changed = SettingsChanged { by: actor.user.clone(), settings, recovered_from: None };
        Ok(self.commit(context, Event::SettingsChanged(changed)))
    }

    /// Returns the event that follows the creation of a group, unless all settings are defaults.
    pub(super) fn initial_settings(
        &self,
        actor: &Actor,
        mut requested: Vec<Setting>,
    ) -> Result<Option<Event>, Refusal> {
        requested.iter().try_for_each(check)?;
        self.check_joining(&mut requested)?;
        let settings = self.effective_changes(requested, |_| true);
        let changed = SettingsChanged { by: actor.user.clone(), settings, recovered_from: None };
        Ok((!changed.settings.is_empty()).then_some(Event::SettingsChanged(changed)))
    }

    /// Recovers a stranded settings change, omitting the settings that were changed again after the
    /// region was lost (R7). The requester's current role does not matter.
    pub(super) fn recover_settings(
        &self,
        stranded: &Change,
        changed: &SettingsChanged,
    ) -> Option<SettingsChanged> {
        let epoch = changed.recovered_from.unwrap_or(stranded.epoch);
        let settings = self.effective_changes(changed.settings.clone(), |set_in| set_in <= epoch);
        let (by, recovered_from) = (changed.by.clone(), Some(epoch));
        (self.facts.is_some() && !settings.is_empty()).then_some(SettingsChanged {
            by,
            settings,
            recovered_from,
        })
    }

    /// Returns the requested settings that differ from the current values, one per kind. A setting
    /// is omitted if `may_override` is false for the epoch in which its current value was set.
    fn effective_changes(
        &self,
        requested: Vec<Setting>,
        may_override: impl Fn(Epoch) -> bool,
    ) -> Vec<Setting> {
        let is_change = |setting: &Setting| {
            let current = self.settings.0.get(&setting.kind());
            let is_name =
                matches!(setting, Setting::Name(name) if self.name().as_ref() == Some(name));
            !is_name
                && !self.settings.has_value(setting)
                && current.is_none_or(|(_, epoch)| may_override(*epoch))
        };
        by_kind(requested).filter(is_change).collect()
    }
}

/// Returns the last of the settings of each kind, ordered by kind.
fn by_kind(settings: Vec<Setting>) -> impl Iterator<Item = Setting> {
    let by_kind: BTreeMap<u16, Setting> =
        settings.into_iter().map(|setting| (setting.kind(), setting)).collect();
    by_kind.into_values()
}
