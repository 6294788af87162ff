//! The directory: a prefix index over the names of a tenant's users and groups.
//!
//! Each [catalog](wire::directory::Catalog) is spread by a hash of the ids over a fixed number of
//! conversations without members, so these fill evenly whatever the names and ids look like. A page
//! [merges](merge) the results of all of them. Entries are changed by notes, which are ordered by
//! [`StreamPosition`], like those for [blocks](crate::people). A full [part](wire::Part) splits.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use smol_str::SmolStr;
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;
use wire::UserId;
use wire::change::{Event, Listed, ListedKind, StreamPosition};
use wire::directory::Match;

use crate::folding::{fold, is_hangul, is_unspaced, with_digraphs};

/// The entry of a user stream that marks the end of the first sign-in. Its value is the user id.
pub(crate) const SIGNED_IN_KEY: &str = "sign-in/complete";
/// Folding can lengthen a name many times. The rest is not indexed.
const TERM_BYTES_MAX: usize = 256;
/// Upper estimate of the size of one indexed term without its text, in bytes.
const TERM_OVERHEAD_BYTES: usize = 160;

/// The index of one part of a catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeopleIndex {
    entries: BTreeMap<UserId, Entry>,
    by_name: BTreeSet<(SmolStr, Option<UserId>)>,
    /// The key is never `None`. That value is the lower bound of a term.
    by_term: BTreeSet<(SmolStr, Option<UserId>)>,
    bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    /// The normalized name or, without one, the username or id.
    sort_name: SmolStr,
    /// The name and username from the start of each word, and a user's id, in ascending order.
    terms: Vec<SmolStr>,
    is_named: bool,
    since: StreamPosition,
}

impl PeopleIndex {
    /// Builds the index from its projected rows.
    pub(crate) fn load<'a>(listed: impl Iterator<Item = &'a Listed>) -> Self {
        let mut directory = Self::default();
        listed.for_each(|listed| directory.insert(listed));
        directory
    }

    pub(crate) fn insert(&mut self, listed: &Listed) {
        let key = &listed.user;
        self.remove(key);
        let entry = Entry::new(listed);
        if listed.kind != ListedKind::Removed {
            self.by_name.insert((entry.sort_name.clone(), Some(key.clone())));
        }
        self.by_term.extend(entry.terms.iter().map(|term| (term.clone(), Some(key.clone()))));
        self.bytes += entry.estimated_bytes();
        self.entries.insert(key.clone(), entry);
    }

    pub(crate) fn remove(&mut self, key: &UserId) {
        let Some(entry) = self.entries.remove(key) else { return };
        self.bytes -= entry.estimated_bytes();
        self.by_name.remove(&(entry.sort_name, Some(key.clone())));
        for term in entry.terms {
            self.by_term.remove(&(term, Some(key.clone())));
        }
    }

    pub(crate) fn positions(&self) -> BTreeMap<UserId, StreamPosition> {
        self.entries.iter().map(|(key, entry)| (key.clone(), entry.since)).collect()
    }

    pub(crate) fn since(&self, key: &UserId) -> Option<StreamPosition> {
        self.entries.get(key).map(|entry| entry.since)
    }

    pub(crate) fn has_name(&self, key: &UserId) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.is_named)
    }

    /// Includes removed entries, which remain so that a late note cannot restore them.
    pub(crate) fn entry_count(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn estimated_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns up to `limit` matches that follow `after`. An empty query lists all entries by name.
    #[must_use]
    pub fn find(&self, query: &str, after: Option<&Match>, limit: usize) -> Vec<Match> {
        self.scan(query, after).flatten().take(limit).collect()
    }

    /// Yields one item for each term that it reads. An entry matches only with the first of its
    /// terms, so that no two pages contain it.
    fn scan(&self, query: &str, after: Option<&Match>) -> impl Iterator<Item = Option<Match>> {
        let prefix = normalize(query);
        let index = if prefix.is_empty() { &self.by_name } else { &self.by_term };
        let after = after.map(|(term, key)| (term.clone(), Some(key.clone())));
        let start = after.unwrap_or_default().max((prefix.clone(), None));
        index.range((Bound::Excluded(start), Bound::Unbounded)).map_while(move |(term, key)| {
            let key = key.as_ref().filter(|_| term.starts_with(prefix.as_str()))?;
            let first = self.entries.get(key)?.terms.iter().find(|it| **it >= prefix);
            let is_match = prefix.is_empty() || first == Some(term);
            Some(is_match.then(|| (term.clone(), key.clone())))
        })
    }
}

