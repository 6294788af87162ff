//! Passes on the groups of an owner who is suspended, erased or a deleted bot. The group chooses the
//! heir, but it does not know who is [barred](Barred), so each command lists those candidates.

use boxed_async::boxed_async;
use futures_util::future::join_all;
use serde_json::{Map, Value};
use tokio::sync::OnceCell;
use wire::command::{Actor, Answer, Command, MeshCommand, Query, Refusal, UserCommand};
use wire::{ConversationId, ErrorCode, TenantId, UserId};

use crate::bots;
use crate::call::unexpected_answer;
use crate::context::ServiceContext;
use crate::suspensions::Barred;

const GROUPS_AT_ONCE: usize = 64;

/// The way in which a user gives up a group.
#[derive(Clone, Copy)]
pub enum Departure {
    Leave,
    /// The user remains an owner, beside the heir.
    Suspension,
}

/// The succession of one user. Its methods are idempotent.
pub struct Succession<'a> {
    context: &'a ServiceContext,
    actor: Actor,
    /// Loaded only if the user owns a group.
    barred: OnceCell<Barred>,
}

impl<'a> Succession<'a> {
    #[must_use]
    pub fn new(context: &'a ServiceContext, tenant: &TenantId, user: &UserId) -> Self {
        let actor = Actor { tenant: tenant.clone(), user: user.clone(), device: None };
        Self { context, actor, barred: OnceCell::new() }
    }
}

#[boxed_async]
impl Succession<'_> {
    /// Returns the candidates who must not inherit a group, or `None` if the user does not own it.
    pub async fn barred(&self, id: ConversationId) -> Result<Option<Vec<UserId>>, Refusal> {
        if !id.kind.has_roles() {
            return Ok(None);
        }
        let query = Query::Successors { if_owner: true };
        let answer = unless_gone(self.context.query(id, Some(self.actor.clone()), query).await)?;
        let Some(answer) = answer else { return Ok(None) };
        let Answer::Successors(mut users) = answer else { return Err(unexpected_answer()) };
        if users.is_empty() {
            return Ok(None);
        }
        let tenant = &self.actor.tenant;
        let barred =
            self.barred.get_or_try_init(|| Barred::load_with_bots(self.context, tenant)).await?;
        users.retain(|user| barred.has_user(tenant, user));
        Ok(Some(users))
    }

    /// Gives up one group. Has no effect unless the user is a member, or while it is frozen.
    pub async fn depart(&self, id: ConversationId, departure: Departure) -> Result<(), Refusal> {
        let command: Command = match (departure, self.barred(id).await?) {
            (Departure::Leave, barred) => {
                UserCommand::Leave { barred: barred.unwrap_or_default() }.into()
            }
            (Departure::Suspension, Some(barred)) => {
                MeshCommand::AppointSuccessor { barred }.into()
            }
            (Departure::Suspension, None) => return Ok(()),
        };
        match self.context.command(id, self.actor.clone(), command).await {
            // The end of the freeze starts another succession, and removes deleted bots.
            Err(refusal) if refusal.code == ErrorCode::Forbidden => Ok(()),
            answer => unless_gone(answer).map(drop),
        }
    }

    /// Gives up all of the user's groups. If one fails, the others are still processed.
    pub async fn depart_all(&self, departure: Departure) -> Result<(), Refusal> {
        let (groups, mut outcome) = (self.groups().await?, Ok(()));
        for batch in groups.chunks(GROUPS_AT_ONCE) {
            let departures: Vec<_> = batch.iter().map(|id| self.depart(*id, departure)).collect();
            outcome = join_all(departures).await.into_iter().fold(outcome, merge);
        }
        outcome
    }

    /// Appoints successors in all groups of a barred user, and in those of their bots.
    pub async fn appoint_all(&self) -> Result<(), Refusal> {
        let mut outcome = self.depart_all(Departure::Suspension).await;
        for bot in bots::list(self.context, &self.actor.tenant).await? {
            if bot.created_by == self.actor.user {
                let succession = Succession::new(self.context, &self.actor.tenant, &bot.user_id);
                outcome = merge(outcome, succession.depart_all(Departure::Suspension).await);
            }
        }
        outcome
    }

    async fn groups(&self) -> Result<Vec<ConversationId>, Refusal> {
        let (mut groups, mut after) = (Vec::new(), None);
        let stream = self.context.world.user_stream_id(&self.actor.tenant, &self.actor.user);
        let Some(stream) = stream else { return Ok(groups) };
        loop {
            let query = Query::Inbox { after, limit: 0 };
            let answer = self.context.query(stream, Some(self.actor.clone()), query).await;
            let Some(answer) = unless_gone(answer)? else { return Ok(groups) };
            let Answer::Inbox { lines, next, .. } = answer else { return Err(unexpected_answer()) };
            groups.extend(
                lines.iter().map(|line| line.conversation).filter(|id| id.kind.has_roles()),
            );
            after = next;
            if after.is_none() {
                return Ok(groups);
            }
        }
    }
}

/// Deletes a bot for an erasure. Its entry goes last, so that a retry still finds it. The entry is
/// marked first, so that the bot also leaves a group whose freeze ends between the steps.
///
/// # Errors
/// Fails if the table or a group is unavailable.
pub async fn erase_bot(
    context: &ServiceContext,
    tenant: &TenantId,
    bot: &UserId,
) -> Result<(), Refusal> {
    let table = context.table(tenant, bots::TABLE);
    let mark = |mut stored: Option<Map<String, Value>>| {
        if let Some(fields) = &mut stored {
            fields.insert("is_leaving".to_owned(), true.into());
        }
        Ok(stored)
    };
    table.update(bot.as_str(), mark).await?;
    Succession::new(context, tenant, bot).depart_all(Departure::Leave).await?;
    table.delete(bot.as_str()).await
}

/// Makes the members leave who are bots that no longer exist or are being erased.
#[boxed_async]
pub async fn remove_deleted_bots(
    context: &ServiceContext,
    tenant: &TenantId,
    id: ConversationId,
) -> Result<(), Refusal> {
    let table = context.table(tenant, bots::TABLE);
    // Members are sorted by id, so the bots directly follow their prefix.
    let mut members_after = Some(UserId::new(UserId::BOT_PREFIX).map_err(|_| unexpected_answer())?);
    while members_after.is_some() {
        let query = Query::Details { members_after };
        let answer = context.query(id, Some(Actor::app(tenant.clone())), query).await?;
        let Answer::View { view, .. } = answer else { return Err(unexpected_answer()) };
        for member in &view.members {
            let user = &member.user_id;
            if user.is_bot()
                && table.get::<bots::Bot>(user.as_str()).await?.is_none_or(|bot| bot.is_leaving)
            {
                Succession::new(context, tenant, user).depart(id, Departure::Leave).await?;
            }
        }
        members_after = view.members_next.filter(UserId::is_bot);
    }
    Ok(())
}

/// Returns either error, preferring a retryable one.
fn merge(first: Result<(), Refusal>, second: Result<(), Refusal>) -> Result<(), Refusal> {
    let is_retryable = second.as_ref().is_err_and(|refusal| refusal.code.is_retryable());
    if is_retryable { second } else { first.and(second) }
}

/// Returns `None` if the user, the group or the membership no longer exists.
fn unless_gone(answer: Result<Answer, Refusal>) -> Result<Option<Answer>, Refusal> {
    let gone = [ErrorCode::NotFound, ErrorCode::NotAMember, ErrorCode::Erased];
    match answer {
        Err(refusal) if gone.contains(&refusal.code) => Ok(None),
        answer => answer.map(Some),
    }
}
