//! Derives decisions from the shard log, so that recording them never delays a commit.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use conversation::rights::archive::is_replaced_part;
use futures_util::TryFutureExt as _;
use futures_util::future::{try_join, try_join_all};
use parking_lot::Mutex;
use service::decisions::{Action, Decision, Entry, OUTBOX_TABLE, Person};
use service::{Consumer, ConsumerContext, ConsumerError, Done};
use topology::World;
use wire::change::{Change, Event, Restriction, Role, StreamPosition, UserEvent};
use wire::client::mls::Base64;
use wire::command::{Refusal, UserIdentity};
use wire::mls::{IDENTITY_ENTRY, device_hash};
use wire::mqtt::DELETED_DEVICE_KEY;
use wire::{ConversationKind, Era, TenantId, UserId};

use super::{Area, RestoreMarker, settings};
use crate::barrier::Blocked;
use crate::{Shared, jobs, restores};

/// The consumer stops reading the log while this many entries are waiting to be written.
const PENDING_MAX: usize = 1_024;

pub(crate) struct Recorder(Arc<Queue>);

/// Group commit: entries that arrive during a write are combined into the next one.
struct Queue {
    shared: Arc<Shared>,
    pending: Mutex<BTreeMap<TenantId, Vec<Entry>>>,
    writing: tokio::sync::Mutex<()>,
}

impl Recorder {
    pub(crate) const NAME: &str = "compliance-decisions";

    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let writing = tokio::sync::Mutex::default();
        Self(Arc::new(Queue { shared, pending: Mutex::default(), writing }))
    }
}

#[boxed_async]
impl Consumer for Recorder {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let (queue, context, mut has_entries) = (&self.0, &self.0.shared.context, false);
        let mut arrivals = Vec::new();
        for change in &frame.changes {
            if let Some(known) =
                restores::arrival(change).or_else(|| restores::unknown_erasure(change))
            {
                arrivals.push(restores::on_arrival(
                    queue.shared.clone(),
                    change.conversation,
                    known,
                ));
            }
            let (tenant, entries) = if let Some((tenant, entry)) = from_outbox(change) {
                (tenant, vec![entry])
            } else if let Some(decision) = without_author(change) {
                (context.tenant_of(change).await?, vec![entry_of(change, decision)])
            } else if let Some(by) = decided_by(change) {
                let tenant = context.tenant_of_chat(change.conversation).await?;
                let entries = derive(&context.world, &tenant, by, change).unwrap_or_default();
                (tenant, entries)
            } else {
                continue;
            };
            queue.pending.lock().entry(tenant).or_default().extend(entries);
            has_entries = true;
        }
        if !has_entries && arrivals.is_empty() {
            return Ok(Done::Now);
        }
        let waiting: usize = queue.pending.lock().values().map(Vec::len).sum();
        let flush = try_join(queue.clone().flush(), try_join_all(arrivals).err_into());
        let flush = Box::pin(flush.map_ok(drop));
        if waiting < PENDING_MAX { Ok(Done::When(flush)) } else { flush.await.map(|()| Done::Now) }
    }
}

impl Queue {
    async fn flush(self: Arc<Self>) -> Result<(), ConsumerError> {
        let _writing = self.writing.lock().await;
        let batches = std::mem::take(&mut *self.pending.lock());
        for (tenant, entries) in batches {
            let write = || write_new(&self.shared, &tenant, entries.clone());
            jobs::retry(&self.shared, "decisions", &tenant, write).await;
        }
        Ok(())
    }
}

/// Omits the changes that a replay makes, because a later restore would apply them to a backup that
/// has the originals. The tenant is not served during a replay, which waits for this consumer.
#[boxed_async]
async fn write_new(shared: &Shared, tenant: &TenantId, entries: Vec<Entry>) -> Result<(), Refusal> {
    let era = replaying_era(shared, tenant).await?;
    let is_new = |entry: &Entry| entry.position.is_none_or(|at| Some(Era::of(at.epoch)) != era);
    let entries: Vec<Entry> = entries.into_iter().filter(is_new).collect();
    if entries.is_empty() { Ok(()) } else { super::write(shared, tenant, &entries).await }
}

