//! Extracts the range that a session is missing from a shared page.

use wire::command::Answer;

/// The range that a session is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gap {
    /// Messages after this `seq`, as of version `at_ver` or later.
    Messages { after: u64, at_ver: u64 },
    /// Changes after this `ver`.
    Changes { after: u64 },
}

/// The part of a page that fills a gap.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Part {
    Found(Answer),
    /// The page is too old, but a newer copy may help.
    Stale,
    /// The page ends before the gap, and a newer copy would too.
    OutOfRange,
}

impl Gap {
    /// Returns up to `limit` entries of the gap. `is_fresh` means that the page came directly from
    /// the home.
    pub(super) fn extract(self, page: &Answer, limit: u16, is_fresh: bool) -> Part {
        let limit = usize::from(limit);
        match (self, page) {
            (Self::Changes { after }, Answer::Changes { changes, head_ver }) => {
                let later = changes.iter().filter(|delivery| delivery.change.ver > after);
                let part: Vec<_> = later.take(limit).cloned().collect();
                let is_truncated = !changes.is_empty() && *head_ver > after;
                match (part.is_empty(), is_fresh) {
                    (true, false) => Part::Stale,
                    (true, true) if is_truncated => Part::OutOfRange,
                    _ => Part::Found(Answer::Changes { changes: part, head_ver: *head_ver }),
                }
            }
            (
                Self::Messages { after, at_ver },
                Answer::History { messages, head_seq, head_ver, has_more, first_seq, .. },
            ) => {
                if *head_ver < at_ver {
                    return Part::Stale;
                }
                let seq = |change: &wire::change::Change| {
                    change.event.message().map_or(0, |message| message.seq)
                };
                let later = messages.iter().filter(|change| seq(change) > after);
                let mut messages: Vec<_> = later.take(limit + 1).cloned().collect();
                if messages.is_empty() && *has_more {
                    return Part::OutOfRange;
                }
                let has_more = *has_more || messages.len() > limit;
                messages.truncate(limit);
                let (head_seq, head_ver) = (*head_seq, *head_ver);
                Part::Found(Answer::History {
                    messages,
                    head_seq,
                    head_ver,
                    has_more,
                    notes: Vec::new(),
                    first_seq: *first_seq,
                })
            }
            _ => Part::OutOfRange,
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::change::{Change, Event};
    use wire::codec::Unknown;
    use wire::command::Delivery;
    use wire::{ConversationId, ConversationKind, Durability, Epoch, RegionId, ShardId, ZoneId};

    use super::*;

    /// Builds a page of changes from a conversation at `head_ver`.
    fn page(vers: std::ops::RangeInclusive<u64>, head_ver: u64) -> Answer {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
        let change = |ver| {
            let event = Event::Unknown(Unknown::new(9_999, Vec::new()));
            let change = Change { conversation, ver, epoch: Epoch(1), ts_ms: 0, event };
            Delivery { change: change.into(), view: None, trace: None }
        };
        Answer::Changes { changes: vers.map(change).collect(), head_ver }
    }

    #[test]
    fn a_session_gets_only_the_missing_part_of_a_page_up_to_its_limit() {
        let gap = Gap::Changes { after: 57 };
        assert_eq!(gap.extract(&page(51..=70, 70), 100, false), Part::Found(page(58..=70, 70)));
        assert_eq!(gap.extract(&page(51..=70, 70), 2, true), Part::Found(page(58..=59, 70)));
    }

    #[test]
    fn a_page_that_ends_before_the_gap_is_refetched_unless_it_is_fresh() {
        let gap = Gap::Changes { after: 70 };
        assert_eq!(gap.extract(&page(51..=70, 70), 100, false), Part::Stale);
        assert_eq!(
            gap.extract(&page(51..=60, 80), 100, true),
            Part::OutOfRange,
            "truncated by size"
        );
        let empty = Answer::Changes { changes: Vec::new(), head_ver: 70 };
        assert_eq!(gap.extract(&page(51..=70, 70), 100, true), Part::Found(empty));
    }

    #[test]
    fn a_page_of_messages_must_be_at_least_as_new_as_the_pause() {
        let read = |head_ver, has_more| Answer::History {
            messages: Vec::new(),
            head_seq: 9,
            head_ver,
            has_more,
            notes: Vec::new(),
            first_seq: 1,
        };
        let gap = Gap::Messages { after: 9, at_ver: 12 };
        assert_eq!(gap.extract(&read(11, false), 100, false), Part::Stale, "an edit is missing");
        assert_eq!(gap.extract(&read(12, false), 100, false), Part::Found(read(12, false)));
        assert_eq!(gap.extract(&read(12, true), 100, true), Part::OutOfRange);
    }
}
