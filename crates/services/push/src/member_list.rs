//! Selects the members of a conversation whose push settings need to be looked up. Performs no I/O.

use std::collections::{BTreeMap, HashMap, HashSet};

use wire::{ConversationId, UserId};

use crate::schedule::{Candidate, Followers, Round};

/// In a conversation with more members than this, each member is looked up at most once per
/// cooldown.
const SMALL_MEMBERS_MAX: usize = 100;
/// Length of the cooldown. Reading the conversation ends it early, and a mention bypasses it.
const COOLDOWN_MS: u64 = 10 * 60 * 1000;

pub(crate) struct MemberList {
    members: HashMap<UserId, Member>,
    /// Former members, whose devices may still show a message that is edited or deleted later.
    departed: HashSet<UserId>,
    /// Whether the users who left before this list was loaded have been added.
    pub(crate) knows_departed: bool,
}

struct Member {
    joined_seq: u64,
    cooldown_until_ms: u64,
    /// The same for digests, which do not depend on a registered device.
    digest_cooldown_until_ms: u64,
    /// The newest message that the member may have been notified of.
    notified_seq: u64,
}

impl Member {
    fn new(joined_seq: u64) -> Self {
        Self {
            joined_seq,
            cooldown_until_ms: 0,
            digest_cooldown_until_ms: 0,
            notified_seq: u64::MAX,
        }
    }
}

impl MemberList {
    /// Creates the list from each member and the first seq that they may read.
    pub(crate) fn new(members: impl IntoIterator<Item = (UserId, u64)>) -> Self {
        let member = |(user, joined_seq)| (user, Member::new(joined_seq));
        Self {
            members: members.into_iter().map(member).collect(),
            departed: HashSet::new(),
            knows_departed: false,
        }
    }

    fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns the number of users in memory.
    pub(crate) fn weight(&self) -> usize {
        self.members.len() + self.departed.len()
    }

    pub(crate) fn add_departed(&mut self, users: impl Iterator<Item = UserId>) {
        self.departed.extend(users.filter(|user| !self.members.contains_key(user)));
        self.knows_departed = true;
    }

    /// Returns the users to look up after edits, each with the messages that now mention them.
    pub(crate) fn select_for_edits(
        &mut self,
        id: ConversationId,
        round: &Round,
    ) -> Vec<(UserId, Vec<Candidate>)> {
        let Some(&edited_seq) = round.edited.first() else { return Vec::new() };
        let is_large = self.len() > SMALL_MEMBERS_MAX;
        let mut selected: Vec<_> =
            self.departed.iter().map(|it| (it.clone(), Vec::new())).collect();
        for (user, member) in &mut self.members {
            let mut mentioning = round.late_mentions_of(id, user);
            mentioning.retain(|it| it.seq >= member.joined_seq);
            if let Some(newest) = mentioning.last() {
                member.notified_seq = member.notified_seq.max(newest.seq);
            }
            if !is_large || edited_seq <= member.notified_seq {
                selected.push((user.clone(), mentioning));
            }
        }
        selected
    }

    /// Returns the members who have messages for their next digest, with the seqs of those. In an
    /// application's group, these are all but the replies in threads that they do not follow.
    pub(crate) fn select_for_digest(
        &mut self,
        id: ConversationId,
        round: &Round,
        followers: &Followers,
        is_app_group: bool,
        now_ms: u64,
    ) -> Vec<(UserId, Vec<u64>)> {
        let cooldown_ms = if self.len() > SMALL_MEMBERS_MAX { COOLDOWN_MS } else { 0 };
        let mut selected = Vec::new();
        for (user, member) in &mut self.members {
            let includes_all = is_app_group && member.digest_cooldown_until_ms <= now_ms;
            let follows = |root| followers.get(&root).is_some_and(|it| it.contains_key(user));
            let mut seqs =
                round.digest_seqs(id, user, |it| includes_all && it.thread.is_none_or(follows));
            seqs.retain(|seq| *seq >= member.joined_seq);
            if !seqs.is_empty() {
                member.digest_cooldown_until_ms = now_ms + cooldown_ms;
                selected.push((user.clone(), seqs));
            }
        }
        selected
    }

    /// Returns the members to look up after deletions at or after `deleted_seq`. If their
    /// notification is being recalled, their cooldown ends.
    pub(crate) fn select_for_deletion(&mut self, deleted_seq: u64) -> Vec<UserId> {
        let is_large = self.len() > SMALL_MEMBERS_MAX;
        let mut selected = Vec::from_iter(std::mem::take(&mut self.departed));
        for (user, member) in &mut self.members {
            if member.notified_seq == deleted_seq {
                member.cooldown_until_ms = 0;
            }
            if !is_large || deleted_seq <= member.notified_seq {
                selected.push(user.clone());
            }
        }
        selected
    }

