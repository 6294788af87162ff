/// A problem with the schema or the cluster's configuration, and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}: {hint}")]
pub struct SchemaIssue {
    pub problem: String,
    pub hint: String,
}
