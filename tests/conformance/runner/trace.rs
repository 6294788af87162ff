//! A log of JSON records for one scenario in one lane.
//!
//! The driver writes `{"event": …}`. The proxy writes `{"up": frame}`, `{"down": frame}`,
//! `{"request": "POST", "path": …}` and `{"status": 421}`, and adds `"fault": true` where it injected a fault.

use hearth_stories::HANG_TIMEOUT;
use serde_json::Value;
use tokio::sync::watch;

use crate::Verdict;

/// Maximum number of records. Exceeding it indicates that a client is in a busy loop.
const RECORDS_MAX: usize = 20_000;
/// Number of records to print on failure.
const TAIL: usize = 40;

/// A shared handle to the records, which is cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Trace(watch::Sender<Vec<Value>>);

impl Trace {
    pub(crate) fn push(&self, record: Value) {
        assert!(self.0.borrow().len() < RECORDS_MAX, "the trace is full:\n{}", self.tail());
        self.0.send_modify(|records| records.push(record));
    }

    pub(crate) fn clear(&self) {
        self.0.send_modify(Vec::clear);
    }

    pub(crate) fn find(&self, pattern: &Value) -> Vec<Value> {
        self.0.borrow().iter().filter(|record| fits(record, pattern)).cloned().collect()
    }

    /// Waits until at least `count` records match `pattern`.
    pub(crate) async fn expect(&self, count: usize, pattern: &Value) -> Verdict {
        let mut records = self.0.subscribe();
        let enough =
            records.wait_for(|all| all.iter().filter(|it| fits(it, pattern)).count() >= count);
        let result = tokio::time::timeout(HANG_TIMEOUT, enough).await;
        result
            .map(drop)
            .map_err(|_| format!("timed out waiting for {count} records matching {pattern}"))
    }

    pub(crate) fn tail(&self) -> String {
        let records = self.0.borrow();
        let last = records.iter().skip(records.len().saturating_sub(TAIL));
        last.map(|record| format!("{:.400}\n", record.to_string())).collect()
    }
}

/// Returns whether `value` matches `pattern`. An object pattern matches if all of its fields match.
/// An array pattern lists alternatives.
pub(crate) fn fits(value: &Value, pattern: &Value) -> bool {
    match pattern {
        Value::Object(fields) => fields.iter().all(|(name, inner)| fits(&value[name], inner)),
        Value::Array(alternatives) => alternatives.iter().any(|one| fits(value, one)),
        plain => value == plain,
    }
}