    pub(crate) fn apply(&mut self, round: &Round) {
        for (user, joined_seq) in &round.members {
            self.departed.remove(user);
            if let Some(joined_seq) = *joined_seq {
                self.members.insert(user.clone(), Member::new(joined_seq));
            } else if self.members.remove(user).is_some() {
                self.departed.insert(user.clone());
            }
        }
        for user in round.reads.keys() {
            if let Some(member) = self.members.get_mut(user) {
                member.cooldown_until_ms = 0;
                member.digest_cooldown_until_ms = 0;
            }
        }
    }

    /// Returns the members to look up, each with their `joined_seq`, and starts their cooldown.
    /// Replies to followers neither start a cooldown nor wait for one.
    pub(crate) fn select(
        &mut self,
        round: &Round,
        followers: &Followers,
        is_registered: impl Fn(&UserId) -> bool,
        now_ms: u64,
    ) -> Vec<(UserId, u64)> {
        let mut exempt: HashSet<_> = round.candidates.iter().flat_map(|it| &it.mentions).collect();
        exempt.extend(followers.values().flat_map(BTreeMap::keys));
        let has_cooldown =
            self.len() > SMALL_MEMBERS_MAX && !exempt.iter().any(|user| user.is_everyone());
        let mut selected = Vec::new();
        for (user, member) in &mut self.members {
            if has_cooldown && now_ms < member.cooldown_until_ms && !exempt.contains(user) {
                continue;
            }
            if is_registered(user)
                && let Some(newest) =
                    round.missed_by(user, member.joined_seq, followers).next_back()
            {
                member.notified_seq = newest.seq;
                if newest.thread.is_none() || (newest.hides_mentions && !exempt.contains(user)) {
                    member.cooldown_until_ms = now_ms + COOLDOWN_MS;
                }
                selected.push((user.clone(), member.joined_seq));
            }
        }
        selected
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{candidate, user};

    fn list(members: usize) -> MemberList {
        MemberList::new((0..members).map(|n| (user(&format!("u{n}")), 1)))
    }

    fn round(mentions: &[&str]) -> Round {
        Round { candidates: vec![candidate(5, "ann", mentions)], ..Round::default() }
    }

    #[test]
    fn a_large_conversation_repeats_a_lookup_only_after_a_mention_a_read_or_the_cooldown() {
        let mut large = list(1_000);
        let mut lookups = |round: Round, now_ms| {
            large.apply(&round);
            large
                .select(&round, &Followers::new(), |user| user.as_str().ends_with('0'), now_ms)
                .len()
        };
        assert_eq!(lookups(round(&[]), 0), 100);
        assert_eq!(lookups(round(&[]), 1), 0);
        assert_eq!(lookups(round(&["u10", "u11"]), 2), 1);
        assert_eq!(lookups(Round { reads: [(user("u20"), 4)].into(), ..round(&[]) }, 3), 1);
        assert_eq!(lookups(round(&[]), COOLDOWN_MS), 98);
        assert_eq!(lookups(round(&[UserId::EVERYONE]), COOLDOWN_MS), 100);
    }

    #[test]
    fn an_encrypted_reply_selects_the_members_who_do_not_follow_once_per_cooldown() {
        let mut large = list(1_000);
        let followers = Followers::from([(1, [(user("u0"), None)].into())]);
        let mut lookups = |hides_mentions| {
            let mut round = round(&[]);
            round.candidates[0].thread = Some(1);
            round.candidates[0].hides_mentions = hides_mentions;
            large.select(&round, &followers, |_| true, 0).len()
        };
        assert_eq!(lookups(false), 1);
        assert_eq!(lookups(true), 1_000);
        assert_eq!(lookups(true), 1);
    }

    #[test]
    fn a_small_conversation_selects_its_current_members_each_time() {
        let mut small = list(1);
        let members = [(user("u0"), None), (user("early"), Some(5)), (user("late"), Some(6))];
        let round = Round { members: members.into(), ..round(&[]) };
        small.apply(&round);
        for now_ms in 0..2 {
            let selected = small.select(&round, &Followers::new(), |_| true, now_ms);
            assert_eq!(selected.iter().map(|(it, _)| it.as_str()).collect::<Vec<_>>(), ["early"]);
        }
        assert!(small.select_for_deletion(1).contains(&user("u0")), "a recall reaches a leaver");
    }
}
