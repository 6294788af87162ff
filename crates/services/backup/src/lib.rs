//! Online backup and restore of a zone.
//!
//! A full backup scans the projection rows while they change, and then copies the shard logs from
//! before the scan up to a consistent cut. Projection is idempotent, so replaying those frames
//! repairs whatever the scan missed, as with a PostgreSQL base backup and its WAL. An incremental
//! backup adds only the frames and files since its parent. Values are copied in their stored form,
//! so an encrypted zone stays encrypted. The format is the same for all stores.
//!
//! Between the backups, a [`Shipper`] writes the new frames and files to the *shipped log* every few
//! seconds. A restore adds that log to a backup, up to any time.
//!
//! | module | purpose |
//! |---|---|
//! | `zone` | access to the store and the files of a zone |
//! | `repository`, `segment`, `manifest` | the layout, the checksums and the chains of backups |
//! | `owner` | decides whether a mesh may write to a destination |
//! | [`rollback`] | detects a store that is older than its backups |
//! | `shipper`, `log` | the running backup, and the format of its log |
//! | `later` | reads the frames that follow a restored point |
//! | `cut`, `causes`, `logs` | chooses the end of each shard log, and copies and replays frames |
//! | `files` | copies the objects of the media and compliance services |
//! | `inventory` | tracks the files that a complete backup must have |
//! | `progress` | scans the rows, and saves the checkpoints of a full backup |
//! | `rows` | imports the rows into either store |
//! | `snapshot` | restores the backups of 0.3.0 whose rows are in a snapshot of the database |
//! | `create`, `prune`, `restore`, `contents` | the commands |
//! | `fork` | raises the epochs of a restored zone, and preserves its erasure ledger |
//! | `carry` | applies the later changes that a restore must not undo |
//! | `decisions` | mirrors, expires and restores the other decisions in the ledger |
//! | [`status`] | records backups and restores in the zone's store |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod carry;
mod causes;
mod contents;
mod create;
mod cut;
mod decisions;
mod files;
mod fork;
mod inventory;
mod later;
mod log;
mod logs;
mod manifest;
mod options;
mod owner;
mod progress;
mod prune;
mod repository;
mod restore;
pub mod rollback;
mod rows;
mod segment;
mod shipper;
mod snapshot;
pub mod status;
mod zone;

pub use contents::Contents;
pub use create::{create, create_and_prune, new_id};
pub use decisions::{Later, Skip, merge_ledgers};
pub use fork::read_mirror;
pub use manifest::{Backup, Manifest, Settings, Summary, list};
pub use options::{CreateOptions, RestoreOptions};
pub use owner::{NotOwner, check_destination};
pub use prune::{Pruned, clock_without_store, has_expired, prune};
pub use repository::{Location, NewFolders, Repository, concise};
pub use restore::{Repeated, needs_restore, restore};
pub use segment::Check;
pub use shipper::election::Election;
pub use shipper::{Opened, Shipper, Source, Status};
pub use zone::{Place, ZoneAccess};

#[cfg(test)]
mod tests;
