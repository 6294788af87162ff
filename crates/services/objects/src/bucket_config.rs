use std::collections::BTreeMap;
use std::fmt;

config::section! {
    /// The object storage bucket for the files of one zone in one region. Without a bucket, they
    /// are stored in the region's local directory.
    #[derive(Clone)]
    pub struct BucketConfig {
        /// Name of the zone.
        zone: String = required(r#""global""#),
        /// Name of the region.
        region: String = required(r#""eu-west""#),
        /// `s3://NAME`, `gs://NAME` or `az://NAME`.
        url: String = required(r#""s3://hearth-files""#),
        /// Configuration keys of the `object_store` crate. They override the provider's environment
        /// variables.
        options: BTreeMap<String, String> = default("{}"),
    }
}

/// Omits the options, which may contain secrets.
impl fmt::Debug for BucketConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the bucket of zone \"{}\" in region \"{}\"", self.zone, self.region)
    }
}
