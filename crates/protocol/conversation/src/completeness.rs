//! Checks whether a region has every row for a range of a conversation.
//!
//! Rows replicate to the regions of a zone in any order, and a region that was unreachable may be
//! missing some for a long time. Changes are numbered without gaps, so a page read from a single
//! region can be proven complete by checking the changes that follow it.

use std::collections::BTreeMap;

use wire::Epoch;
use wire::change::{Change, Event, HistoryVisibility, Recorded};
use wire::command::Actor;

use crate::projection::{ChangeContent, ChangeEntry};
use crate::scrub::erased_count;
use crate::shard::Starts;

/// A range of consecutive changes of a conversation. Change rows are never removed, so once a
/// region has the whole range, the range stays complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeRange {
    /// Start of the range, exclusive.
    pub after_ver: u64,
    /// End of the range, inclusive.
    pub to_ver: u64,
}

impl ChangeRange {
    /// Returns the number of changes in the range.
    #[must_use]
    pub fn count(self) -> u64 {
        self.to_ver.saturating_sub(self.after_ver)
    }

    /// Returns the parts of `other` that lie before and after this range, and the union of both
    /// ranges. Returns `None` if there is a gap between them.
    #[must_use]
    pub fn join(self, other: Self) -> Option<([Self; 2], Self)> {
        let touches = other.after_ver <= self.to_ver && self.after_ver <= other.to_ver;
        let before = Self { after_ver: other.after_ver, to_ver: self.after_ver };
        let after = Self { after_ver: self.to_ver, to_ver: other.to_ver };
        let merged = Self {
            after_ver: self.after_ver.min(other.after_ver),
            to_ver: self.to_ver.max(other.to_ver),
        };
        touches.then_some(([before, after], merged))
    }
}

/// A position in a conversation, and whether a particular user is a member there. The default is
/// the position before the first change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reader {
    pub ver: u64,
    /// The seq of the last message up to `ver`.
    pub seq: u64,
    /// The shard's epoch at the change `ver`.
    pub epoch: Epoch,
    /// Also true for `app:` wherever it may read.
    pub is_member: bool,
    /// The seq of the first message since the user joined, or 0 for an initial member.
    pub joined_seq: u64,
    pub visibility: HistoryVisibility,
}

impl Reader {
    /// Advances over the changes that follow this position. Membership is derived from the changes
    /// alone, because a region may lack the member row that a removal wrote.
    ///
    /// Stops before a change that it cannot interpret or that `starts` does not own.
    #[must_use]
    pub fn advance(
        mut self,
        actor: &Actor,
        entries: &[ChangeEntry],
        starts: Option<&Starts>,
    ) -> Self {
        for entry in entries.iter().take_while(|it| starts.is_none_or(|starts| starts.owns(it.at)))
        {
            match &entry.content {
                ChangeContent::Message(seq) => self.seq = *seq,
                ChangeContent::Revised(..) => {}
                ChangeContent::Change(change) => {
                    if let Event::Created(created) = &change.event {
                        // User ids are unique only within a tenant.
                        if created.tenant != actor.tenant {
                            break;
                        }
                        let is_app = actor.is_app() && !change.conversation.is_encrypted();
                        self.is_member =
                            is_app || created.members.iter().any(|(user, _)| *user == actor.user);
                    } else if let Event::MembersChanged(changed) = &change.event {
                        if changed.added.iter().any(|(user, _)| *user == actor.user) {
                            (self.is_member, self.joined_seq) = (true, changed.head_seq + 1);
                        }
                        self.is_member &= !changed.removed.contains(&actor.user);
                    } else if let Event::SettingsChanged(changed) = &change.event {
                        self.visibility =
                            HistoryVisibility::find(&changed.settings).unwrap_or(self.visibility);
                    } else if matches!(change.event, Event::Closed(_)) {
                        self.is_member = false;
                    } else if change.event.is_hidden() {
                        self.seq = change.event.expired_seq().unwrap_or(self.seq);
                    } else if matches!(change.event, Event::Unknown(_)) {
                        break;
                    }
                }
            }
            (self.ver, self.epoch) = (self.ver + 1, entry.at.epoch);
        }
        self
    }
}

