//! Keeps free space on the disk of a local folder, which the message store may share.
//!
//! Every write claims its bytes first, so that concurrent uploads cannot jointly pass the reserve.
//! A claim covers one buffered slice, never a whole upload, so a slow client holds none.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use wire::ErrorCode;
use wire::command::Refusal;

use super::unavailable;

/// The reserve is at most this percentage of the disk. The store's is at most 5.
const RESERVE_PERCENT_MAX: u64 = 20;

/// The bytes that are being written. It is global because the nodes of `hearth up` share a disk.
static CLAIMED: AtomicU64 = AtomicU64::new(0);

/// The disk of a folder. Its methods block.
#[derive(Clone)]
pub struct Disk {
    pub(crate) root: PathBuf,
    pub(crate) reserve_bytes: u64,
}

/// Space for a write in progress, released on drop.
pub(crate) struct Claim {
    total: &'static AtomicU64,
    bytes: u64,
}

impl Disk {
    #[must_use]
    pub fn new(root: PathBuf, reserve_bytes: u64) -> Self {
        Self { root, reserve_bytes }
    }

    /// Claims space for a write. Returns `quota_exceeded` if it would use the reserve.
    pub(crate) fn claim(&self, bytes: u64) -> Result<Claim, Refusal> {
        self.claim_in(&CLAIMED, bytes)
    }

    fn claim_in(&self, total: &'static AtomicU64, bytes: u64) -> Result<Claim, Refusal> {
        // Count the claims before measuring. A write that ends in between is then counted twice
        // instead of being missed.
        let claimed = total.fetch_add(bytes, Ordering::SeqCst) + bytes;
        let claim = Claim { total, bytes };
        self.check(claimed).map(|()| claim)
    }

    /// Returns the free space above the reserve.
    pub fn usable_bytes(&self) -> Result<u64, Refusal> {
        let disk = nix::sys::statvfs::statvfs(&self.root).map_err(|error| unavailable(&error))?;
        let [free, size] = [disk.blocks_available(), disk.blocks()]
            .map(|blocks| blocks.saturating_mul(disk.fragment_size()));
        let reserve = self.reserve_bytes.min(size / 100 * RESERVE_PERCENT_MAX);
        Ok(free.saturating_sub(reserve))
    }

    /// Returns `quota_exceeded` if `bytes` more would use the reserve.
    pub(crate) fn check(&self, bytes: u64) -> Result<(), Refusal> {
        if bytes <= self.usable_bytes()? {
            return Ok(());
        }
        metrics::counter!("hearth_media_disk_full_total").increment(1);
        Err(Refusal::new(ErrorCode::QuotaExceeded, "the server has no space for this file"))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_in_progress_count_against_the_free_space() {
        // These claims would make concurrent tests fail if they used the global counter.
        static TOTAL: AtomicU64 = AtomicU64::new(0);
        let disk = Disk { root: std::env::temp_dir(), reserve_bytes: 0 };
        let measured = nix::sys::statvfs::statvfs(&disk.root).unwrap();
        let most = measured.blocks_available() * measured.fragment_size() / 3 * 2;
        let first = disk.claim_in(&TOTAL, most).unwrap();
        assert!(disk.claim_in(&TOTAL, most).is_err());
        drop(first);
        assert!(disk.claim_in(&TOTAL, most).is_ok());
    }
}
