//! A copy of a whole table in memory. A long part is kept current with its changes, so that one
//! write does not cost a read of all entries.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wire::Part;
use wire::change::StreamPosition;

use crate::parts;

/// All entries of a part, or its writes after a position.
#[derive(Debug, Serialize, Deserialize)]
pub struct PartUpdate<K, V> {
    /// In the order in which they apply. `None` deletes a key.
    pub entries: Vec<(K, Option<V>)>,
    /// Whether these are only the writes after the requested position.
    pub is_delta: bool,
    /// Whether the part has split. Not used in a delta, which never includes a split.
    pub is_split: bool,
    /// The position for the next request, or `None` if the part should be read whole again.
    pub position: Option<StreamPosition>,
}

impl<K, V> PartUpdate<K, V> {
    /// Returns the update that replaces all entries of a part.
    pub fn whole(entries: impl Iterator<Item = (K, V)>, is_split: bool) -> Self {
        let entries = entries.map(|(key, value)| (key, Some(value))).collect();
        Self { entries, is_delta: false, is_split, position: None }
    }

    /// Converts the keys and the values.
    pub fn map<L, W>(self, key: impl Fn(K) -> L, value: impl Fn(V) -> W) -> PartUpdate<L, W> {
        let Self { entries, is_delta, is_split, position } = self;
        let entries = entries.into_iter().map(|it| (key(it.0), it.1.map(&value))).collect();
        PartUpdate { entries, is_delta, is_split, position }
    }
}

/// An immutable copy of a table, by part number. Cheap to clone.
#[derive(Clone)]
pub struct TableCopy<K, V>(BTreeMap<u32, PartCopy<K, V>>);

#[derive(Clone)]
struct PartCopy<K, V> {
    entries: Arc<HashMap<K, V>>,
    is_split: bool,
    position: Option<StreamPosition>,
}

impl<K, V> Default for TableCopy<K, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Clone + Eq + Hash, V: Clone> TableCopy<K, V> {
    /// Returns a current copy. `read` receives each part with the position that this copy has.
    ///
    /// # Errors
    /// Returns the first error of `read`.
    pub async fn refreshed<E, F>(
        &self,
        read: impl Fn(Part, Option<StreamPosition>) -> F,
    ) -> Result<Self, E>
    where
        F: Future<Output = Result<PartUpdate<K, V>, E>>,
    {
        let refresh = |part: Part| {
            let old = self.0.get(&part.0);
            let update = read(part, old.and_then(|old| old.position));
            async move {
                let new = PartCopy::updated(old, update.await?);
                let is_split = new.is_split;
                Ok::<_, E>(((part.0, new), is_split))
            }
        };
        Ok(Self(parts::scan(refresh).await?.into_iter().collect()))
    }

    #[must_use]
    pub fn get(&self, key: &K) -> Option<&V> {
        // A key that was deleted and written again during a refresh is newer in the child.
        self.0.values().rev().find_map(|part| part.entries.get(key))
    }

    /// Returns the entries in any order.
    pub fn entries(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.values().flat_map(|part| part.entries.iter())
    }

    /// Returns the values in any order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.values().flat_map(|part| part.entries.values())
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.values().all(|part| part.entries.is_empty())
    }

    /// Returns whether this copy makes the next refresh cheaper.
    #[must_use]
    pub fn is_reusable(&self) -> bool {
        self.0.values().any(|part| part.position.is_some())
    }
}

impl<K: Clone + Eq + Hash, V: Clone> PartCopy<K, V> {
    fn updated(old: Option<&Self>, update: PartUpdate<K, V>) -> Self {
        let PartUpdate { entries, is_delta, is_split, position } = update;
        let mut new = match old.filter(|_| is_delta) {
            Some(old) => Self { position, ..old.clone() },
            None => Self { entries: Arc::default(), is_split, position },
        };
        for (key, value) in entries {
            let entries = Arc::make_mut(&mut new.entries);
            match value {
                Some(value) => entries.insert(key, value),
                None => entries.remove(&key),
            };
        }
        new
    }
}
