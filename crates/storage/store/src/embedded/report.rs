//! The report and the errors that opening the store produces.

use std::fmt;
use std::path::PathBuf;

use wire::RegionId;

/// The findings from opening the store.
#[derive(Clone, Debug, Default)]
pub struct OpenReport {
    /// One report per region, in the order of the options.
    pub regions: Vec<RegionReport>,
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
    /// The replica lost acknowledged rows, which have been restored from the other regions.
    Healed {
        /// The damaged file.
        file: PathBuf,
        /// Description of the damage.
        detail: String,
        /// The directory in which the damaged data is preserved.
        saved_in: PathBuf,
        /// Number of rows fetched from the other regions.
        fetched: u64,
        /// Number of rows recovered locally from after the damage.
        salvaged: u64,
    },
    /// The replica lost acknowledged rows, and the operator has accepted the loss.
    LossAccepted {
        /// The damaged file.
        file: PathBuf,
        /// Description of the damage.
        detail: String,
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
            Self::Healed { file, detail, saved_in, fetched, salvaged } => write!(
                f,
                "{}: {detail}; healed: {fetched} rows fetched from other regions, {salvaged} \
                 recovered locally (damaged data preserved in {})",
                file.display(),
                saved_in.display()
            ),
            Self::LossAccepted { file, detail } => {
                write!(f, "{}: {detail}; loss accepted", file.display())
            }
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
        "region {name}: {}: {detail}. {reason}. Fix: restore {} from a backup, or start with \
         `--accept-loss {name}` to keep all readable data and accept the loss of records \
         that only this replica had",
        file.display(), dir.display()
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
        /// The region's directory.
        dir: PathBuf,
    },
    /// The data was written by a version of Hearth with a different storage format.
    #[error(
        "region {name}: {} has format {found}, but this version reads format {supported}. Nothing \
         was changed. Fix: open it with the version that wrote it, or start without its data in a \
         new directory with --data DIR",
        dir.display()
    )]
    OtherFormat {
        /// The region's name.
        name: String,
        /// The region's directory.
        dir: PathBuf,
        /// The format of the directory.
        found: u32,
        /// The only format that this version reads.
        supported: u32,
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
