//! The key directory of a device.
//!
//! | path | content |
//! |---|---|
//! | `owner` | the user and the device id; never rewritten |
//! | `keys`, `key-packages`, `contacts/`, `imports` | the core's private keys and pinned identities |
//! | `groups/ID/` | the core's MLS state and decrypted messages |
//! | `peers/ID` | the user to whom the core has bound a direct conversation |
//! | `uploads` | the keys of files that may yet be attached |
//! | `locks/` | empty files for the locks |

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wire::{DeviceId, UserId};

use super::storage::Storage;
use super::{DeviceError, random};

const OWNER: &str = "owner";
/// Exists only in directories from before devices were approved.
const OLD_IDENTITY: &str = "identity";
const OLD_FORMAT: &str = "the key directory has the format of an earlier version, which cannot be \
                          converted; move it away to set up this device again";

/// The keys and decrypted messages of one device, in a directory that only its owner can read.
/// Several processes may use it at once. A device whose directory was restored from a copy replaces
/// its keys before it sends, but two copies must not stay in use.
#[derive(Clone)]
pub struct Keys {
    owner: Owner,
    pub(super) storage: Arc<Storage>,
    /// Differs in a copy of the directory.
    pub(super) storage_id: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct Owner {
    user: UserId,
    device: DeviceId,
}

impl Keys {
    /// Opens a device's directory. If it is new, generates a device id.
    ///
    /// # Errors
    /// Fails if the directory is inaccessible, belongs to another user or has an earlier format.
    pub async fn open(dir: impl Into<PathBuf>, user: &UserId) -> Result<Self, DeviceError> {
        let dir = std::path::absolute(dir.into())?;
        if dir.join(OLD_IDENTITY).exists() {
            return Err(DeviceError::Invalid(OLD_FORMAT));
        }
        let storage = Storage::open(dir.clone())?;
        let _lock = storage.lock(OWNER).await?;
        let owner = if let Some(owner) = storage.load(OWNER)? {
            owner
        } else {
            let digits = data_encoding::HEXLOWER.encode(&random::<8>());
            let device = DeviceId::new(&digits).expect("16 digits are a valid id");
            let owner = Owner { user: user.clone(), device };
            storage.store(OWNER, &owner).await?;
            owner
        };
        if owner.user != *user {
            return Err(DeviceError::Invalid("the key directory belongs to another user"));
        }
        Ok(Self { owner, storage, storage_id: file_id(&dir.join(OWNER))? })
    }

    /// Returns the device's user.
    #[must_use]
    pub fn user(&self) -> &UserId {
        &self.owner.user
    }

    /// Returns the device's id.
    #[must_use]
    pub fn device(&self) -> &DeviceId {
        &self.owner.device
    }
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").field("device", self.device()).finish_non_exhaustive()
    }
}

/// Inode numbers are reused, but no program that copies a file can set its change time.
#[cfg(unix)]
fn file_id(path: &Path) -> io::Result<String> {
    use std::os::unix::fs::MetadataExt as _;
    let file = path.metadata()?;
    Ok(format!("{}-{}-{}", file.ino(), file.ctime(), file.ctime_nsec()))
}

#[cfg(not(unix))]
fn file_id(path: &Path) -> io::Result<String> {
    Ok(format!("{:?}", path.metadata()?.created().ok()))
}
