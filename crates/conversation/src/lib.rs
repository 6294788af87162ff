//! The rules, without clock, I/O or async: `now` and every random number are passed in.
//!
//! Drivers (`core-region`, `edge`, the simulator, the tests) own sockets, tasks and clocks and hold
//! no rules. Everything that keeps a message once and in one order stands here, where it can be
//! tested alone, and where the model checker (`tests/model.rs`) runs the code that production runs.
//!
//! In the order of a message's life:
//!
//! | module | what it decides |
//! |---|---|
//! | [`sequencer`] | one conversation: is the command allowed, is it a duplicate, which `seq` and `ver` it gets |
//! | [`inbox`] | which conversations a user is in, and which were active last |
//! | [`roles`] | who may add, remove, promote |
//! | [`channel`] | where a million members are kept, and what they hear of each other |
//! | [`receipts`] | how far members have read, and who is told |
//! | [`directory`] | who is found by which name |
//! | [`people`] | profiles, and who is kept apart |
//! | [`dedupe`] | what an earlier send with the same `client_msg_id` became |
//! | [`log`] | what one slot of the shard log holds |
//! | [`shard`] | who may write the log (lease, takeover), and when an append may be acknowledged (owner) |
//! | [`moving`] | how a conversation goes from one shard to another |
//! | [`projection`] | the rows that a committed frame becomes |
//! | [`completeness`] | whether one region has all of a page |
//! | [`consumer`] | which rows of the log a consumer may read |
//! | [`request_queue`] | in which order the requests of one conversation are served |
//! | [`trim`] | how far the log may be trimmed |
//! | [`rebuild`] | the frames a consumer reads instead where the log has been trimmed |
//! | [`edge_cursor`] | which change an edge delivers next |
//! | [`delivery`] | which subscriber at an edge gets it, and when |
//! | [`presence`] | who is there, and who is told |

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod channel;
pub mod completeness;
pub mod consumer;
pub mod dedupe;
pub mod delivery;
pub mod directory;
pub mod edge_cursor;
pub mod inbox;
pub mod log;
pub mod moving;
pub mod people;
pub mod presence;
pub mod projection;
pub mod rebuild;
pub mod receipts;
mod redact;
pub mod request_queue;
pub mod roles;
pub mod sequencer;
pub mod shard;
pub mod trim;
