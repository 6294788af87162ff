//! The rule for the changes that follow a restored point: new content goes back in time, and
//! everything else is carried forward. `hearth backup restore` applies it to the shipped log.
//!
//! An erasure is a job with effects outside the store, so its changes are not carried. Its entry in
//! the ledger is derived from the log instead, and the starting nodes run it again.

use std::collections::BTreeMap;

use bytes::Bytes;
use conversation::rights::archive::is_replaced_part;
use serde::de::DeserializeOwned;
use service::decisions::{Decision, Entry};
use service::{erasure_grace, legal_holds};
use wire::change::{
    Change, Event, MembersChanged, MlsAction, RestrictionKind, Role, Setting, Stored, UserEvent,
};
use wire::service::LateJoin;
use wire::{ConversationKind, InviteKey, UserId};

use crate::erasure::{self, Scheduled};
use crate::erasure_queue::{BUCKET_PREFIX, ErasureId, Job};
use crate::{holds, ledger_mirror};

/// The kind of the note that a user has left a group. It keeps one whose membership is lost from
/// joining automatically again.
pub const DEPARTURES: &str = "departures";

/// Returns the names under which a restore counts a change of a chat or a user's stream. There are
/// none if the change goes back in time. Tables have their own rule.
#[must_use]
pub fn kinds(change: &Change) -> Vec<&'static str> {
    let unless_erasure = |by: &UserId, kind| (!by.is_erased()).then_some(kind);
    let kind = match &change.event {
        // The part that has replaced it is new content.
        Event::Revised(it) if is_replaced_part(&change.conversation, &it.message) => None,
        Event::Revised(it) => it.message.revision.as_ref().and_then(|revision| {
            let kind = if revision.deleted { "message_deletions" } else { "edits" };
            unless_erasure(&revision.by, kind)
        }),
        Event::Reacted(it) => unless_erasure(&it.by, "reaction_removals").filter(|_| !it.active),
        Event::Pinned(_) => Some("pins"),
        Event::MembersChanged(it) => return kinds_of_members(it),
        Event::SettingsChanged(it) => it.settings.iter().any(is_carried).then_some("settings"),
        Event::User(UserEvent::ProfileChanged(_)) => Some("settings"),
        Event::User(UserEvent::Configured(_)) => Some("conversation_settings"),
        Event::InvitesChanged(it) => unless_erasure(&it.by, "invite_revocations")
            .filter(|_| it.invites.iter().any(|invite| invite.revoked)),
        // The direct conversation receives a note of it.
        Event::Blocked(it) => (change.conversation.kind == ConversationKind::User)
            .then_some(if it.active { "blocks" } else { "lifted_blocks" }),
        Event::Expired(_) => Some("expiries"),
        Event::Mls(it) => {
            let revokes = it.action == MlsAction::ProposeRemove { is_deleted: true }
                || matches!(it.action, MlsAction::Revoked { device: None, .. } | MlsAction::Reset);
            revokes.then_some("device_deletions")
        }
        Event::User(UserEvent::Left(_)) => Some(DEPARTURES),
        // New content, and what consumers derive from it.
        Event::Created(_)
        | Event::Message(_)
        | Event::Followed(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::User(
            UserEvent::Joined(_)
            | UserEvent::Active(_)
            | UserEvent::Consented(_)
            | UserEvent::ThreadChanged(_)
            | UserEvent::Mentioned(_),
        )
        // Erasures and purges make these again.
        | Event::Scrubbed(_)
        | Event::Closed(_)
        | Event::Table(_)
        | Event::Unknown(_) => None,
    };
    Vec::from_iter(kind)
}

fn kinds_of_members(changed: &MembersChanged) -> Vec<&'static str> {
    let restriction = changed.restriction.as_ref().map(|it| match it.kind {
        Some(RestrictionKind::Ban) => "bans",
        Some(RestrictionKind::Mute) => "mutes",
        None => "lifted_restrictions",
    });
    // A new owner is no mere new member, because the previous one may have gone since. That
    // includes an erased user's successor, whom a repeated erasure could choose differently.
    let has_roles =
        !changed.roles.is_empty() || changed.added.iter().any(|(_, role)| *role == Role::Owner);
    let removes = !changed.removed.is_empty() && restriction.is_none() && !changed.by.is_erased();
    let spent = spent_link(changed).map(|_| "invite_revocations");
    let kinds =
        [spent, has_roles.then_some("role_changes"), restriction, removes.then_some("removals")];
    kinds.into_iter().flatten().collect()
}

/// Returns the link whose last use a join was. It must not admit anyone after a restore.
#[must_use]
pub fn spent_link(changed: &MembersChanged) -> Option<InviteKey> {
    let invite = changed.invite.as_ref()?;
    invite.max_uses.is_some_and(|max| invite.uses >= max).then_some(invite.key)
}

/// Returns whether a later setting is carried forward. A pin belongs to a move, which is not.
#[must_use]
pub fn is_carried(setting: &Setting) -> bool {
    !matches!(setting, Setting::HomePin { .. } | Setting::ExternalId { .. })
}

/// Returns the keys and the mirrored ledger entries of the erasures that a write shows to have
/// taken effect.
#[must_use]
pub fn erasures(write: &Stored) -> Vec<(String, Bytes)> {
    let entry = |job: Job| {
        (erasure::ledger_key(&write.tenant, &job.request), ledger_mirror::encode(&job.request))
    };
    bucket(write, LateJoin::TABLE).map(entry).collect()
}

/// Returns the requests and cancellations of erasures in a write, or its release of a hold.
#[must_use]
pub fn decisions(write: &Stored, ts_ms: u64) -> Vec<Entry> {
    let scheduled = bucket::<Scheduled>(write, erasure_grace::TABLE);
    let release = released_hold(write).map(|id| (ts_ms, Decision::Release { id: id.to_owned() }));
    let all = scheduled.filter_map(|it| it.decision()).chain(release);
    all.map(|(ts_ms, decision)| Entry { ts_ms, position: None, decision }).collect()
}

/// Returns whether a write places a legal hold or adds to one, which no restore skips.
#[must_use]
pub fn protects(write: &Stored) -> bool {
    write.table.starts_with(legal_holds::TABLE)
        && write.value.is_some()
        && released_hold(write).is_none()
        && !write.key.starts_with(holds::RELEASED_PREFIX)
}

fn released_hold(write: &Stored) -> Option<&str> {
    let id = write.key.strip_prefix(legal_holds::HOLD_PREFIX)?;
    let value = write.value.as_ref().filter(|_| write.table == legal_holds::TABLE)?;
    matches!(holds::live_id(value), Ok(None)).then_some(id)
}

fn bucket<T: DeserializeOwned>(write: &Stored, table: &str) -> impl Iterator<Item = T> + use<T> {
    let is_bucket = write.table == table && write.key.starts_with(BUCKET_PREFIX);
    let value = write.value.as_ref().filter(|_| is_bucket);
    let all = value.and_then(|it| serde_json::from_slice::<BTreeMap<ErasureId, T>>(it).ok());
    all.unwrap_or_default().into_values()
}

/// Returns the reserved id that stands in for a user whom the restored data does not know.
#[must_use]
pub fn stand_in() -> UserId {
    UserId::new(format!("{}owner", UserId::ERASED)).expect("a short ASCII id is valid")
}
