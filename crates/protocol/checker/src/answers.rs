//! Checks that rejections and responses to requests without effect are linearizable.
//!
//! Such a response makes a [`Claim`] about the conversation. The claim must hold at some `ver` of
//! the committed history that the request could have observed: not before a change that was
//! acknowledged before the request was sent, and before every change that was requested only after
//! the response arrived.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use wire::change::{Change, Event};
use wire::{ConversationId, UserId};

/// What a response states about a conversation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The message has not been sent yet, or is deleted.
    NoMessage { seq: u64 },
    /// The message is not pinned.
    NotPinned { seq: u64 },
    /// The user is, or is not, a member.
    Membership { user: UserId, is_member: bool },
}

/// The time from sending a request to receiving its response, in milliseconds on a clock that all
/// clients share.
pub type Span = RangeInclusive<u64>;

/// Collects acknowledgements and claims, to be checked against the committed history. Only use it
/// for conversations that cannot fork.
#[derive(Debug, Default)]
pub struct Answers {
    conversations: BTreeMap<ConversationId, Responses>,
}

#[derive(Debug, Default)]
struct Responses {
    /// The `ver` of each acknowledged change, and the span of its request.
    acks: Vec<(u64, Span)>,
    claims: Vec<(Claim, Span)>,
}

impl Answers {
    /// Records that a request was acknowledged as the change `ver`.
    pub fn acked(&mut self, conversation: ConversationId, ver: u64, span: Span) {
        self.conversations.entry(conversation).or_default().acks.push((ver, span));
    }

    /// Records the claim of a final response.
    pub fn claimed(&mut self, conversation: ConversationId, claim: Claim, span: Span) {
        self.conversations.entry(conversation).or_default().claims.push((claim, span));
    }

    /// Describes the claims that contradict `log`, which holds the conversation's changes from
    /// `ver` 1 on, including all that were acknowledged.
    #[must_use]
    pub fn check(&self, conversation: ConversationId, log: &[Change]) -> Vec<String> {
        let Some(Responses { acks, claims }) = self.conversations.get(&conversation) else {
            return Vec::new();
        };
        let violation = |(claim, span): &(Claim, Span)| {
            let earlier = acks.iter().filter(|(_, ack)| ack.end() < span.start());
            let later = acks.iter().filter(|(_, ack)| ack.start() > span.end());
            let first = earlier.map(|(ver, _)| *ver).max().unwrap_or(1);
            let last = later.map(|(ver, _)| ver.saturating_sub(1)).min().unwrap_or(u64::MAX);
            (!claim.holds_within(log, &(first..=last))).then(|| {
                let last = last.min(log.len() as u64);
                format!("{claim:?} is false in {conversation} from ver {first} to ver {last}")
            })
        };
        claims.iter().filter_map(violation).collect()
    }
}

impl Claim {
    fn holds_within(&self, log: &[Change], vers: &RangeInclusive<u64>) -> bool {
        let mut holds = !matches!(self, Self::Membership { is_member: true, .. });
        log.iter().take_while(|change| change.ver <= *vers.end()).any(|change| {
            holds = self.after(&change.event).unwrap_or(holds);
            holds && vers.contains(&change.ver)
        })
    }

    /// Returns whether the claim holds after an event, or `None` if the event does not affect it.
    fn after(&self, event: &Event) -> Option<bool> {
        match (self, event) {
            (Self::NoMessage { seq }, Event::Message(message)) if message.seq == *seq => {
                // A stranded message can be recovered as already deleted.
                Some(message.recovered && message.is_deleted())
            }
            (Self::NoMessage { seq }, Event::Revised(revised)) if revised.message.seq == *seq => {
                Some(revised.message.is_deleted())
            }
            (Self::NotPinned { seq }, Event::Pinned(pinned)) => Some(!pinned.pins.contains(seq)),
            (Self::NotPinned { seq }, Event::Revised(revised)) => {
                revised.pins.as_ref().map(|pins| !pins.contains(seq))
            }
            (Self::Membership { user, is_member }, Event::Created(created)) => {
                Some(created.members.iter().any(|(member, _)| member == user) == *is_member)
            }
            (Self::Membership { user, is_member }, Event::MembersChanged(changed)) => {
                let is_added = changed.added.iter().any(|(member, _)| member == user);
                (is_added || changed.removed.contains(user)).then_some(is_added == *is_member)
            }
            (Self::NoMessage { .. } | Self::NotPinned { .. } | Self::Membership { .. }, _) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::change::{Created, Message, Role};
    use wire::command::Draft;
    use wire::{ClientMsgId, Epoch, TenantId};

    use super::*;
    use crate::tests::conversation;

    fn ann() -> UserId {
        UserId::new("ann").unwrap()
    }

    /// Checks a claim against a group whose only message was sent at 100 ms and acknowledged at
    /// 200 ms.
    fn is_accepted(claim: Claim, span: Span) -> bool {
        let (tenant, members) = (TenantId::new("demo").unwrap(), vec![(ann(), Role::Owner)]);
        let created = Event::Created(Created {
            tenant,
            name: None,
            by: ann(),
            members,
            follows_members: false,
        });
        let message = Event::Message(Message {
            seq: 1,
            sender: ann(),
            device: None,
            draft: Draft::text(ClientMsgId::new("m").unwrap(), "hi"),
            recovered: false,
            reply_no: None,
            withheld_from: None,
            revision: None,
            unknown: Default::default(),
        });
        let conversation = conversation();
        let change = |ver, event| Change { conversation, ver, epoch: Epoch(1), ts_ms: 0, event };
        let mut answers = Answers::default();
        answers.acked(conversation, 2, 100..=200);
        answers.claimed(conversation, claim, span);
        answers.check(conversation, &[change(1, created), change(2, message)]).is_empty()
    }

    #[test]
    fn a_rejection_may_not_ignore_a_change_that_was_acknowledged_before_the_request() {
        assert!(is_accepted(Claim::NoMessage { seq: 1 }, 10..=20));
        assert!(is_accepted(Claim::NoMessage { seq: 1 }, 150..=300), "the two are concurrent");
        assert!(!is_accepted(Claim::NoMessage { seq: 1 }, 201..=300));
        assert!(is_accepted(Claim::NoMessage { seq: 2 }, 201..=300));
    }

    #[test]
    fn a_claim_about_membership_must_match_the_history() {
        assert!(is_accepted(Claim::Membership { user: ann(), is_member: true }, 10..=20));
        assert!(!is_accepted(Claim::Membership { user: ann(), is_member: false }, 10..=20));
    }
}
