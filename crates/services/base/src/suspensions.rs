//! A tenant's suspended and deactivated users, whom edges reject. Edges poll the list through the
//! moderation service.

mod bars;

use std::collections::HashSet;

use boxed_async::boxed_async;
use conversation::dates::BELIEVED_MS;
use serde::{Deserialize, Serialize};
use serde_json::json;
pub use shard_client::table_copy::PartUpdate;
use wire::change::StreamPosition;
use wire::command::Refusal;
use wire::timeline::Stretch;
use wire::{ConversationId, Part, Subject, TenantId, UserId};

use crate::bots;
use crate::call::Reply;
use crate::context::ServiceContext;
use crate::erasure_grace::Targets;
use crate::table::Table;
pub use bars::{Bars, Deactivation};

/// The name of the table. Each user has one entry with their [`Bars`].
pub const TABLE: &str = "suspensions";
const USER_PREFIX: &str = "user/";
const VERSION_KEY: &str = "version";
/// Every edge holds the whole list in memory, so it is limited to about 260,000 entries.
const DEPTH_MAX: u32 = 2;

/// A user's suspension.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Suspension {
    pub user_id: UserId,
    /// The reason, which is shown to the user.
    pub reason: String,
    /// The moderator who suspended the user.
    pub by: UserId,
    /// When the suspension started, in Unix milliseconds.
    pub ts_ms: u64,
    /// When the suspension ends, in Unix milliseconds. Absent if it lasts until it is lifted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

impl Suspension {
    /// Returns the reserved id under which a restore suspends a user whom its backup does not know.
    #[must_use]
    pub fn placeholder(subject: &Subject) -> UserId {
        UserId::new(format!("{}{subject}", UserId::ERASED)).expect("a short ASCII id is valid")
    }

    /// Returns the subject of a user id or of a [placeholder](Self::placeholder).
    #[must_use]
    pub fn subject_of(tenant: &TenantId, user: &UserId) -> Subject {
        let named = user.as_str().strip_prefix(UserId::ERASED).and_then(|it| it.parse().ok());
        named.unwrap_or_else(|| Subject::of(tenant, user))
    }

    #[must_use]
    pub fn is_in_force(&self, now_ms: u64) -> bool {
        self.until_ms.is_none_or(|until_ms| now_ms < until_ms)
    }
}

/// Returns the response to an edge's poll, which omits the moderators.
#[must_use]
pub fn poll_reply(version: u64, update: PartUpdate<UserId, Bars>) -> Reply {
    let shown = |it: Bars| {
        let (until_ms, deactivated) = (it.until_ms(), it.deactivation.is_some());
        let reason = it.suspension.map(|it| it.reason).unwrap_or_default();
        json!({"reason": reason, "until_ms": until_ms, "deactivated": deactivated})
    };
    Reply::json(200, &(version, update.map(|user| user, shown)))
}

/// The users for whom services must not act, because they are suspended, are deactivated or await
/// their erasure, and the conversations that await theirs.
#[derive(Default)]
pub struct Barred {
    /// Whether the whole tenant awaits its erasure.
    has_tenant: bool,
    users: HashSet<Subject>,
    conversations: HashSet<ConversationId>,
}

impl Barred {
    pub async fn load(context: &ServiceContext, tenant: &TenantId) -> Result<Self, Refusal> {
        let suspended = suspended_subjects(context, tenant);
        let (suspended, erasing) = tokio::try_join!(suspended, Targets::load(context, tenant))?;
        let Targets { has_tenant, mut users, conversations } = erasing;
        users.extend(suspended);
        Ok(Self { has_tenant, users, conversations })
    }

    /// Like [`Self::load`], but also bars the bots of barred users.
    pub(crate) async fn load_with_bots(
        context: &ServiceContext,
        tenant: &TenantId,
    ) -> Result<Self, Refusal> {
        let mut barred = Self::load(context, tenant).await?;
        if barred.users.is_empty() {
            return Ok(barred);
        }
        for bot in bots::list(context, tenant).await? {
            if barred.has_user(tenant, &bot.created_by) {
                barred.users.insert(Subject::of(tenant, &bot.user_id));
            }
        }
        Ok(barred)
    }

    #[must_use]
    pub fn has_user(&self, tenant: &TenantId, user: &UserId) -> bool {
        self.has_tenant
            || (!self.users.is_empty() && self.users.contains(&Subject::of(tenant, user)))
    }

    /// Like [`Self::has_user`], but ignores a pending erasure of the whole tenant.
    #[must_use]
    pub fn has_subject(&self, subject: &Subject) -> bool {
        self.users.contains(subject)
    }

    #[must_use]
    pub fn has_conversation(&self, id: ConversationId) -> bool {
        self.has_tenant || self.conversations.contains(&id)
    }
}

