//! Serves queries, either from the conversation in memory or from the projections once they have
//! caught up with the log.

use conversation::inbox::search::Search;
use conversation::sequencer::Conversation;
use conversation::visibility;
use tasks::Tasks;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::limits::INBOX_PAGE_MAX;
use wire::{ConversationId, ConversationKind, ErrorCode, RegionId, Slot, UserId, codec};

use super::decide::{Decider, ReplyTo};
use super::entry::Entry;
use crate::input::holder;
use crate::reads::inbox::Recent;
use crate::reads::reactors::ReactorsPage;
use crate::reads::thread::ThreadPage;
use crate::reads::{LINES_MAX, Page, Read, Reads, Visible, count_fitting};

pub(super) struct Queries {
    pub(super) region: RegionId,
    pub(super) reads: Reads,
    pub(super) tasks: Tasks,
}

impl Queries {
    /// Serves a query. All slots before `committed` are committed, and `now_ms` is the current
    /// time. `actor` is `None` if an edge queries on its own behalf.
    ///
    /// A result may be stale. A rejection that depends on the state is final for the client, so it
    /// goes through `decider`, which confirms the term first.
    pub(super) fn serve(
        &self,
        decider: &mut Decider,
        entry: &Entry,
        to: ReplyTo,
        (actor, conversation): (Option<Actor>, ConversationId),
        mut query: Query,
        (committed, now_ms): (Slot, u64),
    ) {
        if let Err(refusal) = check_readable(&entry.conversation, actor.as_ref()) {
            return decider.reply(entry, to, Err(refusal));
        }
        let (head_seq, head_ver) = (entry.committed_seq, entry.committed_ver);
        let holder = holder(actor.as_ref());
        let first_seq =
            actor.as_ref().map_or(1, |actor| entry.conversation.first_visible_seq(&actor.user));
        visibility::narrow_query(&mut query, first_seq);
        let visible = Visible { first_seq, is_forward: visibility::is_forward(&query) };
        let read = match query {
            Query::Membership => return to.reply(Ok(membership(entry, actor.as_ref()))),
            Query::View { members_after } => {
                let reader = actor.as_ref().map(|actor| &actor.user);
                let view = Box::new(entry.view(self.region, reader, members_after.as_ref()));
                return to.reply(Ok(Answer::View { view, created: false }));
            }
            // The edge resets a client whose position is beyond the head, so these heads must not be
            // stale.
            Query::History { after: Some(after), .. } if after > head_seq => {
                let (messages, notes, has_more) = (Vec::new(), Vec::new(), false);
                let empty = Answer::History { messages, head_seq, head_ver, has_more, notes };
                return decider.reply(entry, to, Ok(empty));
            }
            Query::History { before, after, limit, notes } => {
                let reader = actor.filter(|_| notes).map(|actor| actor.user);
                let page = Page::new(before, after, limit, head_seq);
                Read::History { conversation, page, reader, head_seq, head_ver }
            }
            Query::Thread { root, before, after, limit } => {
                let page = actor.and_then(|actor| {
                    let (scope, bounds) = ((conversation, actor.user), (before, after, limit));
                    ThreadPage::new(scope, root, bounds, (head_seq, head_ver))
                });
                let Some(page) = page else {
                    return decider.reply(entry, to, Err(no_message()));
                };
                Read::Thread(Box::new(page))
            }
            Query::Changes { after_ver, limit } => {
                let view = entry.outline_after(self.region, after_ver);
                Read::Changes { conversation, after_ver, limit, head_ver, view }
            }
            Query::Inbox { after, limit } => {
                let Some(actor) = actor else { return to.reply(Err(inbox_needs_user())) };
                let page = if limit == 0 { LINES_MAX } else { limit.min(INBOX_PAGE_MAX).into() };
                let (mut lines, more) = entry.conversation.inbox_items(after.as_ref(), page);
                let fitting = count_fitting(lines.iter().map(codec::size));
                let more = more || fitting < lines.len();
                lines.truncate(fitting);
                let next = lines.last().filter(|_| more).map(|line| line.conversation);
                if limit == 0 {
                    return to.reply(Ok(Answer::Inbox { lines, next, head_ver }));
                }
                let blocked = entry.conversation.person().blocked();
                Read::Heads { user: actor.user, blocked, lines, next, head_ver }
            }
            Query::Recent { after, limit } => {
                let Some(actor) = actor else { return to.reply(Err(inbox_needs_user())) };
                let limit = usize::from(limit.clamp(1, INBOX_PAGE_MAX));
                let inbox = entry.conversation.inbox().clone();
                let search = Search::new(inbox, after, limit);
                let (stream, blocked) = (conversation, entry.conversation.person().blocked());
                Read::Recent(Box::new(Recent { stream, actor, blocked, search, now_ms }))
            }
            Query::ConversationCount => {
                let count = entry.conversation.inbox().count();
                let count = u32::try_from(count).unwrap_or(u32::MAX);
                return to.reply(Ok(Answer::ConversationCount(count)));
            }
            Query::Receipts { seq } => {
                let Some(actor) = actor else { return to.reply(Err(inbox_needs_user())) };
                receipts(&entry.conversation, actor.user, seq)
            }
            Query::Reactors { seq, emoji, after, limit } => {
                let Some(actor) = actor.filter(|_| (first_seq..=head_seq).contains(&seq)) else {
                    return decider.reply(entry, to, Err(no_message()));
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
            | Query::MayPost
            | Query::MayAdd { .. }
            | Query::Unknown(_) => {
                let message = "this node does not support this kind of query";
                return to.reply(Err(Refusal::new(ErrorCode::UnknownType, message)));
            }
        };
        if let Some(fetch) = self.reads.fetch(to.outbox, to.rid, holder, (read, visible), committed)
        {
            self.tasks.spawn("read", fetch);
        }
    }
}

/// Builds the read for a receipts query. In a channel it covers only the reader's own receipts, and
/// has no read count.
fn receipts(state: &Conversation, reader: UserId, seq: Option<u64>) -> Read {
    let conversation = state.id();
    if conversation.kind == ConversationKind::Channel {
        return Read::Receipts { conversation, members: vec![reader.clone()], reader, seq: None };
    }
    Read::Receipts { conversation, reader, members: state.members().keys().cloned().collect(), seq }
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

fn no_message() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such message")
}

fn inbox_needs_user() -> Refusal {
    Refusal::new(ErrorCode::BadRequest, "an inbox can only be read by its user")
}

fn check_readable(conversation: &Conversation, actor: Option<&Actor>) -> Result<(), Refusal> {
    match actor {
        Some(actor) => conversation.readable_by(&actor.tenant, &actor.user),
        None if conversation.facts().is_none()
            && conversation.id().kind != ConversationKind::User =>
        {
            Err(Refusal::new(ErrorCode::NotFound, "no such conversation"))
        }
        None => Ok(()),
    }
}
