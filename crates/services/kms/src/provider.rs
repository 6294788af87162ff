//! The KMS keys that wrap data keys, and the file that lists them.

#[cfg(feature = "aws-kms")]
mod aws;
mod file;
#[cfg(feature = "pkcs11")]
mod pkcs11;

use std::fmt::Display;
use std::path::{Path, PathBuf};

use boxed_async::boxed_async;
use serde::Deserialize;
use service::Egress;
use topology::world::Zone;

use self::file::FileKey;

pub(crate) type ProviderError = Box<dyn std::error::Error + Send + Sync>;

config::section! {
    /// The contents of `kms.toml`.
    #[derive(Clone, Debug)]
    pub struct Config: Default {
        keys as "key": Vec<KeyConfig> = nested(),
    }
}

config::section! {
    /// A KMS key of an encrypted zone. The first key listed for a zone wraps its data keys when the
    /// zone is created or rewrapped. All of them are tried for unwrapping.
    #[derive(Clone, Debug)]
    pub struct KeyConfig {
        /// Name of the zone.
        zone: String = required(r#""eu""#),
        /// With `kind = "file"`, `path` is a file with 64 hexadecimal digits. With
        /// `kind = "pkcs11"`, `module` is the vendor's library, `token` and `label` select an AES
        /// key, and `pin_file` contains the user PIN. With `kind = "aws"`, `key_id` and `region`
        /// select a symmetric key, and `endpoint` optionally overrides the URL. Paths are relative
        /// to this file. Other users must not be able to read key and PIN files.
        kms: Provider = required(r#"{ kind = "file", path = "eu.key" }"#),
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase", deny_unknown_fields)]
pub enum Provider {
    File { path: PathBuf },
    Pkcs11 { module: PathBuf, token: String, label: String, pin_file: PathBuf },
    Aws { key_id: String, region: String, endpoint: Option<String> },
}

/// A key that encrypts other keys. It displays as its location, without any secret.
#[boxed_async]
pub(crate) trait KmsKey: Display + Send + Sync {
    async fn wrap_key(&self, context: &str, key: &[u8]) -> Result<Vec<u8>, ProviderError>;

    /// Fails unless this key wrapped `wrapped` with the same context.
    async fn unwrap_key(&self, context: &str, wrapped: &[u8]) -> Result<Vec<u8>, ProviderError>;
}

/// Locates the KMS keys of zones.
#[derive(Clone)]
pub struct Kms {
    /// The path of `kms.toml`. It is read at every use, so a change needs no restart.
    pub file: PathBuf,
    /// A directory with a generated key for each zone that the file does not list. If it is set,
    /// the file is optional.
    pub generated_keys: Option<PathBuf>,
    /// Applies the zone's egress rules to a remote KMS.
    pub egress: Egress,
}

impl Kms {
    /// Returns the zone's keys in order of preference. There is at least one.
    ///
    /// A key is generated only for a new zone, so that a lost key is never silently replaced.
    pub(crate) async fn keys(
        &self,
        zone: &Zone,
        is_new: bool,
    ) -> Result<Vec<Box<dyn KmsKey>>, ProviderError> {
        let (kms, zone) = (self.clone(), zone.clone());
        tokio::task::spawn_blocking(move || kms.read_keys(&zone, is_new)).await?
    }

    fn read_keys(&self, zone: &Zone, is_new: bool) -> Result<Vec<Box<dyn KmsKey>>, ProviderError> {
        let config = if self.generated_keys.is_none() || self.file.try_exists()? {
            config::load(&self.file, |root| root.read())?
        } else {
            Config::default()
        };
        let listed = config.keys.into_iter().filter(|key| key.zone == zone.name);
        let mut keys = listed.map(|key| self.open(zone, key.kms)).collect::<Result<Vec<_>, _>>()?;
        if let Some(dir) = &self.generated_keys {
            let generated = FileKey(dir.join(format!("zone-{}.key", zone.name)));
            if keys.is_empty() && is_new {
                generated.create()?;
            }
            if keys.is_empty() || generated.0.exists() {
                keys.push(Box::new(generated));
            }
        }
        if keys.is_empty() {
            return Err(format!("{} has no [[key]] for this zone", self.file.display()).into());
        }
        Ok(keys)
    }

    #[cfg_attr(not(feature = "aws-kms"), expect(unused_variables))]
    fn open(&self, zone: &Zone, provider: Provider) -> Result<Box<dyn KmsKey>, ProviderError> {
        let resolve = |path: PathBuf| config::resolve_path(&self.file, &path);
        match provider {
            Provider::File { path } => Ok(Box::new(FileKey(resolve(path)))),
            #[cfg(feature = "pkcs11")]
            Provider::Pkcs11 { module, token, label, pin_file } => {
                let (module, pin_file) = (resolve(module), resolve(pin_file));
                Ok(Box::new(pkcs11::TokenKey { module, token, label, pin_file }))
            }
            #[cfg(not(feature = "pkcs11"))]
            Provider::Pkcs11 { .. } => Err(service::MissingFeature("pkcs11").into()),
            #[cfg(feature = "aws-kms")]
            Provider::Aws { key_id, region, endpoint } => {
                let connector = objects::Connector { egress: self.egress.clone(), zone: zone.id };
                Ok(Box::new(aws::AwsKey::new(key_id, region, endpoint, connector)?))
            }
            #[cfg(not(feature = "aws-kms"))]
            Provider::Aws { .. } => Err(service::MissingFeature("aws-kms").into()),
        }
    }
}

/// Reads a file that only its owner may read, without its final line break.
async fn read_secret(path: &Path) -> Result<String, ProviderError> {
    let text = config::text::decode(tokio::fs::read(path).await?, 1)?;
    if auth::private::is_exposed(path)? {
        return Err("the file is readable by other users; run chmod 600 on it".into());
    }
    Ok(text.trim_end_matches('\n').to_owned())
}
