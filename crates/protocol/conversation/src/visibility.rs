//! Hides the messages from before a member joined, in groups whose
//! [`HistoryVisibility`](wire::change::HistoryVisibility) is `Joined`.
//!
//! The setting is applied when reading, so changing it affects existing members too. Every function
//! takes `first_seq`, the first message that the reader may see.

pub mod withheld;

use wire::change::{Change, Event, Expired, Pinned, Revised, TableEvent, UserEvent};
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
    // Returns `None` if every pin is visible.
    let filter_pins = |pins: &[u64]| {
        let visible: Vec<u64> = pins.iter().copied().filter(|seq| *seq >= first_seq).collect();
        (visible.len() < pins.len()).then_some(visible)
    };
    let event = match &change.event {
        Event::Message(message) => hidden_if(message.seq),
        Event::Revised(revised) => hidden_if(revised.message.seq).or_else(|| {
            let pins = filter_pins(revised.pins.as_deref()?)?;
            Some(Event::Revised(Revised { pins: Some(pins), ..revised.clone() }))
        }),
        Event::Reacted(reacted) => hidden_if(reacted.seq),
        Event::Pinned(pinned) => hidden_if(pinned.seq).or_else(|| {
            let pins = filter_pins(pinned.pins.as_slice())?;
            Some(Event::Pinned(Pinned { pins, ..pinned.clone() }))
        }),
        Event::Expired(expired) => {
            let pins = filter_pins(expired.pins.as_deref()?)?;
            Some(Event::Expired(Expired { pins: Some(pins), ..expired.clone() }))
        }
        Event::Unknown(_) => change.event.deleted_reaction_seq().and_then(hidden_if),
        Event::Created(_)
        | Event::MembersChanged(_)
        | Event::SettingsChanged(_)
        | Event::InvitesChanged(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::Blocked(_)
        | Event::Scrubbed(_)
        | Event::Closed(_)
        | Event::Mls(_)
        | Event::User(
            UserEvent::Joined(_)
            | UserEvent::Left(_)
            | UserEvent::Active(_)
            | UserEvent::Consented(_)
            | UserEvent::ProfileChanged(_)
            | UserEvent::Configured(_),
        )
        | Event::Table(TableEvent::Listed(_) | TableEvent::Stored(_)) => None,
    }?;
    let Change { conversation, ver, epoch, ts_ms, .. } = *change;
    Some(Change { conversation, ver, epoch, ts_ms, event })
}

/// Returns the placeholder for a change that sends or amends a message below the retention floor.
#[must_use]
pub fn expired_placeholder(change: &Change, first_seq: u64) -> Option<Change> {
    let hidden = replacement(change, first_seq).filter(|it| it.event.is_hidden())?;
    Some(match change.event.message() {
        Some(message) => Change { event: Event::expired_message(message.seq), ..hidden },
        None => hidden,
    })
}

/// Returns whether the query pages towards newer messages.
#[must_use]
pub fn is_forward(query: &Query) -> bool {
    matches!(query, Query::History { after: Some(_), .. } | Query::Thread { after: Some(_), .. })
}

#[cfg(test)]
mod tests {
    use wire::change::Message;
    use wire::codec::UnknownFields;
    use wire::command::Delivery;
    use wire::message::Draft;
    use wire::{
        ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, RegionId, ShardId,
        UserId, ZoneId,
    };

    use super::*;

    fn change(event: Event) -> Change {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
        Change { conversation, ver: 9, epoch: Epoch(1), ts_ms: 1, event }
    }

    fn message(seq: u64) -> Message {
        Message {
            seq,
            sender: UserId::new("ann").unwrap(),
            device: None,
            draft: Draft::text(ClientMsgId::new("c").unwrap(), "hello"),
            recovered: false,
            reply_no: None,
            withheld_from: None,
            revision: None,
            unknown: UnknownFields::default(),
        }
    }

    fn sent(seq: u64) -> Change {
        change(Event::Message(message(seq)))
    }

    fn revised(seq: u64, pins: Option<Vec<u64>>) -> Change {
        change(Event::Revised(Revised {
            message: message(seq),
            sent_ver: 1,
            sent_epoch: Epoch(1),
            sent_ts_ms: 1,
            client_msg_id: ClientMsgId::new("e").unwrap(),
            fingerprint: 0,
            pins,
            detached: Vec::new(),
            recovered_from: None,
        }))
    }

    fn pinned(seq: u64, pins: Vec<u64>) -> Change {
        change(Event::Pinned(Pinned {
            seq,
            by: UserId::new("ann").unwrap(),
            pinned: true,
            pins,
            author: UserId::new("ann").unwrap(),
            sent_as: ClientMsgId::new("c").unwrap(),
            recovered_from: None,
        }))
    }

    fn history(seqs: &[u64], has_more: bool) -> Answer {
        let messages = seqs.iter().map(|seq| sent(*seq).into()).collect();
        Answer::History {
            messages,
            head_seq: 9,
            head_ver: 9,
            has_more,
            notes: Vec::new(),
            first_seq: 1,
        }
    }

    #[test]
    fn only_changes_to_earlier_messages_are_hidden() {
        for original in
            [sent(3), revised(3, None), pinned(3, vec![3]), change(Event::deleted_reaction(3))]
        {
            assert_eq!(replacement(&original, 4), Some(change(Event::hidden())));
            assert_eq!(replacement(&original, 3), None);
        }
    }

    #[test]
    fn lists_of_pins_omit_hidden_messages() {
        assert_eq!(replacement(&pinned(5, vec![1, 5]), 4), Some(pinned(5, vec![5])));
        assert_eq!(replacement(&revised(5, Some(vec![1, 4])), 4), Some(revised(5, Some(vec![4]))));
        assert_eq!(replacement(&revised(5, Some(vec![4])), 4), None);
    }

    #[test]
    fn paging_backwards_ends_at_the_first_visible_message() {
        for (mut answer, is_forward, expected) in [
            (history(&[3, 4, 5], true), false, history(&[4, 5], false)),
            (history(&[5, 6], true), false, history(&[5, 6], true)),
            (history(&[4, 5], true), true, history(&[4, 5], true)),
        ] {
            filter_answer(&mut answer, is_forward, 4);
            assert_eq!(answer, expected);
        }
    }

    #[test]
    fn a_page_of_changes_keeps_a_placeholder_for_each_hidden_change() {
        let page = |first: Change| {
            let changes =
                [first, sent(4)].map(|it| Delivery { change: it.into(), view: None, trace: None });
            Answer::Changes { changes: Vec::from(changes), head_ver: 9 }
        };
        let mut answer = page(sent(3));
        filter_answer(&mut answer, true, 4);
        assert_eq!(answer, page(change(Event::hidden())));
    }
}