impl Entry {
    fn new(listed: &Listed) -> Self {
        let name = normalize(&listed.display_name);
        let id = normalize(listed.user.as_str());
        let username = normalize(&listed.username);
        let mut terms = suffixes(&name);
        terms.extend(suffixes(&username));
        let lower: String = listed.display_name.to_lowercase().nfc().collect();
        if let Some(spelling) = with_digraphs(&lower) {
            terms.extend(suffixes(&normalize(&spelling)));
        }
        if listed.kind == ListedKind::User {
            terms.push(id.clone());
        }
        terms.sort_unstable();
        terms.dedup();
        let sort_name = [name, username].into_iter().find(|it| !it.is_empty()).unwrap_or(id);
        let is_named = !listed.display_name.is_empty() || !listed.username.is_empty();
        Self { sort_name, terms, is_named, since: listed.since }
    }

    fn estimated_bytes(&self) -> usize {
        let texts = self.terms.iter().chain([&self.sort_name]);
        texts.map(|text| TERM_OVERHEAD_BYTES + text.len()).sum::<usize>() + size_of::<Self>()
    }
}

/// Folds a text, and joins its words with single spaces. A text without words keeps its symbols.
fn normalize(text: &str) -> SmolStr {
    // The ids of accounts all start alike, so they match only as a whole.
    if UserId::new(text).is_ok_and(|id| id.is_account()) {
        return format!("{}{text}", char::MAX).into();
    }
    let folded = fold(text);
    let words = folded.split(|c: char| !c.is_alphanumeric() && !is_combining_mark(c));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let mut text = if words.is_empty() { folded.trim().to_owned() } else { words.join(" ") };
    while text.len() > TERM_BYTES_MAX {
        text.pop();
    }
    text.into()
}

/// Returns the rest of a normalized text from each word on. In scripts whose names have no spaces,
/// every letter starts a word.
fn suffixes(text: &str) -> Vec<SmolStr> {
    let is_own_word = |c: char| is_unspaced(c) || is_hangul(c);
    let mut suffixes = Vec::new();
    let mut previous = ' ';
    for (offset, c) in text.char_indices() {
        let is_boundary = previous == ' ' || is_own_word(previous) || is_own_word(c);
        if is_boundary && c != ' ' && !is_combining_mark(c) {
            suffixes.push(SmolStr::new(&text[offset..]));
        }
        previous = c;
    }
    suffixes
}

/// Merges the first `limit + 1` matches of every part into the keys of one page, and the position
/// after which the next page starts.
#[must_use]
pub fn merge(mut matches: Vec<Match>, limit: usize) -> (Vec<UserId>, Option<Match>) {
    let has_more = matches.len() > limit;
    matches.sort_unstable();
    matches.truncate(limit);
    let next = matches.last().filter(|_| has_more).cloned();
    (matches.into_iter().map(|(_, key)| key).collect(), next)
}

