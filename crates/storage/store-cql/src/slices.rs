//! Reads a partition that has more tombstones than Cassandra allows in one query.
//!
//! No query reveals where the tombstones are. The clustering keys are therefore walked like a trie
//! of hexadecimal digits: a slice has the keys with one prefix, and is divided into 16 if it fails.

use scylla::response::PagingState;
use scylla::response::query_result::QueryResult;
use scylla::statement::Statement;
use scylla::value::{CqlValue, Row};
use serde::{Deserialize, Serialize};
use store::contract::StoreError;

use super::call::has_too_many_tombstones;
use super::handle::Handle;
use super::routing::Routing;

/// Sorts after every key.
pub(super) const END_KEY: [u8; 16] = [u8::MAX; 16];
const ROWS_PER_SLICE_MAX: i32 = 512;
/// Flipping this bit makes the signed `kind` sort like a byte.
const SIGN: u8 = 0x80;

/// The unread rows of a partition. A bound is a row's kind followed by its key.
#[derive(Serialize, Deserialize)]
pub(super) struct Slices {
    from: Vec<u8>,
    /// Exclusive.
    to: Vec<u8>,
    /// The next slice has the rows that share this many leading digits with `from`.
    digits: usize,
}

impl Slices {
    pub(super) fn all() -> Self {
        Self { from: vec![0], to: END_KEY.to_vec(), digits: 1 }
    }

    /// Returns the rows of a kind between two inclusive keys.
    pub(super) fn between(kind: u8, first: &[u8], last: &[u8]) -> Self {
        let kind: &[u8] = &[kind ^ SIGN];
        Self { from: [kind, first].concat(), to: [kind, last, &[0]].concat(), digits: 2 }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.from >= self.to
    }

    /// No prefix separates `from` from the keys that continue it with zeros, so it gets its own slice.
    fn is_single_key(&self) -> bool {
        self.digits > 2 * (self.from.len() + 1)
    }

    /// Returns the exclusive end of the next slice, which is its prefix plus one.
    fn end(&self) -> Vec<u8> {
        let mut end = self.from.clone();
        if self.is_single_key() {
            end.push(0);
            return end;
        }
        end.resize(self.digits.div_ceil(2), 0);
        let mut unused_bits: u8 = if self.digits.is_multiple_of(2) { 0 } else { 0x0f };
        while let Some(last) = end.pop() {
            if let Some(next) = (last | unused_bits).checked_add(1) {
                end.push(next);
                return end.min(self.to.clone());
            }
            unused_bits = 0;
        }
        self.to.clone()
    }

    fn advance(&mut self) {
        self.from = self.end();
        let has_carried = self.from.last().is_some_and(|last| *last > 0 && last.is_multiple_of(16));
        self.digits = 2 * self.from.len() - usize::from(has_carried);
    }

    /// Makes the next slice smaller. Returns `false` if that is impossible.
    fn narrow(&mut self) -> bool {
        let end = self.end();
        while !self.is_single_key() && self.end() == end {
            self.digits += 1;
        }
        self.end() != end
    }
}

fn columns(bound: &[u8]) -> [CqlValue; 2] {
    let (kind, key) = bound.split_first().unwrap_or((&0, &[]));
    [CqlValue::TinyInt((kind ^ SIGN).cast_signed()), CqlValue::Blob(key.to_vec())]
}

impl Handle {
    /// Reads the next slice of the partition that `select` and its values identify.
    pub(super) async fn read_slice(
        &self,
        routing: &Routing,
        select: &str,
        values: &[CqlValue],
        slices: &mut Slices,
    ) -> Result<Vec<Row>, StoreError> {
        let _permit = self.scylla.admission.acquire(routing).await?;
        // The server seeks to the slice, but demands the permission if it is given only a token.
        let text =
            format!("{select} AND (kind, key) >= (?, ?) AND (kind, key) < (?, ?) ALLOW FILTERING");
        let mut statement = Statement::new(text).with_page_size(ROWS_PER_SLICE_MAX);
        statement.set_execution_profile_handle(Some(routing.profile.clone()));
        let failed =
            |reason: String| StoreError::ScanFailed { detail: format!("{select}: {reason}") };
        let session = &self.scylla.session;
        loop {
            let mut values = values.to_vec();
            values.extend(columns(&slices.from));
            values.extend(columns(&slices.end()));
            let request =
                session.query_single_page(statement.clone(), values, PagingState::start());
            let reason = match Box::pin(request).await {
                Ok((result, next)) if next.finished() => {
                    slices.advance();
                    return self.untyped_rows(result);
                }
                Ok(_) => "a slice has too many rows".to_owned(),
                Err(error) if has_too_many_tombstones(&error) => error.to_string(),
                Err(error) => {
                    self.scylla.rejections.check(&error)?;
                    return Err(failed(error.to_string()));
                }
            };
            if !slices.narrow() {
                return Err(failed(reason));
            }
        }
    }

    pub(super) fn untyped_rows(&self, result: QueryResult) -> Result<Vec<Row>, StoreError> {
        let malformed = || self.corrupt("a scanned page is malformed".into());
        let result = result.into_rows_result().map_err(|_| malformed())?;
        let rows = result.rows::<Row>().map_err(|_| malformed())?;
        rows.collect::<Result<_, _>>().map_err(|_| malformed())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    proptest! {
        #[test]
        fn slices_separate_any_keys_and_cover_each_once(
            keys in btree_set(vec(select(vec![0_u8, 1, 0x0f, 0x10, 0xf0, 0xff]), 1..6), 0..40),
        ) {
            let (mut slices, mut read) = (Slices::all(), Vec::new());
            while !slices.is_finished() {
                let found: Vec<&Vec<u8>> = keys.range(slices.from.clone()..slices.end()).collect();
                if found.len() > 1 {
                    prop_assert!(slices.narrow());
                } else {
                    read.extend(found);
                    slices.advance();
                }
            }
            prop_assert!(read.into_iter().eq(&keys));
        }
    }
}