/// Returns the era of the restore or loss that is being replayed, if any.
#[boxed_async]
async fn replaying_era(shared: &Shared, tenant: &TenantId) -> Result<Option<Era>, Refusal> {
    if !restores::is_unchecked(shared, tenant) {
        return Ok(None);
    }
    let markers = super::read::<RestoreMarker>(shared, tenant, Area::Restores, 0).await?;
    let lost_ms = shared.config.losses.get(tenant).copied();
    let Some(due_ms) = markers.last().map(|it| it.restored_ms).max(lost_ms) else {
        return Ok(None);
    };
    let progress = restores::Progress::load(shared, tenant).await?;
    if progress.lease.is_none() || progress.restored_ms >= due_ms {
        return Ok(None);
    }
    let last = store::restore::last(&*shared.context.store, shared.zone_of(tenant)?.id);
    Ok(Some(last.await.map_err(Blocked::from)?.era))
}

fn from_outbox(change: &Change) -> Option<(TenantId, Entry)> {
    let stored = change.event.stored().filter(|stored| stored.table == OUTBOX_TABLE)?;
    Some((stored.tenant.clone(), serde_json::from_slice(stored.value.as_ref()?).ok()?))
}

fn entry_of(change: &Change, decision: Decision) -> Entry {
    let position = Some(StreamPosition { epoch: change.epoch, ver: change.ver });
    Entry { ts_ms: change.ts_ms, position, decision }
}

/// Returns the decision in a change that names no user.
fn without_author(change: &Change) -> Option<Decision> {
    let id = change.conversation;
    if let Event::Expired(expired) = &change.event {
        return Some(Decision::Expiry { id, first_seq: expired.first_seq });
    }
    if let Some(stored) = change.event.stored().filter(|it| it.key == IDENTITY_ENTRY) {
        let (UserIdentity { key, replacements, .. },) =
            wire::codec::read(stored.value.as_ref()?).ok()?;
        let decision = Decision::IdentityReplacement { stream: id, key: Base64(key), replacements };
        return Some(decision);
    }
    let stored = change.event.stored().filter(|it| it.key == DELETED_DEVICE_KEY)?;
    let device = device_hash(id, stored.value.as_deref()?);
    Some(Decision::DeviceDeletion { stream: id, device })
}

