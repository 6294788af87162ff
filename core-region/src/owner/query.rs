//! Serves queries, either from the conversation in memory or from the projections once they have
//! caught up with the log.

use std::time::Duration;

use conversation::inbox::search::Search;
use conversation::projection::HandshakeRow;
use conversation::sequencer::Conversation;
use conversation::visibility::page::PageFilter;
use tasks::Tasks;
use wire::command::{ActivityCursor, Actor, Answer, InboxCursor, Query, Refusal, View};
use wire::limits::INBOX_PAGE_MAX;
use wire::{ConversationId, ConversationKind, ErrorCode, Slot, codec};

use super::decide::{Decider, ReplyTo};
use super::entry::Entry;
use crate::input::holder;
use crate::outbox::Outcome;
use crate::reads::following::{ActivityPage, RootsPage};
use crate::reads::inbox::Recent;
use crate::reads::reactors::ReactorsPage;
use crate::reads::receipts::ReceiptsRead;
use crate::reads::thread::ThreadPage;
use crate::reads::{LINES_MAX, Page, Read, Reads, count_fitting, page_limit};

pub(super) struct Queries {
    pub(super) reads: Reads,
    pub(super) tasks: Tasks,
}

impl Queries {
    /// Serves an authorized query. All slots before `committed` are committed. `actor` is `None` if
    /// an edge queries on its own behalf.
    ///
    /// A result may be stale. A rejection that depends on the state is final for the client, so it
    /// goes through `decider`, which confirms the term first.
    pub(super) fn serve(
        &self,
        decider: &mut Decider,
        entry: &Entry,
        to: ReplyTo,
        actor: Option<Actor>,
        mut query: Query,
        committed: Slot,
    ) {
        if let Err(refusal) = check_exists(&entry.conversation) {
            return decider.reply(entry, to, Err(refusal));
        }
        let holder = holder(actor.as_ref());
        let first_seq =
            actor.as_ref().map_or(1, |actor| entry.conversation.first_visible_seq(&actor.user));
        let visible = PageFilter::new(&mut query, holder.user.clone(), first_seq);
        let read = match plan(decider, entry, actor, query, first_seq) {
            Plan::Reply(outcome) => return to.reply(outcome),
            Plan::Confirm(outcome) => return decider.reply(entry, to, outcome),
            Plan::Read(read) => read,
        };
        if let Some(answer) = entry.recent.answer(&read) {
            return to.reply(Ok(visible.filter(answer)));
        }
        if let Some(fetch) = self.reads.fetch(to.outbox, to.rid, holder, read, visible, committed) {
            self.tasks.spawn("read", fetch);
        }
    }
}

/// How a query is served.
#[allow(clippy::large_enum_variant, reason = "a plan is consumed by its caller and never stored")]
enum Plan {
    /// Reply at once.
    Reply(Outcome),
    /// Reply after the term has been confirmed.
    Confirm(Outcome),
    /// Read from the projections.
    Read(Read),
}

