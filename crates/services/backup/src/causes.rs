//! The dependencies between shards. A change names the changes that were committed before it in
//! other shards, so that a cut can include them whatever the clocks show.

use conversation::sequencer::placed_direct;
use wire::change::{Change, Event, UserEvent};
use wire::{ConversationId, ConversationKind};

/// Numbers the changes of a conversation.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Counter {
    Ver(ConversationId),
    Seq(ConversationId),
    /// Has only the entry of a pair record that names this direct conversation.
    Placement(ConversationId),
}

/// Returns the numbers by which other changes can name this one.
pub(crate) fn numbers(change: &Change) -> impl Iterator<Item = (Counter, u64)> + use<> {
    let id = change.conversation;
    let entry = change.event.stored().filter(|_| id.kind == ConversationKind::Direct);
    let placement = entry.and_then(placed_direct).map(|placed| (Counter::Placement(placed), 0));
    let seq = change.event.message().map(|message| (Counter::Seq(id), message.seq));
    [Some((Counter::Ver(id), change.ver)), seq, placement].into_iter().flatten()
}

/// Returns the numbers up to which the changes of each counter must accompany this one.
pub(crate) fn causes(change: &Change) -> Vec<(Counter, u64)> {
    let id = change.conversation;
    if matches!(change.event, Event::MovedIn(_)) {
        return vec![(Counter::Ver(id), change.ver - 1)];
    }
    if id.kind == ConversationKind::Direct && matches!(change.event, Event::Created(_)) {
        return vec![(Counter::Placement(id), 0)];
    }
    let Event::User(event) = &change.event else { return Vec::new() };
    let (conversation, ver) = match event {
        UserEvent::Joined(it) => (it.conversation, it.at_ver),
        UserEvent::Left(it) => (it.conversation, it.at_ver),
        UserEvent::Consented(it) => (it.conversation, it.since.ver),
        UserEvent::Mentioned(it) => (it.conversation, it.at.ver),
        UserEvent::ThreadChanged(it) => (it.state.conversation, it.state.at.ver),
        UserEvent::Active(active) => {
            let all = active.conversations.iter();
            return all.map(|it| (Counter::Seq(it.conversation), it.seq)).collect();
        }
        UserEvent::ProfileChanged(_) | UserEvent::Configured(_) => return Vec::new(),
    };
    vec![(Counter::Ver(conversation), ver)]
}