/// The earlier changes in which one scrub replaced a user id.
#[derive(Clone, Copy, Debug)]
pub struct Anonymized<'a> {
    /// A range that contains all of them.
    pub range: ChangeRange,
    counts: &'a [(u64, u32)],
    ts_ms: u64,
}

impl<'a> Anonymized<'a> {
    /// Returns `None` unless the entry is such a scrub.
    #[must_use]
    pub fn of(entry: &'a ChangeEntry) -> Option<Self> {
        let ChangeContent::Change(change) = &entry.content else { return None };
        let Event::Scrubbed(scrubbed) = &change.event else { return None };
        let counts = scrubbed.anonymized.as_slice();
        let range = ChangeRange { after_ver: counts.first()?.0 - 1, to_ver: counts.last()?.0 };
        Some(Self { range, counts, ts_ms: change.ts_ms })
    }

    /// Returns whether `changes`, which were read for [`Anonymized::range`], reflect the scrub.
    #[must_use]
    pub fn is_applied_to(&self, changes: &[Recorded]) -> bool {
        let is_rewritten = |Change { event, .. }: &Change, count| {
            let revision = event.message().and_then(|message| message.revision.as_ref());
            erased_count(event) >= count
                || revision.is_some_and(|revision| revision.ts_ms > self.ts_ms)
                || matches!(event, Event::Scrubbed(_))
                || event.is_hidden()
        };
        self.counts.iter().all(|(ver, count)| {
            let index = changes.binary_search_by_key(ver, |change| change.ver);
            index.is_ok_and(|index| is_rewritten(&changes[index], *count))
        })
    }
}

/// The edits and deletions recorded in a range of changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revisions {
    /// Time of each message's last edit or deletion by seq, in milliseconds since the Unix epoch.
    last_ms: BTreeMap<u64, u64>,
}

impl Revisions {
    /// Collects the revisions in a range of `count` changes. Returns `None` if `entries`, which
    /// must be consecutive from the start of the range, does not cover the whole range.
    ///
    /// For single-region durability, `valid` holds the shard's epoch starts and the epoch of the
    /// last change. They are needed because after a fork the region may still have rows from the
    /// abandoned branch of the log.
    #[must_use]
    pub fn from_entries(
        entries: &[ChangeEntry],
        count: usize,
        valid: Option<(&Starts, Epoch)>,
    ) -> Option<Self> {
        let entries = entries.get(..count)?;
        if let Some((starts, epoch)) = valid {
            let is_last = entries.last().is_none_or(|last| last.at.epoch == epoch);
            if !is_last || !entries.iter().all(|entry| starts.owns(entry.at)) {
                return None;
            }
        }
        let mut last_ms = BTreeMap::new();
        for entry in entries {
            // Only the owner responds for a closed conversation.
            if matches!(&entry.content, ChangeContent::Change(it) if matches!(it.event, Event::Closed(_)))
            {
                return None;
            }
            if let ChangeContent::Revised(seq, change) = &entry.content {
                last_ms.insert(*seq, change.ts_ms);
            }
        }
        Some(Self { last_ms })
    }

    /// Omits the messages below `first_seq`, the retention floor in this region's rows. Returns
    /// `None` if that floor does not reflect an expiry among `entries`.
    #[must_use]
    pub fn above_floor(mut self, entries: &[ChangeEntry], first_seq: u64) -> Option<Self> {
        let is_missing = |entry: &ChangeEntry| {
            let ChangeContent::Change(change) = &entry.content else { return false };
            matches!(&change.event, Event::Expired(expired) if expired.first_seq > first_seq)
        };
        self.last_ms.retain(|seq, _| *seq >= first_seq);
        (!entries.iter().any(is_missing)).then_some(self)
    }

