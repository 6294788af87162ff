//! Runs a round, which is the due work of one conversation: finds the registered members and starts
//! a task for each.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conversation::projection::MemberRow;
use futures_util::future::try_join_all;
use service::{ConsumerContext, pools};
use tasks::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::Instant;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::limits::CHANNEL_SEGMENTS;
use wire::{ConversationId, ConversationKind, Slot, TenantId, UserId};

use crate::delivery::{self, ORDER_TIMEOUT, edit, recall};
use crate::hold::Hold;
use crate::member_list::MemberList;
use crate::recipient::Recipient;
use crate::schedule::{Candidate, Followers, Round};
use crate::shared::{Shared, abandon, decode_error, retrying, unavailable};
use crate::{digest, stalled};

/// Time for a deletion to reach the regions in which the members' badges are counted. It also
/// merges a series of deletions into few rounds.
const RECALL_DELAY: Duration = Duration::from_secs(1);

pub(crate) struct RoundRunner<'a> {
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) context: &'a ConsumerContext,
    pub(crate) id: ConversationId,
    /// A slot at or after the round's last frame.
    pub(crate) slot: Slot,
    pub(crate) hold: Hold,
}

impl RoundRunner<'_> {
    /// Runs the round and returns the member list, if one is loaded, for reuse in the next round.
    pub(crate) async fn run(
        &self,
        round: &Round,
        cached: Option<MemberList>,
    ) -> Option<MemberList> {
        if let Err(refusal) = Box::pin(self.clear_threads(round)).await {
            abandon(&refusal);
        }
        let mut list = cached.filter(|_| !round.has_moved);
        if let Some(list) = &mut list {
            list.apply(round);
        }
        if (!round.candidates.is_empty() || !round.reads.is_empty() || round.has_revisions())
            && let Err(refusal) = Box::pin(self.notify(round, &mut list)).await
        {
            abandon(&refusal);
        }
        list
    }

    async fn notify(&self, round: &Round, list: &mut Option<MemberList>) -> Result<(), Refusal> {
        let (Shared { context, rosters, config, .. }, id) = (&**self.shared, self.id);
        // A user who registered before a due message did so at least one grace period ago.
        let (now, grace) = (Instant::now(), Duration::from_millis(config.grace_ms.into()));
        let since = now.checked_sub(grace).unwrap_or(now);
        let tenant = &retrying(|| context.tenant_of_chat(id)).await?;
        let roster = retrying(|| rosters.as_of(tenant, since)).await?;
        let is_direct = id.kind == ConversationKind::Direct;
        let is_app_group = retrying(|| context.is_app_group(id)).await?;
        let is_for_digest = |it: &Candidate| is_direct || is_app_group || !it.mentions.is_empty();
        let has_digest =
            round.candidates.iter().any(is_for_digest) || !round.late_mentions.is_empty();
        let has_webhook = has_digest && digest::has_webhook(self.shared, tenant, since).await;
        if roster.is_empty() && !has_webhook {
            return Ok(());
        }
        // Badges and channel members are read from projected rows, so wait for the projection.
        self.context.wait_projected(self.slot).await;
        let readers = round.reads.iter().filter(|(user, _)| roster.contains(user));
        let readers: Vec<_> = readers.map(|(user, seq)| (user.clone(), *seq)).collect();
        self.for_each(tenant, readers, |recipient, seq| recall::on_read(recipient, id, None, seq))
            .await;
        if round.candidates.is_empty() && !round.has_revisions() {
            return Ok(());
        }
        let list = match list {
            Some(list) => list,
            // The member rows may be gone already. The erasure itself queues the recalls.
            None if round.is_closed => return Ok(()),
            None => list.insert(retrying(|| self.load_list()).await?),
        };
        if round.has_revisions() && !list.knows_departed && !is_direct {
            let rows = retrying(|| member_rows(self.shared, id)).await?;
            let departed = rows.into_iter().filter(|row| row.gone && roster.contains(&row.user));
            list.add_departed(departed.map(|row| row.user));
        }
        // Edits go first, because this round's new notifications already have the new text.
        let mut affected = list.select_for_edits(id, round);
        affected.retain(|(user, _)| roster.contains(user));
        let edited = Arc::new(round.edited.clone());
        let update =
            |recipient, mentioning| edit::on_edits(recipient, id, edited.clone(), mentioning);
        self.for_each(tenant, affected, update).await;
        let followers = self.followers(round).await?;
        let selected = list.select(round, &followers, |user| roster.contains(user), unix_ms());
        let notify = |recipient: Recipient, joined_seq: u64| {
            let missed = round.missed_by(&recipient.actor.user, joined_seq, &followers).collect();
            delivery::notify(recipient, id, missed)
        };
        self.for_each(tenant, selected, notify).await;
        if has_webhook || (has_digest && self.shared.mailer(tenant).is_some()) {
            let mut unread = list.select_for_digest(id, round, &followers, is_app_group, unix_ms());
            unread.retain(|(user, _)| !user.is_bot() && (has_webhook || roster.contains(user)));
            let add = |recipient, seqs| digest::add(recipient, id, seqs, has_webhook);
            self.for_each(tenant, unread, add).await;
        }
        let Some(seq) = round.deleted_seq else { return Ok(()) };
        let mut users = list.select_for_deletion(seq);
        users.retain(|user| roster.contains(user));
        if !users.is_empty() {
            tokio::time::sleep(RECALL_DELAY).await;
            let users: Vec<_> = users.into_iter().map(|user| (user, ())).collect();
            self.for_each(tenant, users, |recipient, ()| recall::on_deletion(recipient, id)).await;
        }
        Ok(())
    }

    /// Clears the notifications of the threads that a user has read or unfollowed.
    async fn clear_threads(&self, round: &Round) -> Result<(), Refusal> {
        let Shared { context, rosters, config, .. } = &**self.shared;
        let (now, grace) = (Instant::now(), Duration::from_millis(config.grace_ms.into()));
        let since = now.checked_sub(grace).unwrap_or(now);
        for changed in round.threads.values() {
            let (id, root) = (changed.state.conversation, changed.state.root);
            let tenant = &retrying(|| context.tenant_of_chat(id)).await?;
            if retrying(|| rosters.as_of(tenant, since)).await?.contains(&changed.user) {
                let reader = vec![(changed.user.clone(), changed.state.dismissed_seq())];
                let clear = |recipient, seq| recall::on_read(recipient, id, Some(root), seq);
                self.for_each(tenant, reader, clear).await;
            }
        }
        Ok(())
    }

    async fn followers(&self, round: &Round) -> Result<Followers, Refusal> {
        let (store, id) = (&self.shared.context.store, self.id);
        let roots: BTreeSet<u64> = round.candidates.iter().filter_map(|it| it.thread).collect();
        let mut followers = Followers::new();
        for root in roots {
            let read = || async move { store.followers(id, root).await.map_err(unavailable) };
            followers.insert(root, retrying(read).await?.users);
        }
        Ok(followers)
    }

    async fn for_each<T, F>(
        &self,
        tenant: &TenantId,
        users: Vec<(UserId, T)>,
        work: impl Fn(Recipient, T) -> F,
    ) where
        F: Future<Output = Result<(), Refusal>> + Send + 'static,
    {
        let permits = self.shared.permits(tenant);
        let running = watch::Sender::new(());
        for (user, input) in users {
            // A push beyond its user's share waits in its own task, where it delays no other member.
            let acquire =
                |pool: &pools::UserPool| pool.try_acquire(tenant.clone(), user.clone(), 1);
            let (slot, permit) = match acquire(&self.shared.prompt) {
                Ok(slot) => (Ok(slot), permits.users.clone().acquire_owned().await.ok()),
                Err(_) => (acquire(&self.shared.excess), None),
            };
            if let Err(bound) = slot {
                abandon(&pools::rejected("pushes", bound));
                continue;
            }
            let excess = permit.is_none().then(|| (permits.excess.clone(), user.clone()));
            let guards = (self.hold.clone(), running.subscribe());
            let actor = Actor { tenant: tenant.clone(), user, device: None };
            let shared = self.shared.clone();
            let work = Box::pin(work(Recipient::new(shared.clone(), actor.clone()), input));
            self.shared.context.tasks.spawn_unboxed_until_stop("push", async move {
                let turn = match excess {
                    Some((turns, user)) => Some(turns.acquire((), user).await),
                    None => None,
                };
                let result = stalled::run(&shared.stalled, actor, (slot, permit, turn), work).await;
                result.unwrap_or_else(|refusal| abandon(&refusal));
                drop(guards);
            });
        }
        let _ = tokio::time::timeout(ORDER_TIMEOUT, running.closed()).await;
    }

    async fn load_list(&self) -> Result<MemberList, Refusal> {
        let context = &self.shared.context;
        // The shard owner does not list the members of a channel, so read them from the store.
        if self.id.kind == ConversationKind::Channel {
            let rows = member_rows(self.shared, self.id).await?.into_iter();
            return Ok(MemberList::new(
                rows.filter(|row| !row.gone).map(|row| (row.user, row.joined_seq)),
            ));
        }
        let (mut members, mut members_after) = (Vec::new(), None);
        loop {
            let answer = context.query(self.id, None, Query::View { members_after }).await?;
            let Answer::View { view, .. } = answer else { return Err(decode_error()) };
            members.extend(view.members.into_iter().map(|it| (it.user_id, it.joined_seq)));
            members_after = view.members_next;
            if members_after.is_none() {
                return Ok(MemberList::new(members));
            }
        }
    }
}

/// Reads the current and former members from the store.
pub(crate) async fn member_rows(
    shared: &Shared,
    id: ConversationId,
) -> Result<Vec<MemberRow>, Refusal> {
    let store = &shared.context.store;
    if id.kind != ConversationKind::Channel {
        let rows = store.conversation(id).await.map_err(unavailable)?;
        return Ok(rows.unwrap_or_default().members);
    }
    let segments = (0..CHANNEL_SEGMENTS).map(|number| store.segment(id, number));
    let segments = try_join_all(segments).await.map_err(unavailable)?;
    Ok(segments.into_iter().flat_map(|segment| segment.members).collect())
}
