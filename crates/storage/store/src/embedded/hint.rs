//! Small checksummed files that record work which need not be repeated. They are never synced,
//! because a missing, torn or outdated one only causes more work.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let bytes = fs::read(path).ok()?;
    let (sum, body): (u64, &[u8]) = postcard::from_bytes(&bytes).ok()?;
    (xxh3_64(body) == sum).then(|| postcard::from_bytes(body).ok())?
}

pub(super) fn write(path: &Path, value: &impl Serialize) {
    let body = encode(value);
    let bytes = encode(&(xxh3_64(&body), body));
    // Truncating first would leave no hint if the process is killed in between.
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path);
    if let Err(error) = file.and_then(|mut file| file.write_all(&bytes)) {
        tracing::debug!(%error, path = %path.display(), "failed to write a hint file");
    }
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    if path.exists() { fs::remove_file(path) } else { Ok(()) }
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("plain data in memory always serializes")
}
