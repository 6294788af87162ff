//! The `[media]` section of `services.toml`.

use std::collections::BTreeMap;

use objects::BucketConfig;
use serde::Deserialize;
use topology::World;
use wire::TenantId;

config::section! {
    /// File uploads.
    #[derive(Clone, Debug)]
    pub struct Config: Default {
        /// Maximum file size.
        bytes_max: u64 = default("1073741824"),
        /// Maximum size of an image file. Images are held in memory while they are checked.
        image_bytes_max: u64 = default("67108864"),
        /// Maximum width times height of an image.
        image_pixels_max: u64 = default("210000000"),
        /// Maximum width, and maximum height, of an image.
        image_side_max: u32 = default("32768"),
        /// Maximum estimated memory for decoding one image. A node decodes two at a time. A JPEG
        /// that needs more gets no thumbnail, and any other image is rejected.
        image_memory_bytes: u64 = default("335544320"),
        /// Rejects a file if its detected media type starts with one of these strings.
        denied_types: Vec<String> = default("[]"),
        /// Storage quota for each tenant that is not in `quotas`. Unlimited if unset.
        quota_bytes: Option<u64> = optional("107374182400"),
        /// Storage quota in bytes by tenant.
        quotas: BTreeMap<TenantId, u64> = default("{}"),
        /// Storage quota for each user.
        user_quota_bytes: u64 = default("10737418240"),
        /// Space that uploads leave free on the disk of the local directory, but at most 20 % of
        /// that disk. `hearth up` raises it to twice the store's reserve.
        reserve_bytes: u64 = default("1073741824"),
        /// Maximum number of uploads that a user can start at one node per day (UTC).
        user_files_per_day: u32 = default("5000"),
        /// Maximum total size of those uploads.
        user_bytes_per_day: u64 = default("21474836480"),
        /// Bandwidth of one user's uploads and downloads that pass through an edge, at each node.
        /// They share their links with messages.
        user_bytes_per_second: u64 = default("16777216"),
        /// Lifetime of a signed URL in seconds.
        url_ttl_s: u32 = default("300"),
        /// Seconds to keep a file that no message or avatar refers to.
        orphan_ttl_s: u32 = default("86400"),
        /// Seconds between sweeps for unreferenced files.
        sweep_interval_s: u32 = default("300"),
        /// Malware scanner. With `kind = "clamd"`, files are streamed to `host` and `port`. With
        /// `kind = "http"`, they are posted to `url`, which must return `{"clean": true}` or
        /// `{"clean": false}`. If unset, files are not scanned.
        scanner: Option<ScannerConfig> = optional(r#"{ kind = "clamd", host = "127.0.0.1", port = 3310 }"#),
        buckets as "bucket": Vec<BucketConfig> = nested(),
    }
}

impl Config {
    /// Makes uploads stop well before a store on the same disk, which rejects writes when less than
    /// `store_reserve_bytes` is free.
    pub fn share_disk_with(&mut self, store_reserve_bytes: u64) {
        self.reserve_bytes = self.reserve_bytes.max(store_reserve_bytes.saturating_mul(2));
    }

    pub(crate) fn check(&self, world: &World) -> Result<(), String> {
        if [self.url_ttl_s, self.orphan_ttl_s, self.sweep_interval_s].contains(&0) {
            return Err("url_ttl_s, orphan_ttl_s and sweep_interval_s must be at least 1".into());
        }
        if self.user_bytes_per_second < 1 << 20 {
            return Err("user_bytes_per_second must be at least 1048576".into());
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
    /// A clamd server, which receives each file over TCP with the `INSTREAM` command.
    Clamd { host: String, port: u16 },
    /// An HTTP endpoint that receives each file as the body of a `POST` and responds with
    /// `{"clean": true}` or `{"clean": false}`.
    Http { url: String },
}