#[boxed_async]
async fn suspended_subjects(
    context: &ServiceContext,
    tenant: &TenantId,
) -> Result<Vec<Subject>, Refusal> {
    let suspensions = &Suspensions::new(context, tenant);
    let read = |part, known| async move {
        let update = suspensions.part_update(part, known).await?;
        // A user and their placeholder have separate entries, but the same subject.
        let key = |user| Subject::of(tenant, &user);
        let value = |it: Bars| (Suspension::subject_of(tenant, &it.user_id), it.until_ms());
        Ok::<_, Refusal>(update.map(key, value))
    };
    let old = context.suspended.lock().get(tenant).cloned().unwrap_or_default();
    let new = old.refreshed(read).await?;
    let now_ms = tasks::clock::unix_ms();
    let in_force = new.values().filter(|(_, until_ms)| until_ms.is_none_or(|ms| now_ms < ms));
    let subjects = in_force.map(|(subject, _)| subject.clone()).collect();
    if new.is_reusable() {
        context.suspended.lock().put(tenant.clone(), new);
    } else {
        context.suspended.lock().pop(tenant);
    }
    Ok(subjects)
}

/// A tenant's list of suspensions. Its methods return the same errors as those of [`Table`].
pub struct Suspensions {
    table: Table,
    tenant: TenantId,
}

impl Suspensions {
    #[must_use]
    pub fn new(context: &ServiceContext, tenant: &TenantId) -> Self {
        Self {
            table: context.table(tenant, TABLE).with_depth_max(DEPTH_MAX),
            tenant: tenant.clone(),
        }
    }

    pub async fn suspend(&self, suspension: &Suspension, stretch: Stretch) -> Result<(), Refusal> {
        let impose = |bars: &mut Bars| bars.suspend(suspension.clone(), stretch);
        self.change(&suspension.user_id, impose).await
    }

    /// Changes a user's entry atomically. It replaces that of their placeholder.
    pub async fn change(&self, user: &UserId, edit: impl Fn(&mut Bars)) -> Result<(), Refusal> {
        let placeholder = self.placeholder_of(user);
        let adopted = self.table.get::<Bars>(&key(&placeholder)).await?;
        let edit = |bars: &mut Bars| {
            adopted.iter().for_each(|it| bars.adopt(it.clone()));
            edit(bars);
        };
        Box::pin(self.update(user, edit)).await?;
        if adopted.is_some() {
            Box::pin(self.table.update::<Bars>(&key(&placeholder), |_| Ok(None))).await?;
        }
        self.table.put(VERSION_KEY, &rand::random::<u64>()).await
    }

    /// Removes an erased user's entry, and their id from the states that they imposed.
    pub async fn forget(&self, user: &UserId) -> Result<(), Refusal> {
        for bars in self.list().await? {
            if bars.user_id == *user || bars.user_id == self.placeholder_of(user) {
                self.change(user, |bars| *bars = Bars::none(user.clone())).await?;
            } else if bars.imposers(0).any(|by| by == user) {
                Box::pin(self.update(&bars.user_id, |bars| bars.anonymize(user))).await?;
            }
        }
        Ok(())
    }

    pub async fn find(&self, user: &UserId) -> Result<Bars, Refusal> {
        Ok(self.table.get(&key(user)).await?.unwrap_or_else(|| Bars::none(user.clone())))
    }

    pub async fn list(&self) -> Result<Vec<Bars>, Refusal> {
        Ok(self.table.list(USER_PREFIX).await?.into_iter().map(|(_, it)| it).collect())
    }

    /// Returns a page of the entries after a user, in the order of the ids.
    pub async fn page(&self, after: Option<&UserId>, limit: u16) -> Result<Vec<Bars>, Refusal> {
        let page = self.table.page(USER_PREFIX, after.map(key).as_deref(), limit).await?;
        Ok(page.into_iter().map(|(_, bars)| bars).collect())
    }

    /// Returns the update for a copy of one part of the list. Some suspensions may have ended.
    pub async fn part_update(
        &self,
        part: Part,
        known: Option<StreamPosition>,
    ) -> Result<PartUpdate<UserId, Bars>, Refusal> {
        self.table.part_update(part, USER_PREFIX, known).await
    }

    /// Returns a value that changes after every change to the list, or 0 before the first change.
    /// Read it before reading the list.
    pub async fn version(&self) -> Result<u64, Refusal> {
        Ok(self.table.get(VERSION_KEY).await?.unwrap_or(0))
    }

    fn placeholder_of(&self, user: &UserId) -> UserId {
        Suspension::placeholder(&Subject::of(&self.tenant, user))
    }

    /// The entry's expiry has to be chosen before its value is known. A wrong choice writes nothing.
    async fn update(&self, user: &UserId, edit: impl Fn(&mut Bars)) -> Result<(), Refusal> {
        let mut needed_ms = None;
        loop {
            let chosen_ms = needed_ms;
            let change = |stored: Option<Bars>| {
                let mut bars = stored.clone().unwrap_or_else(|| Bars::none(user.clone()));
                edit(&mut bars);
                // The entry must outlast the correction of a clock that is behind. A table itself
                // spares what only a longer jump has expired.
                needed_ms = bars.until_ms().map(|ms| ms + BELIEVED_MS);
                Ok(if needed_ms == chosen_ms { (!bars.is_empty()).then_some(bars) } else { stored })
            };
            self.table.expiring(chosen_ms).update(&key(user), change).await?;
            if needed_ms == chosen_ms {
                return Ok(());
            }
        }
    }
}

fn key(user: &UserId) -> String {
    format!("{USER_PREFIX}{user}")
}
