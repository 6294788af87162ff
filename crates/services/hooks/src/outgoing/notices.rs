//! The durable queues of the events that concern a user and belong to no conversation.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use service::ServiceContext;
use service::suspensions::Suspension;
use wire::client::Envelope;
use wire::command::Refusal;
use wire::{TenantId, UserId};

use super::event::EventType;
use crate::names;

/// An undelivered event for one subscription.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Notice {
    pub(super) subscription: String,
    /// After a purge, it is the [placeholder](Suspension::placeholder) with the user's subject.
    pub(super) user_id: UserId,
    /// When the notice was queued or resent.
    pub(super) ts_ms: u64,
    /// The time of the first failed attempt, which starts the retry window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failed_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Stage::is_waiting")]
    pub(super) stage: Stage,
    #[serde(flatten)]
    pub(super) subject: Subject,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Stage {
    #[default]
    Waiting,
    /// The next failure is final.
    Skipped,
    /// A dead letter. It stays in the queue for a resend, where erasures and purges find it.
    Dead,
}

impl Stage {
    fn is_waiting(&self) -> bool {
        *self == Self::Waiting
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Subject {
    Erasure { erasure_id: String },
    Digest { digest_id: String, payload: Value },
}

/// Each kind of notice has its own table, so that a backlog of digests cannot block an erasure.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Queue {
    Erasures,
    Digests,
}

/// The notices under one key.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Entry {
    Many(Vec<Notice>),
    One(Notice),
}

impl Subject {
    pub(super) fn queue(&self) -> Queue {
        match self {
            Self::Erasure { .. } => Queue::Erasures,
            Self::Digest { .. } => Queue::Digests,
        }
    }
}

impl Notice {
    /// Returns the `webhook-id`. An event that is queued again has the same id.
    pub(super) fn id(&self) -> String {
        let subject = match &self.subject {
            Subject::Erasure { erasure_id } => erasure_id.clone(),
            Subject::Digest { digest_id, .. } => format!("{}\n{digest_id}", self.user_id),
        };
        format!("evt_{}", names::hash(&format!("{}.{subject}", self.subscription)))
    }

    pub(super) fn body(&self) -> String {
        let (kind, payload) = match &self.subject {
            Subject::Erasure { erasure_id } => {
                ("user.erased", json!({"erasure_id": erasure_id, "user_id": self.user_id}))
            }
            Subject::Digest { payload, .. } => ("user.offline_digest", payload.clone()),
        };
        Envelope { id: Some(self.id()), ..Envelope::new(kind, payload) }.to_json()
    }

    /// Adds the notice to its queue, where it replaces one for the same subscription and user.
    pub(super) async fn enqueue(
        &self,
        context: &ServiceContext,
        tenant: &TenantId,
    ) -> Result<(), Refusal> {
        self.update(context, tenant, Self::add_to).await
    }

    pub(super) async fn dequeue(
        &self,
        context: &ServiceContext,
        tenant: &TenantId,
    ) -> Result<(), Refusal> {
        self.update(context, tenant, Self::remove_from).await
    }

    /// Stores a new stage, unless the notice has left the queue.
    pub(super) async fn set_stage(
        &self,
        context: &ServiceContext,
        tenant: &TenantId,
        stage: Stage,
    ) -> Result<(), Refusal> {
        let ts_ms = if stage.is_waiting() { tasks::clock::unix_ms() } else { self.ts_ms };
        let changed = Self { stage, ts_ms, ..self.clone() };
        changed
            .update(context, tenant, |notice, stored| {
                if let Some(own) = stored.iter_mut().find(|it| it.id() == notice.id()) {
                    (own.stage, own.ts_ms, own.failed_ms) = (notice.stage, notice.ts_ms, None);
                }
            })
            .await
    }

    /// Makes the notice a dead letter without the user's id, unless it has left the queue.
    pub(super) async fn pseudonymize(
        &self,
        context: &ServiceContext,
        tenant: &TenantId,
    ) -> Result<(), Refusal> {
        let user_id = Suspension::placeholder(&Suspension::subject_of(tenant, &self.user_id));
        let changed = Self { user_id, stage: Stage::Dead, failed_ms: None, ..self.clone() };
        changed
            .update(context, tenant, |notice, stored| {
                if let Some(own) = stored.iter_mut().find(|it| it.id() == notice.id()) {
                    own.clone_from(notice);
                }
            })
            .await
    }

