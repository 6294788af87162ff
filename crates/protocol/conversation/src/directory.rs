//! The user directory: a prefix index over the names and ids of a tenant's users.
//!
//! Users are spread by a hash of their id over a fixed number of conversations without members, so
//! these fill evenly whatever the names and ids look like. A search merges the results of all of
//! them. User streams send a note when a display name changes. Notes are ordered by
//! [`StreamPosition`], like those for [blocks](crate::people).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use smol_str::SmolStr;
use unicode_normalization::UnicodeNormalization;
use wire::UserId;
use wire::change::{Listed, StreamPosition};
use wire::person::fold_case;

/// The index of one part of a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeopleIndex {
    /// Each user's display name and when it was set.
    people: BTreeMap<UserId, (SmolStr, StreamPosition)>,
    /// Users by their case-folded names and ids.
    by_term: BTreeMap<SmolStr, BTreeSet<UserId>>,
}

/// Folds case and removes accents.
fn term_of(name: &str) -> SmolStr {
    fold_case(name).chars().nfd().filter(|c| !('\u{300}'..='\u{36f}').contains(c)).collect()
}

fn terms(user: &UserId, name: &str) -> impl Iterator<Item = SmolStr> {
    [term_of(user.as_str()), term_of(name)].into_iter().filter(|term| !term.is_empty())
}

impl PeopleIndex {
    /// Builds the index from its projected rows.
    pub(crate) fn load<'a>(listed: impl Iterator<Item = &'a Listed>) -> Self {
        let mut directory = Self::default();
        listed.for_each(|listed| directory.insert(listed));
        directory
    }

    pub(crate) fn insert(&mut self, listed: &Listed) {
        let Listed { user, display_name, since } = listed;
        self.remove(user);
        self.people.insert(user.clone(), (display_name.clone(), *since));
        for term in terms(user, display_name) {
            self.by_term.entry(term).or_default().insert(user.clone());
        }
    }

    pub(crate) fn remove(&mut self, user: &UserId) {
        let Some((name, _)) = self.people.remove(user) else { return };
        for term in terms(user, &name) {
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

    /// Returns the number of users.
    pub(crate) fn len(&self) -> usize {
        self.people.len()
    }

    /// Returns up to `limit` distinct users whose name or id starts with `prefix`, each with the
    /// matching term and ordered by it.
    #[must_use]
    pub fn find(&self, prefix: &str, limit: usize) -> Vec<(SmolStr, UserId)> {
        let prefix = term_of(prefix);
        let prefix = prefix.as_str();
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let found = self.by_term.range::<str, _>(from);
        let found = found.take_while(|(term, _)| term.starts_with(prefix));
        let mut users: Vec<(SmolStr, UserId)> = Vec::new();
        for (term, user) in found.flat_map(|(term, users)| users.iter().map(move |it| (term, it))) {
            if users.len() == limit {
                break;
            }
            if users.iter().all(|(_, known)| known != user) {
                users.push((term.clone(), user.clone()));
            }
        }
        users
    }
}

#[cfg(test)]
mod tests {
    use wire::limits::DIRECTORY_PARTS;
    use wire::{ConversationId, Epoch, TenantId};

    use super::*;

    fn user(name: &str) -> UserId {
        UserId::new(name).unwrap()
    }

    fn listed(id: &str, name: &str, ver: u64) -> Listed {
        let since = StreamPosition { epoch: Epoch(1), ver };
        Listed { user: user(id), display_name: name.into(), since }
    }

    #[test]
    fn users_are_found_by_a_case_insensitive_prefix_of_their_name_or_id() {
        let mut directory = PeopleIndex::default();
        for (id, name) in [("u1", "Ann Ström"), ("ann", "Annika"), ("anton", "Bo"), ("u2", "ARNE")]
        {
            directory.insert(&listed(id, name, 1));
        }
        let find = |prefix: &str, limit| -> Vec<UserId> {
            directory.find(prefix, limit).into_iter().map(|(_, user)| user).collect()
        };
        assert_eq!(find("An", 9), ["ann", "u1", "anton"].map(user), "each once");
        for prefix in ["ann s", "ann strom", "ann ström"] {
            assert_eq!(find(prefix, 9), [user("u1")], "{prefix}");
        }
        assert_eq!(find("a", 2).len(), 2);
        assert_eq!(find("bo", 9), [user("anton")]);
        assert_eq!(find("ao", 9), []);
    }

    #[test]
    fn a_renamed_user_is_found_only_by_the_new_name() {
        let mut directory = PeopleIndex::default();
        directory.insert(&listed("u1", "Ann", 1));
        directory.insert(&listed("u1", "Alma", 2));
        assert_eq!(directory.find("a", 9), [("alma".into(), user("u1"))]);
        directory.insert(&listed("u1", "Bea", 3));
        assert_eq!((directory.find("a", 9), directory.len()), (vec![], 1));
    }

    #[test]
    fn ids_with_a_common_prefix_fill_all_parts_evenly() {
        let tenant = TenantId::new("demo").unwrap();
        let mut counts = [0; DIRECTORY_PARTS as usize];
        for n in 0..counts.len() * 200 {
            let part = ConversationId::directory_part(&tenant, &user(&format!("auth0|{n}")));
            counts[usize::from(part)] += 1;
        }
        assert!(counts.iter().all(|count| (150..250).contains(count)), "{counts:?}");
    }
}