/// Returns the user whose first sign-in this event of a user stream records.
#[must_use]
pub fn signed_in_user(event: &Event) -> Option<UserId> {
    let stored = event.stored().filter(|stored| stored.key == SIGNED_IN_KEY)?;
    UserId::new(str::from_utf8(stored.value.as_ref()?).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use wire::directory::Catalog;
    use wire::limits::DIRECTORY_PARTS;
    use wire::{Epoch, TenantId};

    use super::*;

    fn user(name: &str) -> UserId {
        UserId::new(name).unwrap()
    }

    fn listed(id: &str, name: &str, ver: u64) -> Listed {
        let since = StreamPosition { epoch: Epoch(1), ver };
        Listed {
            user: user(id),
            display_name: name.into(),
            since,
            kind: ListedKind::User,
            is_first: false,
            username: SmolStr::default(),
        }
    }

    #[test]
    fn users_are_found_by_a_case_insensitive_prefix_of_their_name_or_id() {
        let mut directory = PeopleIndex::default();
        for (id, name) in [("u1", "Ann Ström"), ("ann", "Annika"), ("anton", "Bo"), ("u2", "ARNE")]
        {
            directory.insert(&listed(id, name, 1));
        }
        let find = |prefix: &str, limit| -> Vec<UserId> {
            directory.find(prefix, None, limit).into_iter().map(|(_, user)| user).collect()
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
    fn a_username_alone_is_a_name_that_must_be_scrubbed() {
        let entries = [Listed { username: "ann".into(), ..listed("u1", "", 1) }];
        assert!(PeopleIndex::load(entries.iter()).has_name(&user("u1")));
    }

    #[test]
    fn namesakes_are_found_by_their_usernames() {
        let entries = [("u1", "ann.sales"), ("u2", "ALee")]
            .map(|(id, username)| Listed { username: username.into(), ..listed(id, "Ann Lee", 1) });
        let directory = PeopleIndex::load(entries.iter());
        let find = |query: &str| merge(directory.find(query, None, 9), 9).0;
        assert_eq!(find("ann"), ["u1", "u2"].map(user), "each once");
        assert_eq!(find("ann.s"), [user("u1")]);
        assert_eq!(find("@alee"), [user("u2")]);
    }

    #[test]
    fn a_renamed_user_is_found_only_by_the_new_name() {
        let mut directory = PeopleIndex::default();
        directory.insert(&listed("u1", "Ann", 1));
        directory.insert(&listed("u1", "Alma", 2));
        assert_eq!(directory.find("a", None, 9), [("alma".into(), user("u1"))]);
        directory.insert(&listed("u1", "Bea", 3));
        assert_eq!((directory.find("a", None, 9), directory.entries.len()), (vec![], 1));
    }

    #[test]
    fn any_word_matches_in_any_spelling_but_only_at_its_start() {
        for (name, hits, miss) in [
            ("Jean-Luc O’Brien", ["luc", "jean luc", "o'b"], "rien"),
            ("Łukasz Müller", ["luk", "MULL", "muell"], "ller"),
            ("Élodie (Straße)", ["elo", "strass", "ＳＴ"], "die"),
            ("山田太郎", ["山", "太郎", "田太"], "?"),
        ] {
            let directory = PeopleIndex::load([listed("u1", name, 1)].iter());
            for query in hits {
                assert_eq!(directory.find(query, None, 9).len(), 1, "{query}");
            }
            assert_eq!(directory.find(miss, None, 9), [], "{miss}");
        }
    }

    #[test]
    fn a_page_reads_a_bounded_number_of_terms_at_100_000_users() {
        const USERS: usize = 100_000;
        const LIMIT: usize = 200;
        let mut parts = vec![PeopleIndex::default(); DIRECTORY_PARTS.into()];
        for n in 0..USERS {
            let name = if n % 100 == 0 { "Ann Andersen" } else { "Bo Smith" };
            parts[n % usize::from(DIRECTORY_PARTS)].insert(&listed(&format!("u{n}"), name, 1));
        }
        for (query, expected) in [("", USERS), ("an", USERS / 100), ("u777", 111), ("x", 0)] {
            let mut found = BTreeSet::new();
            let mut after = None;
            loop {
                let mut reads = 0;
                let mut matches = Vec::new();
                for part in &parts {
                    let scan = part.scan(query, after.as_ref()).inspect(|_| reads += 1);
                    matches.extend(scan.flatten().take(LIMIT + 1));
                }
                assert!(reads <= parts.len() * (LIMIT + 1), "{query}: {reads}");
                let (page, next) = merge(matches, LIMIT);
                assert!(page.into_iter().all(|user| found.insert(user)), "{query}: a duplicate");
                after = next;
                if after.is_none() {
                    break;
                }
            }
            assert_eq!(found.len(), expected, "{query}");
        }
    }

    #[test]
    fn the_id_of_an_account_matches_only_as_a_whole() {
        let id = UserId::for_account(7);
        let directory = PeopleIndex::load([listed(id.as_str(), "Bo", 1)].iter());
        assert_eq!(directory.find("a", None, 9), []);
        assert_eq!(directory.find(id.as_str(), None, 9).len(), 1);
    }

    #[test]
    fn ids_with_a_common_prefix_fill_all_parts_evenly() {
        let tenant = TenantId::new("demo").unwrap();
        let mut counts = [0; DIRECTORY_PARTS as usize];
        for n in 0..counts.len() * 200 {
            let part = Catalog::Users.part_of(&tenant, &user(&format!("auth0|{n}")));
            counts[usize::from(part)] += 1;
        }
        assert!(counts.iter().all(|count| (150..250).contains(count)), "{counts:?}");
    }
}
