//! What happened in one lane during one scenario, as JSON records.
//!
//! The driver writes `{"event": …}`. The proxy writes `{"up": frame}`, `{"down": frame}`,
//! `{"request": "POST"}` and `{"status": 421}`, with `"fault": true` where it did harm.

use hearth_stories::HANG_TIMEOUT;
use serde_json::Value;
use tokio::sync::watch;

use crate::Verdict;

/// More means that a client spins.
const RECORDS_MAX: usize = 20_000;
/// Records that a failure shows.
const TAIL: usize = 40;

/// Cheap to clone.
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

    /// Waits until so many records fit.
    pub(crate) async fn expect(&self, count: usize, pattern: &Value) -> Verdict {
        let mut records = self.0.subscribe();
        let enough =
            records.wait_for(|all| all.iter().filter(|it| fits(it, pattern)).count() >= count);
        let came = tokio::time::timeout(HANG_TIMEOUT, enough).await;
        came.map(drop).map_err(|_| format!("never came: {count} of {pattern}"))
    }

    pub(crate) fn tail(&self) -> String {
        let records = self.0.borrow();
        let last = records.iter().skip(records.len().saturating_sub(TAIL));
        last.map(|record| format!("{:.400}\n", record.to_string())).collect()
    }
}

/// An object fits when the pattern's fields do. An array in a pattern lists alternatives.
pub(crate) fn fits(value: &Value, pattern: &Value) -> bool {
    match pattern {
        Value::Object(fields) => fields.iter().all(|(name, inner)| fits(&value[name], inner)),
        Value::Array(alternatives) => alternatives.iter().any(|one| fits(value, one)),
        plain => value == plain,
    }
}
