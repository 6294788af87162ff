//! Hides the messages from before a member joined, in groups whose
//! [`HistoryVisibility`](wire::change::HistoryVisibility) is `Joined`.
//!
//! The setting is applied when reading, so changing it affects existing members too. Every function
//! takes `first_seq`, the first message that the reader may see.

use wire::change::{Change, Event, Pinned};
use wire::command::{Answer, Query};

/// Moves the start of a forward page past the hidden messages.
pub fn narrow_query(query: &mut Query, first_seq: u64) {
    if let Query::History { after: Some(after), .. } | Query::Thread { after: Some(after), .. } =
        query
    {
        *after = first_seq.saturating_sub(1).max(*after);
    }
}

/// Removes the hidden messages from the response to a [narrowed](narrow_query) query.
pub fn filter_answer(answer: &mut Answer, is_forward: bool, first_seq: u64) {
    if first_seq <= 1 {
        return;
    }
    if let Answer::History { messages, notes, has_more, .. } = answer {
        let seq = |change: &Change| change.event.message().map_or(0, |message| message.seq);
        if !is_forward && messages.first().is_some_and(|oldest| seq(oldest) <= first_seq) {
            *has_more = false;
        }
        messages.retain(|change| seq(change) >= first_seq);
        notes.retain(|notes| notes.seq >= first_seq);
    } else if let Answer::Changes { changes, .. } = answer {
        for delivery in changes {
            if let Some(replacement) = replacement(&delivery.change, first_seq) {
                delivery.change = replacement.into();
            }
        }
    }
}

/// Returns the change that the reader receives instead, if this one concerns a hidden message. It
/// has the same `ver`, because a missing `ver` would look like a lost change.
#[must_use]
pub fn replacement(change: &Change, first_seq: u64) -> Option<Change> {
    let hidden_if = |seq: u64| (seq < first_seq).then(Event::hidden);
    let event = match &change.event {
        Event::Message(message) => hidden_if(message.seq),
        Event::Revised(revised) => hidden_if(revised.message.seq),
        Event::Reacted(reacted) => hidden_if(reacted.seq),
        Event::Pinned(pinned) => hidden_if(pinned.seq).or_else(|| {
            let pins: Vec<u64> =
                pinned.pins.iter().copied().filter(|it| *it >= first_seq).collect();
            (pins != pinned.pins).then(|| Event::Pinned(Pinned { pins, ..pinned.clone() }))
        }),
        Event::Created(_)
        | Event::MembersChanged(_)
        | Event::SettingsChanged(_)
        | Event::InvitesChanged(_)
        | Event::Joined(_)
        | Event::Left(_)
        | Event::Active(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::ProfileChanged(_)
        | Event::Blocked(_)
        | Event::Configured(_)
        | Event::Listed(_)
        | Event::Stored(_)
        | Event::Unknown(_) => None,
    }?;
    let Change { conversation, ver, epoch, ts_ms, .. } = *change;
    Some(Change { conversation, ver, epoch, ts_ms, event })
}

/// Returns whether the query pages towards newer messages.
#[must_use]
pub fn is_forward(query: &Query) -> bool {
    matches!(query, Query::History { after: Some(_), .. } | Query::Thread { after: Some(_), .. })
}
