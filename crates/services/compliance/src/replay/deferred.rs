//! Keeps the bans, mutes, blocks and settings of users whom the backup does not know. The ledger has
//! no user ids, so they can be repeated only once the user's stream has its first change.

use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use service::decisions::{Action, Decision, Entry, UserSetting};
use tasks::clock::unix_ms;
use wire::command::{Answer, Query, Refusal};
use wire::{ConversationId, TenantId};

use super::{Replay, owners};
use crate::jobs::{Job, Outcome};
use crate::restores::{self, DEFERRED_TABLE, DUE_PREFIX};
use crate::{Shared, erasure};

pub(crate) const JOB: Job =
    Job { table: DEFERRED_TABLE, run: |shared, tenant| Box::pin(run(shared, tenant)) };

/// The delay after which a new user's rows are read again.
const PROJECTION_WAIT: Duration = Duration::from_secs(1);

async fn run(shared: Arc<Shared>, tenant: TenantId) -> Outcome {
    let replay = Replay { shared: &shared, tenant: &tenant };
    let (table, mut delay) = (shared.context.table(&tenant, DEFERRED_TABLE), None);
    for (due, stream) in table.list::<ConversationId>(DUE_PREFIX).await? {
        restores::replayed(&shared, &tenant).await?;
        if replay.has_arrived(stream).await?
            && erasure::user_of(&shared, &tenant, stream).await?.is_none()
        {
            delay = Some(PROJECTION_WAIT);
            continue;
        }
        for (key, entry) in table.list::<Entry>(&format!("{stream}/")).await? {
            if let Some((id, owner)) = owners::appointment(&entry) {
                replay.hand_over(id, owner).await?;
            } else if !has_ended(&entry) {
                replay.apply_lane(vec![entry]).await;
            }
            table.delete(&key).await?;
        }
        table.delete(&due).await?;
    }
    Ok(delay)
}

#[boxed_async]
impl Replay<'_> {
    /// Returns whether an entry needs an unknown user. It then replaces the one about the same topic.
    pub(super) async fn defer(&self, entry: &Entry) -> Result<bool, Refusal> {
        let Decision::Conversation { id, by, action } = &entry.decision else { return Ok(false) };
        let (people, topic, is_in_force) = match action {
            Action::Restrict { user, kind, .. } => (vec![user], id.to_string(), kind.is_some()),
            Action::Block { user, active } => {
                (vec![by, user], format!("{}-{}", by.subject, user.subject), *active)
            }
            Action::SetForUser(setting) => {
                let topic = topic_of(*setting);
                (vec![by], topic.unwrap_or_default().to_owned(), topic.is_some())
            }
            Action::Delete { .. }
            | Action::Edit { .. }
            | Action::SetForGroup(_)
            | Action::Remove { .. }
            | Action::SetRole { .. }
            | Action::RevokeInvite { .. } => return Ok(false),
        };
        for person in people {
            if self.resolve(person).await?.is_some() {
                continue;
            }
            let table = self.shared.context.table(self.tenant, DEFERRED_TABLE);
            let key = format!("{}/{topic}", person.stream);
            if !is_in_force || self.is_erased(person).await? {
                return table.delete(&key).await.map(|()| true);
            }
            table.put(&key, entry).await?;
            if self.has_arrived(person.stream).await? {
                restores::mark_due(self.shared, self.tenant, person.stream).await?;
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// Returns whether a stream's user has appeared since a restore, and was not erased.
    async fn has_arrived(&self, stream: ConversationId) -> Result<bool, Refusal> {
        let query = Query::Changes { after_ver: 0, limit: 1 };
        let answer = self.shared.context.query(stream, None, query).await?;
        let Answer::Changes { changes, .. } = answer else { return Ok(false) };
        Ok(changes.first().is_some_and(|first| restores::arrival(&first.change).is_some()))
    }
}

/// The user may have joined since a ban ended, which must not remove them.
fn has_ended(entry: &Entry) -> bool {
    let Decision::Conversation { action, .. } = &entry.decision else { return false };
    matches!(action, Action::Restrict { until_ms: Some(until_ms), .. } if *until_ms <= unix_ms())
}

/// Returns `None` for a removal, because a new profile has nothing to remove.
fn topic_of(setting: UserSetting) -> Option<&'static str> {
    match setting {
        UserSetting::NoName
        | UserSetting::NoUsername
        | UserSetting::NoAvatar
        | UserSetting::NoStatus
        | UserSetting::NoMeta => None,
        UserSetting::ReadReceipts(_) => Some("read_receipts"),
        UserSetting::ShowLastSeen(_) => Some("show_last_seen"),
        UserSetting::PushPreview(_) => Some("push_preview"),
        UserSetting::ShowPresence(_) => Some("show_presence"),
        UserSetting::EmailDigest(_) => Some("email_digest"),
    }
}