/// Plans an authorized query by a reader who may see the messages from seq `from` on.
fn plan(decider: &Decider, entry: &Entry, actor: Option<Actor>, query: Query, from: u64) -> Plan {
    let (conversation, now_ms) = (entry.conversation.id(), decider.now_ms);
    let (head_seq, head_ver) = (entry.committed_seq, entry.committed_ver);
    let first_seq = entry.conversation.first_seq();
    let read = match query {
        Query::Membership => return Plan::Reply(Ok(membership(entry, actor.as_ref()))),
        Query::View { members_after } => {
            let reader = actor.as_ref().map(|actor| &actor.user);
            let view = Box::new(entry.view(decider.region, reader, members_after.as_ref()));
            return Plan::Reply(Ok(decider.in_era(Answer::View { view, created: false })));
        }
        Query::Details { members_after } => {
            let Some(actor) = actor else { return Plan::Reply(Err(unsupported())) };
            let view =
                entry.conversation.details(decider.region, &actor.user, members_after.as_ref());
            let view = Box::new(View { head_seq, head_ver, ..view });
            return Plan::Reply(Ok(decider.in_era(Answer::View { view, created: false })));
        }
        Query::Listing { is_admin } => return plan_listing(decider, entry, actor, is_admin),
        // The edge resets a client whose position is beyond the head, so these heads must not be
        // stale.
        Query::History { after: Some(after), .. } if after > head_seq => {
            let (messages, notes, has_more) = (Vec::new(), Vec::new(), false);
            let empty =
                Answer::History { messages, head_seq, head_ver, has_more, notes, first_seq };
            return Plan::Confirm(Ok(empty));
        }
        Query::History { before, after, limit, notes } => {
            let reader = actor.filter(|_| notes).map(|actor| actor.user);
            let page = Page::new(before, after, limit, (first_seq, head_seq));
            Read::History { conversation, page, reader, head_seq, head_ver }
        }
        Query::Thread { root, before, after, limit } => {
            let page = actor.and_then(|actor| {
                let (scope, bounds) = ((conversation, actor.user), (before, after, limit));
                ThreadPage::new(scope, root, bounds, (first_seq, head_seq, head_ver))
            });
            let Some(page) = page else { return Plan::Confirm(Err(no_message())) };
            Read::Thread(Box::new(page))
        }
        Query::Changes { after_ver, limit } => {
            let view = entry.outline_after(decider.region, after_ver);
            Read::Changes { conversation, after_ver, limit, head_ver, view }
        }
        Query::ChangesOf { user, after_ver } => {
            Read::ChangesOf { conversation, user, after_ver, head_ver }
        }
        Query::Handshake { ver, part } => {
            Read::Handshake(HandshakeRow::id(conversation, ver, part))
        }
        Query::Inbox { after, limit } => return plan_inbox(entry, actor, after, limit),
        Query::Recent { after, limit, read: receipts } => {
            let Some(actor) = actor else { return Plan::Reply(Err(inbox_needs_user())) };
            Read::Recent(Box::new(Recent {
                receipts,
                ..recent(entry, actor, after, limit, now_ms)
            }))
        }
        Query::Badges => {
            let Some(actor) = actor else { return Plan::Reply(Err(inbox_needs_user())) };
            Read::Badges(Box::new(recent(entry, actor, None, INBOX_PAGE_MAX, now_ms)))
        }
        Query::Threads { before, limit } => {
            let to_seq = before.map_or(head_seq, |seq| seq.saturating_sub(1).min(head_seq));
            let limit = page_limit(limit);
            Read::Threads(RootsPage { conversation, first_seq: from, to_seq, limit })
        }
        Query::ThreadStates { conversation, roots } => {
            return Plan::Reply(Ok(thread_states(entry, conversation, roots.as_deref())));
        }
        Query::FollowedThreads { after, limit } => {
            return plan_activity(entry, actor, after, limit, Read::FollowedThreads);
        }
        Query::Mentions { after, limit } => {
            return plan_activity(entry, actor, after, limit, Read::Mentions);
        }
        Query::ConversationCount => return Plan::Reply(Ok(conversation_count(entry))),
        Query::InboxEntry { candidates } => {
            return Plan::Reply(Ok(entry.conversation.inbox().find(&candidates, head_ver)));
        }
        Query::Leaves { after_ms, until_ms } => {
            return Plan::Reply(Ok(entry.conversation.inbox().leaves(after_ms, until_ms)));
        }
        Query::Receipts { seq, since_ms } => {
            let Some(actor) = actor else { return Plan::Reply(Err(inbox_needs_user())) };
            let mut read =
                ReceiptsRead::new(&entry.conversation, actor, seq, decider.world.clone());
            if let Some(since_ms) = since_ms {
                keep_recent(&mut read, entry, now_ms.saturating_sub(since_ms));
            }
            Read::Receipts(Box::new(read))
        }
        Query::Reactors { seq, emoji, after, limit } => {
            let Some(actor) = actor.filter(|_| (from..=head_seq).contains(&seq)) else {
                return Plan::Confirm(Err(no_message()));
            };
            let page = ReactorsPage { conversation, seq, emoji, after, limit };
            Read::Reactors(Box::new(page.read_by(&entry.conversation, actor, &decider.world)))
        }
        // The gate rejects unknown queries. The dispatcher serves the others, after earlier
        // decisions have been committed.
        Query::Person { .. }
        | Query::People { .. }
        | Query::Entries { .. }
        | Query::Restrictions { .. }
        | Query::Invites
        | Query::InvitePreview { .. }
        | Query::May(_)
        | Query::Successors { .. }
        | Query::CountMembers { .. }
        | Query::Arrival { .. }
        | Query::MlsGroup
        | Query::DeviceKeys { .. }
        | Query::MayAdd { .. }
        | Query::Unknown(_) => return Plan::Reply(Err(unsupported())),
    };
    Plan::Read(read)
}

