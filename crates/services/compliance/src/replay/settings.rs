//! Converts settings from their form in the ledger, which has no text.

use service::decisions::{GroupSetting, UserSetting};
use wire::change::Setting;
use wire::command::{Administration, UserCommand};
use wire::person::ProfileChange;

pub(super) fn group_command(setting: GroupSetting) -> Administration {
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

pub(super) fn user_command(setting: UserSetting) -> UserCommand {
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
