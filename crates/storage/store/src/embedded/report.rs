//! The report and the errors that opening the store produces.

use std::fmt;
use std::path::PathBuf;

use wire::{RegionId, ZoneId};

/// The findings from opening the store.
#[derive(Clone, Debug, Default)]
pub struct OpenReport {
    /// One report per region, in the order of the options.
    pub regions: Vec<RegionReport>,
    /// The zones with an accepted loss. None of them may be used before
    /// [`Embedded::settle`](super::Embedded::settle) has succeeded for it.
    pub unsettled: Vec<ZoneId>,
}

/// The findings for one region's replica.
#[derive(Clone, Debug)]
pub struct RegionReport {
    /// The region's id.
    pub region: RegionId,
    /// The region's name.
    pub name: String,
    /// Number of bytes verified in table files, or 0 if verification is disabled. Journals are
    /// always verified.
    pub checked_bytes: u64,
    /// Problems and notable events. Empty after a clean shutdown.
    pub findings: Vec<Finding>,
}

/// A problem or notable event found while opening a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The replica did not exist and was created.
    Created,
    /// The region is new to a zone, and has received all of its data.
    Added {
        /// The zone.
        zone: ZoneId,
        /// Number of rows fetched from the other regions.
        fetched: u64,
    },
    /// The last write was incomplete when the process or machine stopped. It had not been
    /// acknowledged.
    TornTail {
        /// Path of the journal.
        file: PathBuf,
        /// Number of bytes discarded.
        bytes: u64,
    },
    /// The high-water file is unreadable, so damage at the very end of the journal cannot be
    /// detected.
    HighWaterUnreadable {
        /// Path of the high-water file.
        file: PathBuf,
    },
    /// The replica was damaged or replaced, and has been rebuilt with all acknowledged rows.
    Healed {
        /// The damaged file.
        file: PathBuf,
        /// Description of the damage.
        detail: String,
        /// Number of rows fetched from the other regions.
        fetched: u64,
        /// Number of rows recovered locally.
        rescued: u64,
    },
    /// The replica lost acknowledged rows, and the operator has accepted the loss.
    LossAccepted {
        /// The damaged file.
        file: PathBuf,
        /// Description of the damage.
        detail: String,
        /// Number of rows fetched from the other regions.
        fetched: u64,
        /// Number of rows recovered locally.
        rescued: u64,
    },
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Created => f.write_str("created"),
            Self::TornTail { file, bytes } => {
                write!(f, "{}: truncated {bytes} bytes of an unacknowledged write", file.display())
            }
            Self::HighWaterUnreadable { file } => {
                write!(
                    f,
                    "{}: unreadable; damage at the very end of the journal would go unnoticed",
                    file.display()
                )
            }
            Self::Added { zone, fetched } => {
                write!(f, "added to zone {}: {fetched} rows fetched from other regions", zone.0)
            }
            Self::Healed { file, detail, fetched, rescued } => write!(
                f,
                "{}: {detail}; database healed: {fetched} rows fetched from other regions, \
                 {rescued} recovered locally",
                file.display()
            ),
            Self::LossAccepted { file, detail, fetched, rescued } => write!(
                f,
                "{}: {detail}; loss accepted: {fetched} rows fetched from other regions, \
                 {rescued} recovered locally",
                file.display()
            ),
        }
    }
}

impl fmt::Display for OpenReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for region in &self.regions {
            for finding in &region.findings {
                writeln!(f, "{}: {finding}", region.name)?;
            }
        }
        Ok(())
    }
}

/// An error from opening the store. Nothing was changed, unless the error stems from a repair.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The options are inconsistent.
    #[error("store options: {0}")]
    Options(String),
    /// Another process has the database open.
    #[error("region {name}: {} is in use by another process", file.display())]
    InUse {
        /// The region's name.
        name: String,
        /// Path of the database.
        file: PathBuf,
    },
    /// Acknowledged records are lost, and the other regions are not guaranteed to have them.
    #[error(
        "region {name}: {}: {detail}. {reason}. Fix: put the region's latest directory back, \
         restore a backup into a new data directory, or restart with `hearth up --accept-loss {}` \
         to keep all readable data and accept the loss of the rest",
        file.display(), regions.join(" --accept-loss ")
    )]
    Destroyed {
        /// The region's name.
        name: String,
        /// The damaged file.
        file: PathBuf,
        /// Description of the damage.
        detail: String,
        /// Why the other regions cannot repair the damage.
        reason: String,
        /// The names of all regions that have lost records.
        regions: Box<[String]>,
        /// A zone of which no region has anything left.
        emptied: Option<ZoneId>,
    },
    /// All regions are older copies, and the options do not accept that.
    #[error("the data directory is an older copy")]
    RolledBack,
    /// A region's directory was never that of this replica.
    #[error(
        "region {name}: {} belongs to {origin}. Nothing was changed. Fix: move it away, and put \
         the region's own directory back if it still exists",
        dir.display()
    )]
    Foreign {
        /// The region's name.
        name: String,
        /// The region's directory.
        dir: PathBuf,
        /// Description of the directory's owner.
        origin: String,
    },
    /// The data was written by a later release, or in another format.
    #[error(
        "region {name}: {} {reason}. Nothing was changed. Fix: open it with the version that wrote \
         it, or start without its data in a new directory with --data DIR",
        dir.display()
    )]
    OtherFormat {
        /// The region's name.
        name: String,
        /// The region's directory.
        dir: PathBuf,
        /// What the directory needs.
        reason: wire::version::Unreadable,
    },
    /// An I/O operation failed.
    #[error("region {name}: {detail}: {source}")]
    Io {
        /// The region's name.
        name: String,
        /// The operation that failed.
        detail: &'static str,
        /// The underlying error.
        source: std::io::Error,
    },
}
