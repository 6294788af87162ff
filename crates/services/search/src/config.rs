//! The section `[search]` of `services.toml`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use wire::TenantId;

use crate::words::Language;

/// Raise it when the same message gives other terms: every index is then rebuilt.
const ANALYSIS_VERSION: u32 = 1;

#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// For tenants that `languages` does not name.
    pub language: Language,
    pub languages: BTreeMap<TenantId, Language>,
    /// Whether members also find messages from before they joined.
    pub before_joining: bool,
    /// The words of an edited or deleted message leave the index files after so many seconds.
    pub purge_after_s: u32,
    /// An operator orders a rebuild by changing this number.
    pub revision: u32,
    /// By the name of a zone. Other zones use the embedded engine.
    pub opensearch: BTreeMap<String, Cluster>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            language: Language::default(),
            languages: BTreeMap::new(),
            before_joining: false,
            purge_after_s: 86_400,
            revision: 0,
            opensearch: BTreeMap::new(),
        }
    }
}

impl Config {
    pub(crate) fn language_of(&self, tenant: &TenantId) -> Language {
        self.languages.get(tenant).copied().unwrap_or(self.language)
    }

    /// An index that was built under another fingerprint is rebuilt.
    pub(crate) fn fingerprint(&self) -> String {
        format!("{:?}", (ANALYSIS_VERSION, self.revision, self.language, &self.languages))
    }
}

/// An OpenSearch cluster inside its zone.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Cluster {
    pub url: String,
    /// Holds `user:password`.
    pub credentials_file: Option<PathBuf>,
    /// Starts the names of the indexes. Two meshes on one cluster need different ones.
    pub prefix: String,
    /// Primary shards of a new index.
    pub shards: u16,
    /// Copies of each, beside the primary.
    pub replicas: u16,
}

impl Default for Cluster {
    fn default() -> Self {
        let prefix = "hearth".to_owned();
        Self { url: String::new(), credentials_file: None, prefix, shards: 3, replicas: 1 }
    }
}