    /// Returns the seqs of the edited or deleted messages in ascending order.
    #[must_use]
    pub fn seqs(&self) -> Vec<u64> {
        self.last_ms.keys().copied().collect()
    }

    /// Returns whether `messages`, the rows for [`Revisions::seqs`], reflect all of these
    /// revisions.
    #[must_use]
    pub fn are_applied_to(&self, messages: &[Recorded]) -> bool {
        let revised = messages.iter().filter_map(|change| {
            let message = change.event.message()?;
            Some((message.seq, message.revision.as_ref()?.ts_ms))
        });
        let revised: BTreeMap<u64, u64> = revised.collect();
        self.last_ms.iter().all(|(seq, &ts_ms)| {
            // A much later date may be that of an earlier revision, by a clock that was ahead.
            revised.get(seq).is_some_and(|&ms| ms >= ts_ms && !crate::dates::is_future(ms, ts_ms))
        })
    }
}

#[cfg(test)]
mod tests {
    use wire::change::{Change, Created, MembersChanged, Message, Revised, Role};
    use wire::codec::UnknownFields;
    use wire::message::{Draft, Revision};
    use wire::{
        ClientMsgId, ConversationId, ConversationKind, Durability, Position, RegionId, ShardId,
        Slot, TenantId, UserId, ZoneId,
    };

    use super::*;

    fn message(seq: u64, revised_ms: Option<u64>) -> Message {
        let (sender, client_msg_id) = (UserId::new("ann").unwrap(), ClientMsgId::new("c").unwrap());
        let revision = revised_ms.map(|ts_ms| Revision {
            by: sender.clone(),
            ts_ms,
            deleted: false,
            sent_fingerprint: 0,
        });
        Message {
            seq,
            sender,
            device: None,
            draft: Draft::text(client_msg_id, "hello"),
            recovered: false,
            reply_no: None,
            withheld_from: None,
            revision,
            unknown: UnknownFields::default(),
        }
    }

    fn change(ver: u64, ts_ms: u64, event: Event) -> Recorded {
        let home = RegionId(1);
        let shard = ShardId { zone: ZoneId(1), home, durability: Durability::Region, n: 0 };
        let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
        Change { conversation, ver, epoch: Epoch(1), ts_ms, event }.into()
    }

    fn at(epoch: u64, slot: u64) -> Position {
        Position { epoch: Epoch(epoch), slot: Slot(slot) }
    }

    fn sent(at: Position, seq: u64) -> ChangeEntry {
        ChangeEntry { at, content: ChangeContent::Message(seq) }
    }

    fn edited(at: Position, seq: u64, ts_ms: u64) -> ChangeEntry {
        let revised = Revised {
            message: message(seq, Some(ts_ms)),
            sent_ver: 1,
            sent_epoch: Epoch(1),
            sent_ts_ms: 1,
            client_msg_id: ClientMsgId::new("e").unwrap(),
            fingerprint: 0,
            pins: None,
            detached: Vec::new(),
            recovered_from: None,
            added_mentions: 0,
        };
        let change = Box::new(change(9, ts_ms, Event::Revised(revised)));
        ChangeEntry { at, content: ChangeContent::Revised(seq, change) }
    }

    #[test]
    fn joining_ranges_returns_only_the_unchecked_changes() {
        let range = |after_ver, to_ver| ChangeRange { after_ver, to_ver };
        let known = range(10, 20);
        let join = |other: ChangeRange| {
            let (missing, merged) = known.join(other)?;
            Some((missing.map(ChangeRange::count), merged))
        };
        assert_eq!(join(range(5, 22)), Some(([5, 2], range(5, 22))));
        assert_eq!(join(range(12, 15)), Some(([0, 0], known)));
        assert_eq!(join(range(20, 21)), Some(([0, 1], range(10, 21))));
        assert_eq!(join(range(0, 10)), Some(([10, 0], range(0, 20))));
        assert_eq!((join(range(21, 22)), join(range(0, 9))), (None, None), "a gap");
    }

