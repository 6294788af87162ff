//! Converts settings to and from their form in the ledger, which has no text.

use service::decisions::{GroupSetting, UserSetting};
use wire::change::Setting;
use wire::command::{Administration, UserCommand};
use wire::person::ProfileChange;

pub(super) fn of_group(setting: &Setting) -> Option<GroupSetting> {
    match setting {
        Setting::Topic(text) => text.is_empty().then_some(GroupSetting::NoTopic),
        Setting::AvatarMediaId(id) => id.is_empty().then_some(GroupSetting::NoAvatar),
        Setting::PostPolicy(it) => Some(GroupSetting::PostPolicy(*it)),
        Setting::JoinPolicy(it) => Some(GroupSetting::JoinPolicy(*it)),
        Setting::AutoJoin(it) => Some(GroupSetting::AutoJoin(*it)),
        Setting::HistoryVisibility(it) => Some(GroupSetting::HistoryVisibility(*it)),
        Setting::Meta(text) => is_empty_meta(text).then_some(GroupSetting::NoMeta),
        Setting::Frozen(it) => Some(GroupSetting::Frozen(*it)),
        Setting::Name(_)
        | Setting::ExternalId { .. }
        | Setting::HomePin { .. }
        | Setting::Unknown(_) => None,
    }
}

fn is_empty_meta(text: &str) -> bool {
    text.trim_matches(['{', '}']).trim().is_empty()
}

pub(super) fn of_user(change: &ProfileChange) -> Vec<UserSetting> {
    let all = [
        (change.display_name.as_deref() == Some("")).then_some(UserSetting::NoName),
        (change.username.as_deref() == Some("")).then_some(UserSetting::NoUsername),
        (change.avatar_media_id.as_deref() == Some("")).then_some(UserSetting::NoAvatar),
        (change.status_text.as_deref() == Some("")).then_some(UserSetting::NoStatus),
        change.meta.as_deref().is_some_and(is_empty_meta).then_some(UserSetting::NoMeta),
        change.read_receipts.map(UserSetting::ReadReceipts),
        change.show_last_seen.map(UserSetting::ShowLastSeen),
        change.push_preview.map(UserSetting::PushPreview),
        change.show_presence.map(UserSetting::ShowPresence),
        change.email_digest.map(UserSetting::EmailDigest),
    ];
    all.into_iter().flatten().collect()
}

pub(crate) fn group_command(setting: GroupSetting) -> Administration {
    Administration::ChangeSettings(vec![match setting {
        GroupSetting::NoTopic => Setting::Topic("".into()),
        GroupSetting::NoAvatar => Setting::AvatarMediaId("".into()),
        GroupSetting::PostPolicy(it) => Setting::PostPolicy(it),
        GroupSetting::JoinPolicy(it) => Setting::JoinPolicy(it),
        GroupSetting::AutoJoin(it) => Setting::AutoJoin(it),
        GroupSetting::HistoryVisibility(it) => Setting::HistoryVisibility(it),
        GroupSetting::NoMeta => Setting::Meta("{}".into()),
        GroupSetting::Frozen(it) => Setting::Frozen(it),
    }])
}

pub(crate) fn user_command(setting: UserSetting) -> UserCommand {
    let mut change = ProfileChange::default();
    match setting {
        UserSetting::NoName => change.display_name = Some("".into()),
        UserSetting::NoUsername => change.username = Some("".into()),
        UserSetting::NoAvatar => change.avatar_media_id = Some("".into()),
        UserSetting::NoStatus => change.status_text = Some("".into()),
        UserSetting::NoMeta => change.meta = Some("".into()),
        UserSetting::ReadReceipts(it) => change.read_receipts = Some(it),
        UserSetting::ShowLastSeen(it) => change.show_last_seen = Some(it),
        UserSetting::PushPreview(it) => change.push_preview = Some(it),
        UserSetting::ShowPresence(it) => change.show_presence = Some(it),
        UserSetting::EmailDigest(it) => change.email_digest = Some(it),
    }
    UserCommand::ChangeProfile(change)
}
