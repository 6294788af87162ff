//! A tenant's suspended users, whom edges reject. Edges poll the list through the moderation
//! service. The deactivation of an account is a suspension that only a tenant admin can lift.

use std::collections::HashSet;

use boxed_async::boxed_async;
use serde::{Deserialize, Serialize};
use serde_json::json;
pub use shard_client::table_copy::PartUpdate;
use wire::change::StreamPosition;
use wire::command::Refusal;
use wire::{ConversationId, Part, Subject, TenantId, UserId};

use crate::bots;
use crate::call::Reply;
use crate::context::ServiceContext;
use crate::erasure_grace::Targets;
use crate::table::Table;

/// The name of the table. Each user has one entry with a [`Suspension`].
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
    /// True if a tenant admin has deactivated the account.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deactivated: bool,
}

impl Suspension {
    /// Returns the suspension of a deactivated account.
    #[must_use]
    pub fn deactivation(user_id: UserId, by: UserId, ts_ms: u64) -> Self {
        let reason = "this account is deactivated".to_owned();
        Self { user_id, reason, by, ts_ms, until_ms: None, deactivated: true }
    }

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

    /// Returns the response to an edge's poll, which omits the moderators.
    #[must_use]
    pub fn poll_reply(version: u64, update: PartUpdate<UserId, Self>) -> Reply {
        let shown = |it: Self| json!({"reason": it.reason, "until_ms": it.until_ms, "deactivated": it.deactivated});
        Reply::json(200, &(version, update.map(|user| user, shown)))
    }

    #[must_use]
    pub fn is_in_force(&self, now_ms: u64) -> bool {
        self.until_ms.is_none_or(|until_ms| now_ms < until_ms)
    }
}

/// The users for whom services must not act, because they are suspended or await their erasure, and
/// the conversations that await theirs.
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
        let value = |it: Suspension| (Suspension::subject_of(tenant, &it.user_id), it.until_ms);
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

    pub async fn suspend(&self, suspension: &Suspension) -> Result<(), Refusal> {
        self.replace(&suspension.user_id, Some(suspension)).await
    }

    pub async fn lift(&self, user: &UserId) -> Result<(), Refusal> {
        self.replace(user, None).await
    }

    /// Removes an erased user's suspension, and their id from those that they imposed.
    pub async fn forget(&self, user: &UserId) -> Result<(), Refusal> {
        let anonymize = |stored: Option<Suspension>| {
            Ok(stored.map(|it| {
                if it.by == *user { Suspension { by: UserId::erased(), ..it } } else { it }
            }))
        };
        let all = self.table.list::<Suspension>(USER_PREFIX).await?;
        for (key, suspension) in all {
            if suspension.user_id == *user || suspension.user_id == self.placeholder_of(user) {
                self.lift(user).await?;
            } else if suspension.by == *user {
                let table = self.table.expiring(suspension.until_ms);
                Box::pin(table.update(&key, anonymize)).await?;
            }
        }
        Ok(())
    }

    /// Returns a user's suspension if it is in force.
    pub async fn find(&self, user: &UserId, now_ms: u64) -> Result<Option<Suspension>, Refusal> {
        let stored = self.table.get::<Suspension>(&format!("{USER_PREFIX}{user}")).await?;
        Ok(stored.filter(|it| it.is_in_force(now_ms)))
    }

    pub async fn is_deactivated(&self, user: &UserId) -> Result<bool, Refusal> {
        Ok(user.is_account() && self.find(user, 0).await?.is_some_and(|it| it.deactivated))
    }

    /// Returns all suspensions, including some that have ended.
    pub async fn list(&self) -> Result<Vec<Suspension>, Refusal> {
        Ok(self.table.list(USER_PREFIX).await?.into_iter().map(|(_, it)| it).collect())
    }

    /// Returns a page of the suspensions after a user, in the order of the ids. Some may have ended.
    pub async fn page(
        &self,
        after: Option<&UserId>,
        limit: u16,
    ) -> Result<Vec<Suspension>, Refusal> {
        let after = after.map(|user| format!("{USER_PREFIX}{user}"));
        let page = self.table.page(USER_PREFIX, after.as_deref(), limit).await?;
        Ok(page.into_iter().map(|(_, suspension)| suspension).collect())
    }

    /// Returns the update for a copy of one part of the list. Some suspensions may have ended.
    pub async fn part_update(
        &self,
        part: Part,
        known: Option<StreamPosition>,
    ) -> Result<PartUpdate<UserId, Suspension>, Refusal> {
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

    async fn replace(&self, user: &UserId, new: Option<&Suspension>) -> Result<(), Refusal> {
        let key = format!("{USER_PREFIX}{user}");
        let table = self.table.expiring(new.and_then(|it| it.until_ms));
        Box::pin(table.update::<Suspension>(&key, |_| Ok(new.cloned()))).await?;
        let placeholder = format!("{USER_PREFIX}{}", self.placeholder_of(user));
        Box::pin(self.table.update::<Suspension>(&placeholder, |_| Ok(None))).await?;
        self.table.put(VERSION_KEY, &rand::random::<u64>()).await
    }
}