fn plan_listing(decider: &Decider, entry: &Entry, actor: Option<Actor>, is_admin: bool) -> Plan {
    let Some(actor) = actor else { return Plan::Reply(Err(unsupported())) };
    let view = entry.conversation.listing(decider.region, &actor.user);
    let view =
        Box::new(View { head_seq: entry.committed_seq, head_ver: entry.committed_ver, ..view });
    let outcome = Ok(Answer::View { view, created: false });
    // The catalogs are written from an admin's view, so that must not be stale.
    if is_admin { Plan::Confirm(outcome) } else { Plan::Reply(outcome) }
}

fn recent(
    entry: &Entry,
    actor: Actor,
    after: Option<InboxCursor>,
    limit: u16,
    now_ms: u64,
) -> Recent {
    let limit = usize::from(limit.clamp(1, INBOX_PAGE_MAX));
    let search = Search::new(entry.conversation.inbox().clone(), after, limit, now_ms);
    let (stream, blocked) = (entry.conversation.id(), entry.conversation.person().blocked());
    Recent { stream, actor, blocked, receipts: Vec::new(), search, now_ms }
}

fn plan_activity(
    entry: &Entry,
    actor: Option<Actor>,
    after: Option<ActivityCursor>,
    limit: u16,
    read: fn(ActivityPage) -> Read,
) -> Plan {
    let Some(Actor { user, .. }) = actor else { return Plan::Reply(Err(inbox_needs_user())) };
    let blocked = entry.conversation.person().blocked();
    let inbox = entry.conversation.inbox().clone();
    Plan::Read(read(ActivityPage { user, blocked, inbox, after, limit: page_limit(limit) }))
}

fn thread_states(entry: &Entry, id: ConversationId, roots: Option<&[u64]>) -> Answer {
    let states = entry.conversation.inbox().threads_in(id);
    let states = states.filter(|state| roots.is_none_or(|roots| roots.contains(&state.root)));
    Answer::ThreadStates(states.copied().collect())
}

fn plan_inbox(
    entry: &Entry,
    actor: Option<Actor>,
    after: Option<ConversationId>,
    limit: u16,
) -> Plan {
    let Some(actor) = actor else { return Plan::Reply(Err(inbox_needs_user())) };
    let page = if limit == 0 { LINES_MAX } else { limit.min(INBOX_PAGE_MAX).into() };
    let (mut lines, more) = entry.conversation.inbox_items(after.as_ref(), page);
    let fitting = count_fitting(lines.iter().map(codec::size));
    let more = more || fitting < lines.len();
    lines.truncate(fitting);
    let next = lines.last().filter(|_| more).map(|line| line.conversation);
    let head_ver = entry.committed_ver;
    if limit == 0 {
        return Plan::Reply(Ok(Answer::Inbox { lines, next, head_ver }));
    }
    let blocked = entry.conversation.person().blocked();
    let inbox = entry.conversation.inbox().clone();
    Plan::Read(Read::Heads { user: actor.user, blocked, inbox, lines, next, head_ver })
}

/// Limits a read to the receipts that a session of its reader may have been sent recently.
fn keep_recent(read: &mut ReceiptsRead, entry: &Entry, within_ms: u64) {
    if !entry.conversation.shares_signals() {
        read.members = vec![read.reader.user.clone()];
    }
    let within = Duration::from_millis(within_ms);
    read.members.retain(|user| entry.receipt_times.may_have_advanced(user, within));
    read.seq = None;
}

fn conversation_count(entry: &Entry) -> Answer {
    let count = entry.conversation.inbox().count();
    Answer::ConversationCount(u32::try_from(count).unwrap_or(u32::MAX))
}

fn membership(entry: &Entry, actor: Option<&Actor>) -> Answer {
    let member = actor.and_then(|actor| entry.conversation.members().get(&actor.user));
    Answer::Membership {
        head_seq: entry.committed_seq,
        head_ver: entry.committed_ver,
        joined_seq: member.map_or(1, |member| member.joined_seq),
        visibility: entry.conversation.history_visibility(),
    }
}

fn unsupported() -> Refusal {
    Refusal::new(ErrorCode::UnknownType, "this node does not support this kind of query")
}

fn no_message() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such message")
}

fn inbox_needs_user() -> Refusal {
    Refusal::new(ErrorCode::BadRequest, "an inbox can only be read by its user")
}

fn check_exists(conversation: &Conversation) -> Result<(), Refusal> {
    let is_implicit =
        [ConversationKind::User, ConversationKind::Registry].contains(&conversation.id().kind);
    if conversation.facts().is_none() && !is_implicit {
        return Err(Refusal::new(ErrorCode::NotFound, "no such conversation"));
    }
    Ok(())
}
