//! Reads the changes that a delivery may post.
//!
//! The shard owner filters a page by the subscriber's present membership. Changes from a membership
//! that has ended are therefore read on the node's own behalf, and filtered here. The subscriber was
//! a member at the cursor if the next change of their membership is a removal.

use conversation::delivery::Deliverable as _;
use conversation::visibility::{self, Viewer, former};
use service::{ServiceContext, unexpected_answer};
use wire::change::{Change, Event, HistoryVisibility};
use wire::command::{Actor, Answer, Delivery, Query, Refusal};
use wire::limits::HISTORY_PAGE_MAX;
use wire::{ConversationId, ErrorCode, TenantId, UserId};

use super::cursor::Cursor;
use super::subscriptions::Subscription;

pub(super) struct Page {
    pub(super) changes: Vec<Delivery>,
    pub(super) head_ver: u64,
}

pub(super) enum Read {
    Page(Page),
    /// The search for the end of a membership needs another call.
    Searching,
    /// The subscriber is not a member, and may read nothing more.
    Left,
}

/// The progress of the search for the next change that adds or removes the subscriber.
#[derive(Default)]
struct Search {
    /// No such change lies between the cursor and this version, inclusive.
    ver: u64,
    /// The first message that the search has passed. Earlier ones may precede the membership.
    first_seq: Option<u64>,
}

pub(super) struct Reader {
    context: ServiceContext,
    tenant: TenantId,
    conversation: ConversationId,
    search: Search,
    /// The time of the first withheld event that the subscription has yet to record.
    pub(super) missed_ms: Option<u64>,
}

impl Reader {
    pub(super) fn new(
        context: ServiceContext,
        tenant: TenantId,
        conversation: ConversationId,
    ) -> Self {
        Self { context, tenant, conversation, search: Search::default(), missed_ms: None }
    }

    /// Reads at most `limit` changes after the cursor.
    pub(super) async fn read(
        &mut self,
        subscription: &Subscription,
        cursor: &Cursor,
        limit: u16,
    ) -> Result<Read, Refusal> {
        let Some(user) = subscription.viewer().user else {
            return self.page(None, cursor.ver, limit).await.map(Read::Page);
        };
        let as_member = match self.page(Some(user), cursor.ver, limit).await {
            Ok(page) if page.changes.iter().any(|it| it.change.event.is_hidden()) => Some(page),
            Ok(page) => return Ok(Read::Page(page)),
            Err(refusal) if refusal.code != self.conversation.non_member_code() => {
                return Err(refusal);
            }
            Err(_) if cursor.resent_ms().is_some() => return Ok(Read::Left),
            Err(_) => None,
        };
        if self.search.ver < cursor.ver {
            self.search = Search { ver: cursor.ver, first_seq: None };
        }
        let Page { changes, head_ver } = self.page(None, self.search.ver, HISTORY_PAGE_MAX).await?;
        let Some(next) = self.search.advance(changes, user) else {
            let is_complete = self.search.ver >= head_ver;
            return Ok(if is_complete {
                as_member.map_or(Read::Left, Read::Page)
            } else {
                Read::Searching
            });
        };
        let has_left = next.change.removes(user);
        let is_member = as_member.is_some();
        let mut changes = match as_member {
            Some(page) if !has_left || history_visibility(&next) == HistoryVisibility::All => {
                page.changes
            }
            None if !has_left => vec![next.clone()],
            Some(_) | None => {
                let mut changes = self.page(None, cursor.ver, limit).await?.changes;
                for earlier in changes.iter_mut().filter(|it| it.change.ver <= next.change.ver) {
                    self.filter(subscription, earlier, &next, is_member).await?;
                }
                changes
            }
        };
        changes.retain(|it| it.change.ver <= next.change.ver);
        // Another read must follow even at the head, to end the subscription of a former member.
        Ok(Read::Page(Page { changes, head_ver: u64::MAX }))
    }

