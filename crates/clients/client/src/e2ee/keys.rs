//! The key directory of a device.
//!
//! | path | content |
//! |---|---|
//! | `identity` | user, device id and signature key; never changes |
//! | `device` | private keys of key packages, keys of uploads, verified contacts |
//! | `conversations/ID/state` | MLS state and read position |
//! | `conversations/ID/messages-N` | decrypted messages |
//!
//! Each directory has a `lock` file, which a writer holds from its first read to its last write.
//! Files are replaced atomically, so readers need no lock.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mls_member::Identity;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use wire::client::mls::Base64;
use wire::{ConversationId, DeviceId, UserId};

use super::{DeviceError, random_id};

/// The keys and decrypted messages of one device, in a directory that only its owner can read.
/// Several processes may use it at once. Never copy it or restore an older version of it, because
/// the device would then reuse encryption keys.
#[derive(Clone)]
pub struct Keys {
    dir: PathBuf,
    user: UserId,
    device: DeviceId,
    pub(super) identity: Identity,
}

#[derive(Serialize, Deserialize)]
struct IdentityFile {
    user: UserId,
    device: DeviceId,
    public_key: Base64,
    secret_key: Base64,
}

/// The state that belongs to no conversation.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct DeviceFile {
    /// Oldest first.
    pub(super) key_packages: VecDeque<KeyPackageSecret>,
    /// When the server last accepted key packages.
    pub(super) published_ms: u64,
    /// The latest uploads, oldest first.
    pub(super) uploads: VecDeque<Descriptor>,
    /// Each verified user's half of the safety number.
    pub(super) verified: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct KeyPackageSecret {
    pub(super) reference: Base64,
    pub(super) secret: Base64,
    pub(super) is_last_resort: bool,
}

/// Describes an encrypted file to those who may read it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Descriptor {
    pub(super) media_id: String,
    pub(super) name: String,
    pub(super) content_type: String,
    /// The size of the plaintext.
    pub(super) bytes: u64,
    pub(super) key: Base64,
    /// The hash of the uploaded bytes.
    pub(super) sha256: Base64,
}

impl Keys {
    /// Opens a device's directory. If it has no keys yet, generates a device id and a signature key.
    ///
    /// # Errors
    /// Fails if the directory is inaccessible or belongs to another user.
    pub async fn open(dir: impl Into<PathBuf>, user: &UserId) -> Result<Self, DeviceError> {
        let dir = dir.into();
        create_private_dir(&dir)?;
        let path = dir.join("identity");
        if !path.exists() {
            let lock = Lock::acquire(&dir).await?;
            if !path.exists() {
                let Identity { public_key, secret_key, .. } = Identity::generate(Vec::new())?;
                let device = DeviceId::new(&random_id()[..16]).expect("16 digits are a valid id");
                let (public_key, secret_key) =
                    (Base64(public_key.into()), Base64(secret_key.into()));
                let file = IdentityFile { user: user.clone(), device, public_key, secret_key };
                lock.write("identity", &file).await?;
            }
        }
        let file: IdentityFile = read(&path)?.ok_or(io::Error::from(ErrorKind::NotFound))?;
        if file.user != *user {
            return Err(DeviceError::Invalid("the key directory belongs to another user"));
        }
        let credential = credential(user.as_str(), file.device.as_str());
        let identity = Identity {
            credential,
            public_key: file.public_key.0.into(),
            secret_key: file.secret_key.0.into(),
        };
        Ok(Self { dir, user: file.user, device: file.device, identity })
    }

    /// Returns the device's user.
    #[must_use]
    pub fn user(&self) -> &UserId {
        &self.user
    }

    /// Returns the device's id.
    #[must_use]
    pub fn device(&self) -> &DeviceId {
        &self.device
    }

    pub(super) async fn lock(&self, conversation: ConversationId) -> io::Result<Lock> {
        let dir = self.dir_of(conversation);
        if !dir.exists() {
            create_private_dir(&dir)?;
            sync_dir(&self.dir.join("conversations"))?;
            sync_dir(&self.dir)?;
        }
        Lock::acquire(&dir).await
    }

    pub(super) fn conversations(&self) -> io::Result<Vec<ConversationId>> {
        let names = file_names(&self.dir.join("conversations"))?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    pub(super) fn dir_of(&self, conversation: ConversationId) -> PathBuf {
        self.dir.join("conversations").join(conversation.to_string())
    }

    pub(super) fn device_file(&self) -> io::Result<DeviceFile> {
        Ok(read(&self.dir.join("device"))?.unwrap_or_default())
    }

    /// Changes the device file. The caller may hold a conversation's lock.
    pub(super) async fn update(&self, change: impl FnOnce(&mut DeviceFile)) -> io::Result<()> {
        let lock = Lock::acquire(&self.dir).await?;
        let mut file = self.device_file()?;
        change(&mut file);
        lock.write("device", &file).await
    }

    /// Excludes other publishers of key packages, which would exceed the server's limit.
    pub(super) async fn lock_publishing(&self) -> io::Result<Lock> {
        let dir = self.dir.join("publishing");
        create_private_dir(&dir)?;
        Lock::acquire(&dir).await
    }
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").field("device", &self.device).finish_non_exhaustive()
    }
}

/// Encodes the identity of a basic credential.
pub(super) fn credential(user: &str, device: &str) -> Vec<u8> {
    [user.as_bytes(), device.as_bytes()].join(&0)
}

/// Returns the user and the device of a credential.
pub(super) fn split_credential(credential: &[u8]) -> (&str, &str) {
    str::from_utf8(credential).ok().and_then(|text| text.split_once('\0')).unwrap_or_default()
}

/// The exclusive right to write in a directory. The operating system releases it if the process
/// dies.
pub(super) struct Lock {
    dir: PathBuf,
    file: Arc<File>,
}

impl Lock {
    async fn acquire(dir: &Path) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(dir.join("lock"))?;
        let file = spawn_blocking(move || file.lock().map(|()| file)).await??;
        Ok(Self { dir: dir.to_owned(), file: Arc::new(file) })
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Replaces a file atomically and durably.
    pub(super) async fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let (dir, path) = (self.dir.clone(), self.dir.join(name));
        let bytes = serde_json::to_vec(value)?;
        // If the caller is cancelled, the lock must still be held until the write has finished.
        let lock = self.file.clone();
        let write = move || {
            let (_lock, temporary) = (lock, dir.join("new"));
            let mut options = File::options();
            #[cfg(unix)]
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
            let mut file = options.create(true).write(true).truncate(true).open(&temporary)?;
            file.write_all(&bytes)?;
            file.sync_data()?;
            fs::rename(temporary, path)?;
            sync_dir(&dir)
        };
        spawn_blocking(write).await?
    }
}

/// Reads a JSON file, if it exists.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        // The parser's message could quote a secret.
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|_| {
            io::Error::new(ErrorKind::InvalidData, format!("{} is damaged", path.display()))
        }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Lists a directory, which may not exist.
pub(super) fn file_names(dir: &Path) -> io::Result<Vec<String>> {
    if !dir.exists() {
        return Ok(Vec::new());
    }
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn create_private_dir(dir: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir)
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(dir)?.sync_all() } else { Ok(()) }
}
