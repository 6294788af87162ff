//! A conversation as its members see it.

use std::ops::Bound;

use wire::command::{Answer, InboxItem, InboxPreview, MemberView, View};
use wire::limits::MEMBERS_PER_PAGE;
use wire::{ConversationId, ConversationKind, Durability, RegionId, UserId};

use super::{Conversation, Member, Outcome};

impl Conversation {
    /// The view for `reader`, served by `acting`: one page of members, after `members_after`. A
    /// channel shows the reader alone.
    #[must_use]
    pub fn view(
        &self,
        acting: RegionId,
        reader: Option<&UserId>,
        members_after: Option<&UserId>,
    ) -> View {
        let shown = |(user, member): (&UserId, &Member)| MemberView {
            user_id: user.clone(),
            role: member.role,
            joined_seq: member.joined_seq,
        };
        if self.id.kind == ConversationKind::Channel {
            let own = reader.and_then(|reader| self.members.get_key_value(reader));
            return View { members: own.map(shown).into_iter().collect(), ..self.outline(acting) };
        }
        let from = members_after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut rest = self.members.range::<UserId, _>((from, Bound::Unbounded));
        let members: Vec<MemberView> = rest.by_ref().take(MEMBERS_PER_PAGE).map(shown).collect();
        let more = rest.next().is_some();
        View {
            members_next: if more { members.last().map(|last| last.user_id.clone()) } else { None },
            members,
            ..self.outline(acting)
        }
    }

    /// As [`Conversation::view`] without a member: it travels with changes, to everyone.
    #[must_use]
    pub fn outline(&self, acting: RegionId) -> View {
        View {
            conversation: self.id,
            name: self.name(),
            acting_region: acting,
            epoch: self.last_epoch,
            head_seq: self.head_seq,
            head_ver: self.head_ver,
            members: Vec::new(),
            members_next: None,
            member_count: u32::try_from(self.members.len()).unwrap_or(u32::MAX),
            settings: self.settings.list(),
            pins: self.pins.clone(),
        }
    }

    /// The answer to a user, or to a node, from the state as it is now.
    #[must_use]
    pub fn answer(&self, outcome: Outcome, acting: RegionId, to: Option<&UserId>) -> Answer {
        match outcome {
            Outcome::Ack(ack) => Answer::Ack(ack),
            Outcome::View { created } => {
                Answer::View { view: Box::new(self.view(acting, to, None)), created }
            }
            Outcome::Noted => Answer::Noted,
            Outcome::Invited { expires_at_ms } => Answer::Invited { expires_at_ms },
            Outcome::Person => Answer::Person(Box::new(self.person.view(true))),
            Outcome::Blocked(since) => Answer::Blocked { since },
            Outcome::Configured(conversation) => {
                Answer::Configured(self.inbox.settings(&conversation))
            }
            Outcome::Moving(to) => Answer::Moving(to),
            // The driver of a single-region shard knows which regions have the slot. An arrival
            // that is not yet everywhere is offered again.
            Outcome::TransferAccepted => Answer::TransferAccepted {
                everywhere: self.id.shard.durability == Durability::MultiRegion,
            },
        }
    }

    /// For a user stream: the user's conversations in the order of ids, at most `limit` (0: all)
    /// after `after`, and whether there are more. Other shards know heads and read cursors, so the
    /// caller fills them in. Here they are as if nothing had been written since the user joined.
    #[must_use]
    pub fn inbox_lines(
        &self,
        after: Option<&ConversationId>,
        limit: usize,
    ) -> (Vec<InboxItem>, bool) {
        let mut rest = self.inbox.in_order_of_ids(after);
        let limit = if limit == 0 { usize::MAX } else { limit };
        let lines = rest
            .by_ref()
            .take(limit)
            .map(|(conversation, join)| InboxItem {
                conversation,
                name: join.name.clone(),
                at_ver: join.at_ver,
                joined_seq: join.joined_seq,
                head_seq: 0,
                read_seq: join.joined_seq.saturating_sub(1),
                last_ts_ms: join.joined_ms,
                preview: InboxPreview::default(),
                settings: self.inbox.settings(&conversation),
            })
            .collect();
        (lines, rest.next().is_some())
    }
}