/// Returns the author of a change that a restore must not undo.
fn decided_by(change: &Change) -> Option<&UserId> {
    let by = match &change.event {
        // A restore loses the part that has replaced it.
        Event::Revised(it) if is_replaced_part(&change.conversation, &it.message) => None,
        Event::Revised(it) => it.message.revision.as_ref().map(|it| &it.by),
        Event::SettingsChanged(it) => {
            it.settings.iter().find_map(settings::of_group).map(|_| &it.by)
        }
        Event::User(UserEvent::ProfileChanged(it)) => {
            (!settings::of_user(&it.requested).is_empty()).then_some(&it.by)
        }
        // A repeated erasure could choose another successor, because it lacks the later members.
        Event::MembersChanged(it) if it.by.is_erased() => {
            return (!it.roles.is_empty()).then_some(&it.by);
        }
        Event::MembersChanged(it) => {
            let adds_owner = it.added.iter().any(|(_, role)| *role == Role::Owner);
            let only_adds =
                it.removed.is_empty() && it.roles.is_empty() && it.restriction.is_none();
            (adds_owner || !only_adds).then_some(&it.by)
        }
        Event::InvitesChanged(it) => it.invites.iter().any(|it| it.revoked).then_some(&it.by),
        Event::Blocked(it) => {
            (change.conversation.kind == ConversationKind::User).then_some(&it.by)
        }
        Event::Created(_)
        | Event::Followed(_)
        | Event::Message(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::Reacted(_)
        | Event::Pinned(_)
        | Event::Scrubbed(_)
        | Event::Closed(_)
        | Event::Expired(_)
        | Event::Mls(_)
        | Event::User(_)
        | Event::Table(_)
        | Event::Unknown(_) => None,
    };
    // An erasure is repeated as a whole, and the stand-in only repeats decisions.
    by.filter(|by| !is_reserved(by))
}

fn is_reserved(user: &UserId) -> bool {
    user.as_str().starts_with(UserId::ERASED)
}

/// Returns the decisions in a change, or `None` if its tenant was removed.
fn derive(world: &World, tenant: &TenantId, by: &UserId, change: &Change) -> Option<Vec<Entry>> {
    let person = |user: &UserId| Person::new(world, tenant, user).ok();
    let mut actions = Vec::new();
    if let Event::Revised(revised) = &change.event {
        let sent = StreamPosition { epoch: revised.sent_epoch, ver: revised.sent_ver };
        let (seq, is_deleted) = (revised.message.seq, revised.message.is_deleted());
        actions.push(if is_deleted {
            Action::Delete { seq, sent }
        } else {
            Action::Edit { seq, sent }
        });
    } else if let Event::SettingsChanged(changed) = &change.event {
        actions.extend(
            changed.settings.iter().filter_map(settings::of_group).map(Action::SetForGroup),
        );
    } else if let Event::User(UserEvent::ProfileChanged(changed)) = &change.event {
        actions.extend(settings::of_user(&changed.requested).into_iter().map(Action::SetForUser));
    } else if let Event::InvitesChanged(changed) = &change.event {
        let revoked = changed.invites.iter().filter(|invite| invite.revoked);
        actions.extend(revoked.map(|invite| Action::RevokeInvite { key: invite.key }));
    } else if let Event::Blocked(blocked) = &change.event {
        actions.push(Action::Block { user: person(&blocked.user)?, active: blocked.active });
    } else if let Event::MembersChanged(changed) = &change.event {
        // A new owner is appointed before the previous one is demoted or removed.
        let mut roles = changed.roles.clone();
        roles.extend(changed.added.iter().filter(|(_, role)| *role == Role::Owner).cloned());
        roles.retain(|(user, _)| !is_reserved(user));
        roles.sort_by_key(|(_, role)| Reverse(*role));
        for (user, role) in roles {
            actions.push(Action::SetRole { user: person(&user)?, role });
        }
        for user in
            changed.removed.iter().filter(|user| !by.is_erased() && Some(*user) != changed.banned())
        {
            actions.push(Action::Remove { user: person(user)? });
        }
        if let Some(Restriction { user, kind, until_ms, .. }) = changed.restriction.as_deref() {
            actions.push(Action::Restrict {
                user: person(user)?,
                kind: *kind,
                until_ms: *until_ms,
            });
        }
    }
    let by = person(by)?;
    let id = change.conversation;
    let entry = |action| entry_of(change, Decision::Conversation { id, by: by.clone(), action });
    Some(actions.into_iter().map(entry).collect())
}

#[cfg(test)]
mod tests {
    use wire::change::Revised;
    use wire::codec::UnknownFields;
    use wire::command::Draft;
    use wire::message::{Message, Revision};
    use wire::{ClientMsgId, Epoch};

    use super::*;

    fn deletion(client_msg_id: &str) -> Change {
        let (ann, id) = (UserId::new("ann").unwrap(), ClientMsgId::new(client_msg_id).unwrap());
        let direct =
            topology::World::default_world().direct_id(&"demo".parse().unwrap(), &ann, &ann);
        let message = Message {
            seq: 1,
            sender: ann.clone(),
            device: None,
            draft: Draft::text(id.clone(), ""),
            recovered: false,
            reply_no: None,
            withheld_from: None,
            unknown: UnknownFields::default(),
            revision: Some(Revision { by: ann, ts_ms: 2, deleted: true, sent_fingerprint: 0 }),
        };
        let event = Event::Revised(Revised {
            message,
            sent_ver: 1,
            sent_epoch: Epoch(1),
            sent_ts_ms: 1,
            client_msg_id: id,
            fingerprint: 0,
            pins: None,
            detached: Vec::new(),
            recovered_from: None,
            added_mentions: 0,
        });
        Change {
            conversation: direct.unwrap().encrypted(),
            ver: 2,
            epoch: Epoch(1),
            ts_ms: 2,
            event,
        }
    }

    #[test]
    fn a_restore_repeats_a_deletion_unless_it_replaced_a_part_of_an_encrypted_backup() {
        assert!(decided_by(&deletion("hello")).is_some());
        assert!(decided_by(&deletion("hearth-backup-1")).is_none());
    }
}
