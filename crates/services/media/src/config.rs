//! The section `[media]` of `services.toml`.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use topology::World;
use wire::TenantId;

#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Largest file.
    pub bytes_max: u64,
    /// Largest image file. An image is held in memory while it is checked.
    pub image_bytes_max: u64,
    /// Largest image, width times height.
    pub image_pixels_max: u64,
    /// A file is rejected when its detected type starts with one of these.
    pub denied_types: Vec<String>,
    /// The quota of a tenant that `quotas` does not name. None: no limit.
    pub quota_bytes: Option<u64>,
    /// Bytes, by tenant.
    pub quotas: BTreeMap<TenantId, u64>,
    /// Files that one user may announce at one node in a day (UTC).
    pub user_files_per_day: u32,
    /// The same for their bytes.
    pub user_bytes_per_day: u64,
    /// How long a signed URL is valid.
    pub url_ttl_s: u32,
    /// How long a file stays that no message and no avatar uses.
    pub orphan_ttl_s: u32,
    /// Pause between two sweeps.
    pub sweep_interval_s: u32,
    /// None: files are not scanned.
    pub scanner: Option<ScannerConfig>,
    /// A zone and region without a bucket use the region's folder.
    #[serde(rename = "bucket")]
    pub buckets: Vec<BucketConfig>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            bytes_max: 1 << 30,
            image_bytes_max: 64 << 20,
            image_pixels_max: 64_000_000,
            denied_types: Vec::new(),
            quota_bytes: None,
            quotas: BTreeMap::new(),
            user_files_per_day: 5_000,
            user_bytes_per_day: 20 << 30,
            url_ttl_s: 300,
            orphan_ttl_s: 24 * 60 * 60,
            sweep_interval_s: 300,
            scanner: None,
            buckets: Vec::new(),
        }
    }
}

impl Config {
    pub(crate) fn check(&self, world: &World) -> Result<(), String> {
        if [self.url_ttl_s, self.orphan_ttl_s, self.sweep_interval_s].contains(&0) {
            return Err("url_ttl_s, orphan_ttl_s and sweep_interval_s are at least 1".into());
        }
        if let Some(ScannerConfig::Http { url }) = &self.scanner {
            url.parse::<http::Uri>().map_err(|error| format!("scanner: {error}"))?;
        }
        match self.quotas.keys().find(|tenant| world.tenant(tenant).is_none()) {
            Some(tenant) => Err(format!("quotas: the world has no tenant \"{tenant}\"")),
            None => Ok(()),
        }
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase", deny_unknown_fields)]
pub enum ScannerConfig {
    /// Gets each file over TCP, by `INSTREAM`.
    Clamd { host: String, port: u16 },
    /// Gets each file as the body of a `POST`, and answers `{"clean": true}` or `false`.
    Http { url: String },
}

/// Holds the files that the tenants of one zone upload in one region.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketConfig {
    pub zone: String,
    pub region: String,
    /// `s3://NAME`, `gs://NAME` or `az://NAME`.
    pub url: String,
    /// The keys of `object_store`. They override the provider's environment variables.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

/// Without the options, which may hold secrets.
impl fmt::Debug for BucketConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the bucket of zone \"{}\" in region \"{}\"", self.zone, self.region)
    }
}
