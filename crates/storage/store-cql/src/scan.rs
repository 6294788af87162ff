//! Token-range scans of whole tables, for backups, retention, purges and rebuilds.
//!
//! A page ends after a number of live rows, so it may cross any number of tombstones, and Cassandra
//! aborts it after `tombstone_failure_threshold`. A query therefore covers only a window of tokens,
//! which shrinks after a failure and grows after a success. A single token that still fails is
//! read in [slices](super::slices).

use futures_util::future::try_join_all;
use scylla::response::{PagingState, PagingStateResponse};
use scylla::statement::prepared::PreparedStatement;
use scylla::value::{CqlValue, Row};
use serde::{Deserialize, Serialize};
use store::contract::StoreError;

use super::call::{Failure, classify, has_too_many_tombstones, is_read_failure, read_failed};
use super::handle::Handle;
use super::routing::Routing;
use super::slices::Slices;

/// The number of ranges into which a scan divides the tokens, and which it reads concurrently.
pub(super) const RANGES: usize = 1 << RANGE_BITS;
const RANGE_BITS: u32 = 3;
/// A failure costs the server far more than an empty window, so windows shrink faster than they grow.
const SHRINK_DIVISOR: u64 = 8;
const GROWTH_DIVISOR: u64 = 4;
/// Tombstones can also cause a timeout, but so does an outage, which no window avoids.
const TIMEOUTS_MAX: u32 = 4;

/// The unread part of a token range. A scan can resume from it in any process.
#[derive(Serialize, Deserialize)]
pub(super) struct Range {
    /// The first token of the window.
    first: i64,
    /// The last token of the range.
    last: i64,
    /// The number of tokens in the window after the first.
    width: u64,
    /// Present if a part of the window has been read.
    progress: Option<Progress>,
    /// Present if the window is a single token that is read in slices.
    slices: Option<Slices>,
}

#[derive(Serialize, Deserialize)]
struct Progress {
    paging_state: Vec<u8>,
    /// All partitions before this token have been read.
    token: i64,
}

struct Page {
    /// The rows in token order, without their tokens. After a failure, the rows of the previous
    /// page's last partition are repeated.
    rows: Vec<Row>,
    rest: Option<Range>,
}

/// Orders tokens by their offset within their range, and then by range. Concurrent ranges advance
/// in about this order, so one rank can resume all of them. No partition has the token `i64::MIN`.
pub(super) fn rank(token: i64) -> u64 {
    token.abs_diff(i64::MIN + 1).rotate_left(RANGE_BITS)
}

impl Range {
    /// Returns ranges that include all tokens of this [`rank`] or above.
    pub(super) fn split_ring(from_rank: u64) -> Vec<Self> {
        let range = |n: u64| {
            let start = (i64::MIN + 1).saturating_add_unsigned(n.rotate_right(RANGE_BITS));
            let token = |rank: u64| start.saturating_add_unsigned(rank >> RANGE_BITS);
            Self::new(token(from_rank), token(u64::MAX))
        };
        (0..RANGES as u64).map(range).collect()
    }

    fn new(first: i64, last: i64) -> Self {
        Self { first, last, width: last.abs_diff(first), progress: None, slices: None }
    }

    fn window_end(&self) -> i64 {
        self.first.saturating_add_unsigned(self.width).min(self.last)
    }

    /// Returns the token before which the range has been read.
    pub(super) fn position(&self) -> i64 {
        self.progress.as_ref().map_or(self.first, |progress| progress.token)
    }

    /// Shrinks the window. A paging state is valid only for its own query, so it is discarded.
    fn shrink(&mut self) {
        let first = self.position();
        let width = self.window_end().abs_diff(first) / SHRINK_DIVISOR;
        *self = Self { first, last: self.last, width, progress: None, slices: None };
    }

    fn next_window(self) -> Option<Self> {
        let end = self.window_end();
        let width = self.width.saturating_add(self.width / GROWTH_DIVISOR + 1);
        (end < self.last).then(|| Self {
            first: end + 1,
            last: self.last,
            width,
            progress: None,
            slices: None,
        })
    }
}

