//! Token-range scans of whole tables, for backups, retention, purges and rebuilds.
//!
//! A page ends after a number of live rows, so it may cross any number of tombstones, and Cassandra
//! aborts it after `tombstone_failure_threshold`. A query therefore covers only a window of tokens,
//! which shrinks after a failure and grows after a success. A single token that still fails is
//! read in [slices](super::slices).

use scylla::response::{PagingState, PagingStateResponse};
use scylla::statement::prepared::PreparedStatement;
use scylla::value::{CqlValue, Row};
use serde::{Deserialize, Serialize};
use store::contract::StoreError;

use super::call::{Failure, classify, has_too_many_tombstones, is_read_failure, read_failed};
use super::handle::Handle;
use super::routing::Routing;
use super::slices::Slices;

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

pub(super) struct Page {
    /// The rows in token order, without their tokens. After a failure, the rows of the previous
    /// page's last partition are repeated.
    pub(super) rows: Vec<Row>,
    pub(super) rest: Option<Range>,
}

impl Range {
    /// Returns the tokens above `token`, if there are any. No partition has the token `i64::MIN`.
    pub(super) fn after(token: i64) -> Option<Self> {
        token.checked_add(1).map(|first| Self::new(first, i64::MAX))
    }

    /// Divides all tokens into ranges that can be read concurrently.
    pub(super) fn split_ring(count: u64) -> Vec<Self> {
        let step = u64::MAX.div_ceil(count);
        let boundary = |n: u64| i64::MIN.saturating_add_unsigned(step.saturating_mul(n));
        (0..count).map(|n| Self::new(boundary(n) + 1, boundary(n + 1))).collect()
    }

    fn new(first: i64, last: i64) -> Self {
        Self { first, last, width: last.abs_diff(first), progress: None, slices: None }
    }

    fn window_end(&self) -> i64 {
        self.first.saturating_add_unsigned(self.width).min(self.last)
    }

    fn position(&self) -> i64 {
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
    /// Reads the next page of a range, which may be empty even if more rows follow.
    pub(super) async fn scan_page(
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
            if range.width == 0 && has_too_many_tombstones(&error) {
                range.slices = Some(Slices::all());
                return Ok(Page { rows: Vec::new(), rest: Some(range) });
            }
            timeouts += u32::from(!is_read_failure(&error));
            let is_rejected = matches!(classify(&error), Failure::NotApplied { .. });
            if is_rejected || timeouts > TIMEOUTS_MAX || range.width == 0 {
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
