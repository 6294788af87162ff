//! The `[search]` section of `services.toml`.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;

use wire::TenantId;

use crate::words::Language;

/// Increment this whenever the same message would produce different terms. Every index is then
/// rebuilt.
const ANALYSIS_VERSION: u32 = 4;

config::section! {
    /// Full-text search.
    #[derive(Clone, Debug)]
    pub struct Config: Default {
        /// Stemming language for tenants that are not in `languages`, or "none".
        language: Language = default(r#""english""#),
        /// Stemming language by tenant.
        languages: BTreeMap<TenantId, Language> = default("{}"),
        /// Seconds until the terms of an edited or deleted message are purged from the index files.
        purge_after_s: u32 = default("86400"),
        /// Cost that one user's searches may have per minute at one node. A search costs 1, plus 4
        /// for each prefix and 1 for every four words, or 1 for each 10 ms in the index if that is
        /// more.
        user_cost_per_minute: NonZeroU32 = default("1200"),
        /// Change this number to rebuild the indexes.
        revision: u32 = default("0"),
        opensearch: BTreeMap<String, Cluster> = nested(),
    }
}

config::section! {
    /// The OpenSearch cluster of the zone NAME, which must run inside that zone. Other zones use
    /// the embedded engine.
    #[derive(Clone, Debug)]
    pub struct Cluster: Default {
        /// Base URL of the cluster.
        url: String = default(r#""""#),
        /// File that contains `user:password`.
        credentials_file: Option<PathBuf> = optional(r#""opensearch.credentials""#),
        /// Prefix for index names. Meshes that share a cluster need different prefixes.
        prefix: String = default(r#""hearth""#),
        /// Number of primary shards of a new index.
        shards: u16 = default("3"),
        /// Number of replicas of each primary shard.
        replicas: u16 = default("1"),
    }
}

impl Config {
    pub(crate) fn language_of(&self, tenant: &TenantId) -> Language {
        self.languages.get(tenant).copied().unwrap_or(self.language)
    }

    /// Returns a fingerprint of the settings that affect indexing. An index built with a different
    /// fingerprint is rebuilt.
    pub(crate) fn fingerprint(&self) -> String {
        format!("{:?}", (ANALYSIS_VERSION, self.revision, self.language, &self.languages))
    }
}