    /// Reads a page on behalf of a user, or of the node.
    pub(super) async fn page(
        &self,
        user: Option<&UserId>,
        after_ver: u64,
        limit: u16,
    ) -> Result<Page, Refusal> {
        let actor = user.map(|user| Actor {
            tenant: self.tenant.clone(),
            user: user.clone(),
            device: None,
        });
        let query = Query::Changes { after_ver, limit };
        let answer = Box::pin(self.context.query(self.conversation, actor, query)).await?;
        let Answer::Changes { changes, head_ver } = answer else { return Err(unexpected_answer()) };
        if changes.is_empty() && after_ver < head_ver {
            return Err(Refusal::new(ErrorCode::HomeUnavailable, "a change is not projected yet"));
        }
        Ok(Page { changes, head_ver })
    }

    /// Limits a change to what the subscriber could see before a removal.
    async fn filter(
        &mut self,
        subscription: &Subscription,
        delivery: &mut Delivery,
        removal: &Delivery,
        is_member: bool,
    ) -> Result<(), Refusal> {
        let retained_seq = removal.view.as_ref().map_or(1, |view| view.first_seq);
        restrict(delivery, subscription, retained_seq);
        let is_removal = delivery.change.ver == removal.change.ver;
        if !subscription.wants(&delivery.change) || (is_removal && !is_member) {
            hide(delivery);
            return Ok(());
        }
        let joined_seq = self.search.first_seq.unwrap_or(u64::MAX);
        restrict(delivery, subscription, history_visibility(removal).first_seq(joined_seq));
        if !is_member && may_be_erased(removal) {
            hide(delivery);
        }
        let mut is_missed = !subscription.wants(&delivery.change);
        let left_ms = former::cutoff_ms(removal.change.ts_ms, tasks::clock::unix_ms());
        // A member can read the current name and topic.
        if (!is_member || visibility::target_seq(&delivery.change.event).is_some())
            && let Some(limited) = former::replacement(delivery, left_ms)
            && limited.change != delivery.change
            && !self.has_text_from_before(&delivery.change, left_ms).await?
        {
            *delivery = limited;
            is_missed = true;
        }
        if is_missed {
            self.missed_ms.get_or_insert(delivery.change.ts_ms);
        }
        Ok(())
    }

    /// Returns whether a change is an edit of a message that was last revised before `left_ms`.
    async fn has_text_from_before(&self, change: &Change, left_ms: u64) -> Result<bool, Refusal> {
        let Event::Revised(revised) = &change.event else { return Ok(false) };
        let seq = revised.message.seq;
        let query = Query::message_after(seq.saturating_sub(1));
        let answer = Box::pin(self.context.query(self.conversation, None, query)).await?;
        let Answer::History { messages, .. } = answer else { return Err(unexpected_answer()) };
        let message = messages.first().and_then(|it| it.event.message()).filter(|it| it.seq == seq);
        Ok(message.and_then(|it| it.revision.as_ref()).is_some_and(|it| it.ts_ms < left_ms))
    }
}

impl Search {
    /// Returns the first change that adds or removes the user. The search stops before it, so that
    /// each call gets it with the conversation's current view.
    fn advance(&mut self, changes: Vec<Delivery>, user: &UserId) -> Option<Delivery> {
        for delivery in changes {
            let change = &delivery.change;
            if change.adds(user) || change.removes(user) {
                return Some(delivery);
            }
            self.ver = change.ver;
            self.first_seq = self.first_seq.or(change.event.message().map(|message| message.seq));
        }
        None
    }
}

fn history_visibility(removal: &Delivery) -> HistoryVisibility {
    let Some(view) = &removal.view else { return HistoryVisibility::Joined };
    HistoryVisibility::find(&view.settings).unwrap_or_default()
}

/// The erasure of a conversation removes its members before its messages.
fn may_be_erased(removal: &Delivery) -> bool {
    removal.view.as_ref().is_none_or(|view| view.member_count == 0)
        || !matches!(&removal.change.event, Event::MembersChanged(it) if !it.by.is_erased())
}

fn restrict(delivery: &mut Delivery, subscription: &Subscription, first_seq: u64) {
    let viewer = Viewer { first_seq, ..subscription.viewer() };
    if let Some(replacement) = visibility::replacement(&viewer, &delivery.change) {
        delivery.change = replacement.into();
    }
}

fn hide(delivery: &mut Delivery) {
    let Change { conversation, ver, epoch, ts_ms, .. } = *delivery.change;
    delivery.change = Change { conversation, ver, epoch, ts_ms, event: Event::hidden() }.into();
}
