//! Builds the views of a conversation that are returned to its members.

use std::ops::Bound;

use wire::change::Role;
use wire::command::{Answer, InboxItem, InboxPreview, MemberView, View};
use wire::limits::MEMBERS_PER_PAGE;
use wire::{ConversationId, ConversationKind, Durability, RegionId, UserId};

use super::{Conversation, Member, Outcome};

impl Conversation {
    /// Returns the view for `reader` as served by region `acting`, with one page of members after
    /// `members_after`. For a channel, the only member listed is the reader.
    #[must_use]
    pub fn view(
        &self,
        acting: RegionId,
        reader: Option<&UserId>,
        members_after: Option<&UserId>,
    ) -> View {
        let mut outline = self.outline(acting);
        let first_seq = reader.map_or(1, |reader| self.first_visible_seq(reader));
        outline.pins.retain(|seq| *seq >= first_seq);
        if self.id.kind == ConversationKind::Channel {
            let own = reader.and_then(|reader| self.members.get_key_value(reader));
            return View { members: own.map(member_view).into_iter().collect(), ..outline };
        }
        self.with_members(outline, members_after, |_, _| true)
    }

    /// Like [`Conversation::view`], for a tenant admin. A channel also lists its owners and admins,
    /// and for `app:` all its members.
    #[must_use]
    pub fn details(
        &self,
        acting: RegionId,
        reader: &UserId,
        members_after: Option<&UserId>,
    ) -> View {
        let mut view = self.view(acting, Some(reader), members_after);
        if self.role_of(reader).is_none() {
            view.pins.clear();
        }
        if self.id.kind != ConversationKind::Channel {
            return view;
        }
        self.with_members(view, members_after, |user, member| {
            member.role != Role::Member || user == reader || reader.is_app()
        })
    }

    /// Handles [`Query::Listing`](wire::command::Query::Listing).
    #[must_use]
    pub fn listing(&self, acting: RegionId, reader: &UserId) -> View {
        let own = self.members.get_key_value(reader).map(member_view);
        View { members: Vec::from_iter(own), pins: Vec::new(), ..self.outline(acting) }
    }

    /// Fills a view with one page of the members for whom `is_listed` is true.
    fn with_members(
        &self,
        outline: View,
        after: Option<&UserId>,
        is_listed: impl Fn(&UserId, &Member) -> bool,
    ) -> View {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.members.range::<UserId, _>((from, Bound::Unbounded));
        let mut rest = rest.filter(|(user, member)| is_listed(user, member));
        let members: Vec<MemberView> =
            rest.by_ref().take(MEMBERS_PER_PAGE).map(member_view).collect();
        let members_next = rest.next().and(members.last()).map(|last| last.user_id.clone());
        View { members, members_next, ..outline }
    }

    /// Like [`Conversation::view`], but without any members, so that it can be sent to everyone
    /// along with changes.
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
            first_seq: self.first_seq,
            follows_members: self.follows_members(),
            named_ms: self.named_ms,
        }
    }

    /// Builds the response to a user or node from the current state.
    #[must_use]
    pub fn answer(&self, outcome: Outcome, acting: RegionId, to: Option<&UserId>) -> Answer {
        match outcome {
            Outcome::Ack(ack) => Answer::Ack(ack),
            Outcome::View { created } => {
                Answer::View { view: Box::new(self.view(acting, to, None)), created }
            }
            Outcome::Noted => Answer::Noted,
            Outcome::Invited { expires_at_ms } => Answer::Invited { expires_at_ms },
            Outcome::Person => Answer::Person(Box::new(self.person_view(true))),
            Outcome::Blocked(since) => Answer::Blocked { since },
            Outcome::Direct { is_new } => self.direct_answer(is_new),
            Outcome::Configured(conversation) => {
                Answer::Configured(self.inbox.settings(&conversation))
            }
            Outcome::Split(child) => Answer::Split(child),
            Outcome::Moving(to) => Answer::Moving(to),
            // For a single-region shard, only the driver knows which regions have the slot. The
            // transfer is offered again until its arrival is replicated everywhere.
            Outcome::TransferAccepted => Answer::TransferAccepted {
                everywhere: self.id.shard.durability == Durability::MultiRegion,
            },
        }
    }

    /// Returns up to `limit` of a user stream's conversations after `after`, ordered by id, and
    /// whether there are more. A `limit` of 0 means no limit.
    ///
    /// Heads and read cursors are stored in other shards, so the caller must fill them in. The
    /// values returned here assume that nothing was sent since the user joined.
    #[must_use]
    pub fn inbox_items(
        &self,
        after: Option<&ConversationId>,
        limit: usize,
    ) -> (Vec<InboxItem>, bool) {
        let mut rest = self.inbox.iter_by_id(after);
        let limit = if limit == 0 { usize::MAX } else { limit };
        let items = rest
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
                preview_ver: 0,
            })
            .collect();
        (items, rest.next().is_some())
    }
}

fn member_view((user, member): (&UserId, &Member)) -> MemberView {
    MemberView { user_id: user.clone(), role: member.role, joined_seq: member.joined_seq }
}
