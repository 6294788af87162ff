//! Runs the due work of one conversation: finds the registered members, and starts a task for each.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use service::ConsumerContext;
use tasks::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::Instant;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::limits::CHANNEL_SEGMENTS;
use wire::{ConversationId, ConversationKind, Slot, TenantId, UserId};

use crate::delivery;
use crate::hold::Hold;
use crate::member_list::MemberList;
use crate::recipient::Recipient;
use crate::schedule::{Candidate, Round};
use crate::shared::{Shared, abandon, retrying, unavailable, unreadable};

/// A round waits for its tasks, which keeps the pushes of a conversation in order. After this time
/// it leaves them running: one slow member must not delay the others.
const ORDER_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct RoundRunner<'a> {
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) context: &'a ConsumerContext,
    pub(crate) id: ConversationId,
    /// No frame of the round is later.
    pub(crate) slot: Slot,
    pub(crate) hold: Hold,
}

impl RoundRunner<'_> {
    /// Returns the member list for the next round, if it has one.
    pub(crate) async fn run(
        &self,
        round: &Round,
        cached: Option<MemberList>,
    ) -> Option<MemberList> {
        let mut list = cached.filter(|_| !round.has_moved);
        if let Some(list) = &mut list {
            list.apply(round);
        }
        if (!round.candidates.is_empty() || !round.reads.is_empty())
            && let Err(refusal) = self.notify(round, &mut list).await
        {
            abandon(&refusal);
        }
        list
    }

    async fn notify(&self, round: &Round, list: &mut Option<MemberList>) -> Result<(), Refusal> {
        let (Shared { site, rosters, config, .. }, id) = (&**self.shared, self.id);
        // A user who registered before a due message did so at least a grace ago.
        let (now, grace) = (Instant::now(), Duration::from_millis(config.grace_ms.into()));
        let since = now.checked_sub(grace).unwrap_or(now);
        let tenant = &retrying(|| site.tenant_of_chat(id)).await?;
        let roster = retrying(|| rosters.as_of(tenant, since)).await?;
        if roster.is_empty() {
            return Ok(());
        }
        // Badges and the members of channels come from rows.
        self.context.projected(self.slot).await;
        let readers = round.reads.iter().filter(|(user, _)| roster.contains(user));
        let readers: Vec<_> = readers.map(|(user, seq)| (user.clone(), *seq)).collect();
        self.for_each(tenant, readers, |to, seq| delivery::clear(to, id, seq)).await;
        if round.candidates.is_empty() {
            return Ok(());
        }
        let list = match list {
            Some(list) => list,
            None => list.insert(retrying(|| self.load_list()).await?),
        };
        let selected = list.select(round, |user| roster.contains(user), unix_ms());
        let ring = |to, missed: &[Candidate]| delivery::notify(to, id, missed.to_vec());
        self.for_each(tenant, selected, ring).await;
        Ok(())
    }

    async fn for_each<T, F>(
        &self,
        tenant: &TenantId,
        users: Vec<(UserId, T)>,
        work: impl Fn(Recipient, T) -> F,
    ) where
        F: Future<Output = Result<(), Refusal>> + Send + 'static,
    {
        let permits = self.shared.permits(tenant).users;
        let running = watch::Sender::new(());
        for (user, input) in users {
            let guards =
                (permits.clone().acquire_owned().await, self.hold.clone(), running.subscribe());
            let actor = Actor { tenant: tenant.clone(), user, device: None };
            let work = Box::pin(work(Recipient::new(self.shared.clone(), actor), input));
            self.shared.site.tasks.spawn_until_stop("push", async move {
                work.await.unwrap_or_else(|refusal| abandon(&refusal));
                drop(guards);
            });
        }
        let _ = tokio::time::timeout(ORDER_TIMEOUT, running.closed()).await;
    }

    async fn load_list(&self) -> Result<MemberList, Refusal> {
        let site = &self.shared.site;
        // The owner of a channel lists no members.
        if self.id.kind == ConversationKind::Channel {
            let segments = (0..CHANNEL_SEGMENTS).map(|number| site.store.segment(self.id, number));
            let segments = try_join_all(segments).await.map_err(unavailable)?;
            let rows = segments.into_iter().flat_map(|segment| segment.members);
            return Ok(MemberList::new(
                rows.filter(|row| !row.gone).map(|row| (row.user, row.joined_seq)),
            ));
        }
        let (mut members, mut members_after) = (Vec::new(), None);
        loop {
            let answer = site.query(self.id, None, Query::View { members_after }).await?;
            let Answer::View { view, .. } = answer else { return Err(unreadable()) };
            members.extend(view.members.into_iter().map(|it| (it.user_id, it.joined_seq)));
            members_after = view.members_next;
            if members_after.is_none() {
                return Ok(MemberList::new(members));
            }
        }
    }
}
