/// A problem with the schema or the cluster's configuration, and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}: {hint}")]
pub struct SchemaIssue {
    pub problem: String,
    pub hint: String,
}

/// The end of the problem of a table that is being purged.
pub(crate) const PURGING: &str = "for a purge that is running or was interrupted";

impl SchemaIssue {
    /// Returns whether the issue is an expected step of a purge, during which nodes may start.
    #[must_use]
    pub fn is_caused_by_purge(&self) -> bool {
        self.problem.ends_with(PURGING)
    }
}
