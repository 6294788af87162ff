//! The user directory: a prefix index over the users of a tenant whose name or id starts with a
//! given letter.
//!
//! Each letter has its own conversation, which has no members. User streams send it a note when a
//! display name changes. Notes are ordered by [`StreamPosition`], like those for
//! [blocks](crate::people).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use smol_str::SmolStr;
use unicode_normalization::UnicodeNormalization;
use wire::UserId;
use wire::change::{Listed, StreamPosition};
use wire::person::fold_case;

/// The directory index for one letter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeopleIndex {
    /// Each user's display name and when it was set. Users who are no longer listed under this
    /// letter are kept, so that an older note is ignored.
    people: BTreeMap<UserId, (SmolStr, StreamPosition)>,
    /// Users by their case-folded names and ids that start with the letter.
    by_term: BTreeMap<SmolStr, BTreeSet<UserId>>,
}

/// Folds case and removes accents. The first letter keeps its accent, because it selects the
/// directory.
fn term_of(name: &str) -> SmolStr {
    let folded = fold_case(name);
    let rest = folded.chars().skip(1).nfd().filter(|c| !('\u{300}'..='\u{36f}').contains(c));
    folded.chars().take(1).chain(rest).collect()
}

/// Returns a user's search terms that start with `letter`.
fn terms(letter: char, user: &UserId, name: &str) -> impl Iterator<Item = SmolStr> {
    let all = [term_of(user.as_str()), term_of(name)];
    all.into_iter().filter(move |term| term.starts_with(letter))
}

/// Returns the distinct letters under which a user with these names is listed.
#[must_use]
pub fn letters<'a>(names: impl IntoIterator<Item = &'a str>) -> BTreeSet<char> {
    names.into_iter().filter_map(|name| fold_case(name).chars().next()).collect()
}

impl PeopleIndex {
    /// Builds the index from its projected rows.
    pub(crate) fn load<'a>(listed: impl Iterator<Item = &'a Listed>) -> Self {
        let mut directory = Self::default();
        listed.for_each(|listed| directory.insert(listed));
        directory
    }

    pub(crate) fn insert(&mut self, listed: &Listed) {
        let Listed { letter, user, display_name, since } = listed;
        self.remove(user);
        self.people.insert(user.clone(), (display_name.clone(), *since));
        for term in terms(*letter, user, display_name) {
            self.by_term.entry(term).or_default().insert(user.clone());
        }
    }

    pub(crate) fn remove(&mut self, user: &UserId) {
        let Some((name, _)) = self.people.remove(user) else { return };
        for term in [term_of(user.as_str()), term_of(&name)] {
            if let Some(users) = self.by_term.get_mut(&term) {
                users.remove(user);
                if users.is_empty() {
                    self.by_term.remove(&term);
                }
            }
        }
    }

    pub(crate) fn positions(&self) -> BTreeMap<UserId, StreamPosition> {
        self.people.iter().map(|(user, (_, since))| (user.clone(), *since)).collect()
    }

    pub(crate) fn since(&self, user: &UserId) -> Option<StreamPosition> {
        self.people.get(user).map(|(_, since)| *since)
    }

    /// Returns the number of users, including those no longer listed under this letter.
    pub(crate) fn len(&self) -> usize {
        self.people.len()
    }

    /// Returns up to `limit` distinct users whose name or id starts with `prefix`, ordered by the
    /// matching term.
    #[must_use]
    pub fn find(&self, prefix: &str, limit: usize) -> Vec<UserId> {
        let prefix = term_of(prefix);
        let prefix = prefix.as_str();
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let found = self.by_term.range::<str, _>(from);
        let found = found.take_while(|(term, _)| term.starts_with(prefix));
        let mut users = Vec::new();
        for user in found.flat_map(|(_, users)| users) {
            if users.len() == limit {
                break;
            }
            if !users.contains(user) {
                users.push(user.clone());
            }
        }
        users
    }
}

#[cfg(test)]
mod tests {
    use wire::Epoch;

    use super::*;

    fn user(name: &str) -> UserId {
        UserId::new(name).unwrap()
    }

    fn listed(id: &str, name: &str, ver: u64) -> Listed {
        let since = StreamPosition { epoch: Epoch(1), ver };
        Listed { letter: 'a', user: user(id), display_name: name.into(), since }
    }

    #[test]
    fn users_are_found_by_a_case_insensitive_prefix_of_their_name_or_id() {
        let mut directory = PeopleIndex::default();
        for (id, name) in [("u1", "Ann Ström"), ("ann", "Annika"), ("anton", "Bo"), ("u2", "ARNE")]
        {
            directory.insert(&listed(id, name, 1));
        }
        let find = |prefix: &str, limit| directory.find(&fold_case(prefix), limit);
        assert_eq!(find("An", 9), ["ann", "u1", "anton"].map(user), "each once");
        for prefix in ["ann s", "ann strom", "ann ström"] {
            assert_eq!(find(prefix, 9), [user("u1")], "{prefix}");
        }
        assert_eq!(find("a", 2).len(), 2);
        assert_eq!(find("bo", 9), [], "under another letter");
        assert_eq!(find("ao", 9), []);
    }

    #[test]
    fn a_renamed_user_is_found_only_by_the_new_name() {
        let mut directory = PeopleIndex::default();
        directory.insert(&listed("u1", "Ann", 1));
        directory.insert(&listed("u1", "Alma", 2));
        assert_eq!((directory.find("ann", 9), directory.find("al", 9)), (vec![], vec![user("u1")]));
        directory.insert(&listed("u1", "Bea", 3));
        assert_eq!((directory.find("a", 9), directory.len()), (vec![], 1));
        assert_eq!(letters(["Ann", "Élodie", "", "anton"]), BTreeSet::from(['a', 'é']));
    }
}