    /// Returns the start of the retry window after a failed attempt, and stores it after the first.
    pub(super) async fn failing_since_ms(
        &self,
        context: &ServiceContext,
        tenant: &TenantId,
    ) -> Result<u64, Refusal> {
        if let Some(failed_ms) = self.failed_ms {
            return Ok(failed_ms);
        }
        match self.update(context, tenant, |notice, stored| notice.mark_failed(stored)).await {
            // The notices of a full queue must still expire.
            Err(refusal) if !refusal.code.is_retryable() => Ok(self.ts_ms),
            stored => stored.map(|()| tasks::clock::unix_ms()),
        }
    }

    fn mark_failed(&self, stored: &mut [Self]) {
        if let Some(own) = stored.iter_mut().find(|it| it.id() == self.id()) {
            own.failed_ms.get_or_insert_with(tasks::clock::unix_ms);
        }
    }

    fn add_to(&self, stored: &mut Vec<Self>) {
        stored.retain(|it| it.subscription != self.subscription || it.user_id != self.user_id);
        stored.push(self.clone());
    }

    fn remove_from(&self, stored: &mut Vec<Self>) {
        stored.retain(|it| it.id() != self.id());
    }

    async fn update(
        &self,
        context: &ServiceContext,
        tenant: &TenantId,
        change: fn(&Self, &mut Vec<Self>),
    ) -> Result<(), Refusal> {
        let queue = self.subject.queue();
        let key = match queue {
            Queue::Erasures => self.id(),
            // Deleted keys count against a table's limit, so digests share 4,096 keys.
            Queue::Digests => {
                names::hash(&format!("{}.{}", self.subscription, self.user_id))[..3].to_owned()
            }
        };
        let update = |stored: Option<Entry>| {
            let mut notices = stored.map(Entry::into_notices).unwrap_or_default();
            change(self, &mut notices);
            Ok(if notices.len() > 1 {
                Some(Entry::Many(notices))
            } else {
                notices.pop().map(Entry::One)
            })
        };
        context.table(tenant, queue.table()).bounded().update(&key, update).await.map(drop)
    }
}

impl Queue {
    pub(super) const ALL: [Self; 2] = [Self::Erasures, Self::Digests];

    pub(super) fn table(self) -> &'static str {
        match self {
            Self::Erasures => "hooks/erasures",
            Self::Digests => "hooks/digests",
        }
    }

    pub(super) fn event(self) -> EventType {
        match self {
            Self::Erasures => EventType::UserErased,
            Self::Digests => EventType::OfflineDigest,
        }
    }

    pub(super) async fn list(
        self,
        context: &ServiceContext,
        tenant: &TenantId,
    ) -> Result<Vec<Notice>, Refusal> {
        let entries = context.table(tenant, self.table()).list::<Entry>("").await?;
        Ok(entries.into_iter().flat_map(|(_, entry)| entry.into_notices()).collect())
    }
}

impl Entry {
    fn into_notices(self) -> Vec<Notice> {
        match self {
            Self::Many(notices) => notices,
            Self::One(notice) => vec![notice],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_erasure_notice_keeps_its_stored_form_and_key() {
        let stored = json!({"subscription": "s", "erasure_id": "e", "user_id": "ann", "ts_ms": 1});
        let entry: Entry = serde_json::from_str(&stored.to_string()).unwrap();
        assert_eq!(json!(entry), stored);
        assert_eq!(entry.into_notices()[0].id(), format!("evt_{}", names::hash("s.e")));
    }

    #[test]
    fn a_newer_digest_replaces_the_users_older_one_and_outlives_its_delivery() {
        let [old, other, new] =
            [("ann", "1"), ("bob", "1"), ("ann", "2")].map(|(user, id)| Notice {
                subscription: "s".into(),
                user_id: UserId::new(user).unwrap(),
                ts_ms: 1,
                failed_ms: None,
                stage: Stage::Waiting,
                subject: Subject::Digest { digest_id: id.into(), payload: json!({"unread": 1}) },
            });
        let mut stored = vec![old.clone(), other.clone()];
        new.add_to(&mut stored);
        assert_eq!(stored.len(), 2);
        old.remove_from(&mut stored);
        let entry: Entry = serde_json::from_value(json!(Entry::Many(stored))).unwrap();
        assert_eq!(json!(entry), json!([other, new]));
    }
}
