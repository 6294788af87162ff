//! The shard ownership protocol (docs/internals/design-rules.md), as state machines without I/O.
//! Each returns the next operation to perform, and the driver passes back the result.
//!
//! A core that should own a shard drives a [`takeover::Takeover`] until it yields a [`Term`],
//! creates an [`owner::Owner`] from it, and serves until it is stopped. Owners exchange no
//! messages. Conditional writes to the [`lease`] decide which core may write, and an old owner
//! learns from the fence that its term has ended. The protocol does not rely on clocks, except that
//! single-region failover requires a timed lease per process ([`core_lease`]), which [`renewal`]
//! keeps alive and a claimant revokes. [`salvage`] recovers the rows that a takeover left behind in
//! a lost region.
//!
//! A multi-region shard normally commits by the [`votes`] of regions, and changes its owner with a
//! [`FastTakeover`].
//!
//! **Progress marks** (the checkpoint, the committed mark and consumer cursors) are *exclusive*
//! [`Position`](wire::Position)s: `(epoch, slot)` means "everything before `slot`" in the term
//! `epoch`. They are ordered by (epoch, slot).

pub mod core_lease;
mod fast_takeover;
pub mod lease;
mod lease_revoker;
pub mod owner;
pub mod renewal;
pub mod salvage;
mod starts;
mod tail;
pub mod takeover;
mod term;
pub mod votes;

pub use core_lease::{Beat, ClockError, CoreLease, Timing, Uptime};
pub use fast_takeover::{FastTakeover, Opening};
pub use lease::{Acting, Cas, FenceMode, Fork, Lease, Nonce};
pub use owner::Owner;
pub use renewal::Renewal;
pub use salvage::Salvage;
pub use starts::Starts;
pub use takeover::{Claimant, Incarnation, Op, OpResult, Takeover, TakeoverError};
pub use term::{AckBy, Loss, Term};
pub use votes::{Learner, Voters, Votes};