    #[test]
    fn membership_follows_the_changes_and_the_tenant() {
        let (tenant, bob) = (TenantId::new("t").unwrap(), UserId::new("bob").unwrap());
        let actor = Actor { tenant: tenant.clone(), user: bob.clone(), device: None };
        let entry = |event| ChangeEntry {
            at: at(1, 0),
            content: ChangeContent::Change(Box::new(change(1, 1, event))),
        };
        let members = |added: bool| {
            entry(Event::MembersChanged(MembersChanged {
                by: bob.clone(),
                added: added.then(|| (bob.clone(), Role::Member)).into_iter().collect(),
                removed: (!added).then(|| bob.clone()).into_iter().collect(),
                roles: Vec::new(),
                head_seq: 1,
                member_count: 1,
                invite: None,
                authority: wire::change::Authority::Member,
                restated: Vec::new(),
                recovered_from: None,
                restriction: None,
            }))
        };
        let created = Created {
            tenant,
            name: None,
            by: bob.clone(),
            members: Vec::new(),
            follows_members: false,
        };
        let entries =
            [entry(Event::Created(created)), sent(at(1, 1), 1), members(true), members(false)];
        let after = |actor, count| Reader::default().advance(actor, &entries[..count], None);
        assert_eq!([2, 3, 4].map(|count| after(&actor, count).is_member), [false, true, false]);
        assert_eq!((after(&actor, 4).ver, after(&actor, 4).seq), (4, 1));
        let namesake = Actor { tenant: TenantId::new("other").unwrap(), ..actor.clone() };
        assert_eq!(after(&namesake, 3), Reader::default());
    }

    #[test]
    fn a_range_with_a_missing_change_is_incomplete() {
        let entries = [sent(at(1, 0), 1), sent(at(1, 1), 2)];
        assert!(Revisions::from_entries(&entries, 2, None).is_some());
        assert_eq!(Revisions::from_entries(&entries, 3, None), None);
    }

    #[test]
    fn a_message_must_show_its_last_edit() {
        let entries = [sent(at(1, 0), 1), edited(at(1, 1), 1, 50), edited(at(1, 2), 1, 70)];
        let revisions = Revisions::from_entries(&entries, 3, None).unwrap();
        assert_eq!(revisions.seqs(), vec![1]);
        let is_applied = |revised_ms| {
            let row = change(1, 1, Event::Message(message(1, revised_ms)));
            revisions.are_applied_to(&[row])
        };
        assert!(is_applied(Some(70)) && is_applied(Some(90)), "a newer revision is also accepted");
        assert!(!is_applied(Some(86_400_000)), "the row has an edit from before a correction");
        assert!(!is_applied(Some(50)) && !is_applied(None) && !revisions.are_applied_to(&[]));
    }

    #[test]
    fn rows_abandoned_by_a_fork_do_not_prove_completeness() {
        let starts: Starts = [(Epoch(1), Slot(0)), (Epoch(2), Slot(5))].into_iter().collect();
        let valid = |entries: &[ChangeEntry], epoch| {
            Revisions::from_entries(entries, entries.len(), Some((&starts, Epoch(epoch)))).is_some()
        };
        assert!(valid(&[sent(at(1, 4), 1), sent(at(2, 5), 2)], 2));
        assert!(
            !valid(&[sent(at(1, 5), 1), sent(at(2, 6), 2)], 2),
            "the first change was lost in the fork"
        );
        assert!(
            !valid(&[sent(at(1, 3), 1), sent(at(1, 4), 2)], 2),
            "the last change was replaced in a later epoch"
        );
        assert!(!valid(&[sent(at(3, 6), 1)], 3), "the epoch is not in the epoch starts");
    }
}