impl Handle {
    /// Reads the next page of each range concurrently. Returns their rows, which may repeat earlier
    /// ones, and the unread ranges.
    pub(super) async fn scan_pages(
        &self,
        routing: &Routing,
        statement: &PreparedStatement,
        ranges: Vec<Range>,
    ) -> Result<(Vec<Row>, Vec<Range>), StoreError> {
        let read = |range| self.scan_page(routing, statement, range);
        let pages = try_join_all(ranges.into_iter().map(read)).await?;
        let (mut rows, mut unread) = (Vec::new(), Vec::new());
        for page in pages {
            rows.extend(page.rows);
            unread.extend(page.rest);
        }
        Ok((rows, unread))
    }

    /// Reads the next page of a range, which may be empty even if more rows follow.
    async fn scan_page(
        &self,
        routing: &Routing,
        statement: &PreparedStatement,
        mut range: Range,
    ) -> Result<Page, StoreError> {
        if let Some(mut slices) = range.slices.take() {
            // A query for distinct partitions cannot restrict their rows.
            let select = statement.get_statement().replace("DISTINCT ", "");
            let tokens = [range.first; 2].map(CqlValue::BigInt);
            let mut rows = self.read_slice(routing, &select, &tokens, &mut slices).await?;
            for row in &mut rows {
                row.columns.pop();
            }
            let rest = if slices.is_finished() {
                range.next_window()
            } else {
                Some(Range { slices: Some(slices), ..range })
            };
            return Ok(Page { rows, rest });
        }
        let _permit = self.scylla.admission.acquire(routing).await?;
        let mut timeouts = 0;
        loop {
            let mut bound = self.bind(statement, &(range.first, range.window_end()))?;
            bound.set_execution_profile_handle(Some(routing.profile.clone()));
            let state = range.progress.as_ref().map_or_else(PagingState::start, |progress| {
                PagingState::new_from_raw_bytes(&progress.paging_state[..])
            });
            let request = self.scylla.session.execute_bound_single_page(&bound, state);
            let error = match Box::pin(request).await {
                Ok((result, next)) => {
                    let page = decode(self.untyped_rows(result)?, next, range);
                    return page.ok_or_else(|| self.corrupt("a scanned page is malformed".into()));
                }
                Err(error) => error,
            };
            tracing::debug!(%error, range.first, range.width, "scan attempt failed");
            self.scylla.rejections.check(&error)?;
            if range.width == 0 && has_too_many_tombstones(&error) {
                range.slices = Some(Slices::all());
                return Ok(Page { rows: Vec::new(), rest: Some(range) });
            }
            timeouts += u32::from(!is_read_failure(&error));
            let is_unavailable = matches!(classify(&error), Failure::NotApplied { .. });
            if is_unavailable || timeouts > TIMEOUTS_MAX || range.width == 0 {
                return Err(read_failed(statement, &error));
            }
            range.shrink();
        }
    }
}

fn decode(mut rows: Vec<Row>, next: PagingStateResponse, range: Range) -> Option<Page> {
    let mut token = range.position();
    for row in &mut rows {
        let CqlValue::BigInt(of_row) = row.columns.pop()?? else { return None };
        token = of_row;
    }
    let rest = match next {
        PagingStateResponse::HasMorePages { state } => {
            let paging_state = state.as_bytes_slice()?.to_vec();
            Some(Range { progress: Some(Progress { paging_state, token }), ..range })
        }
        PagingStateResponse::NoMorePages => range.next_window(),
    };
    Some(Page { rows, rest })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_scan_has_each_token_of_a_later_rank_in_one_range() {
        let tokens = [i64::MIN + 1, -(1 << 61), -77, -1, 0, 1, 2, 1 << 60, (1 << 61) + 1, i64::MAX];
        for after in tokens {
            let ranges = Range::split_ring(rank(after));
            for token in tokens.into_iter().filter(|token| rank(*token) >= rank(after)) {
                let containing = ranges.iter().filter(|it| (it.first..=it.last).contains(&token));
                assert_eq!(containing.count(), 1, "{token} after {after}");
            }
        }
    }
}
