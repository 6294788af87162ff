//! The conversation and shard logic, without clocks, I/O or async: callers pass in `now` and all
//! random numbers.
//!
//! Drivers (`core-region`, `edge`, the simulator, the tests) own the sockets, tasks and clocks, and
//! contain no protocol logic. Everything that guarantees exactly-once, ordered delivery lives here,
//! so that it can be tested in isolation and the model checker (`tests/model/`) runs the production
//! code.
//!
//! The modules, in the order in which a message passes through them:
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`sequencer`] | Authorizes and deduplicates a conversation's commands, and assigns `seq` and `ver` |
//! | [`inbox`] | A user's conversations, ordered by recent activity |
//! | [`activity`] | The messages that are reported to the members' inboxes |
//! | [`rights`] | Whether an actor may perform an action |
//! | [`roles`] | The effect of a request to add, remove and promote members |
//! | [`channel`] | Storage for up to a million members, and which of their events other members receive |
//! | [`receipts`] | Members' read positions, and the recipients of each receipt |
//! | [`directory`] | Lookup of users and groups by name |
//! | [`external_ids`] | Lookup of groups by an application's own ids |
//! | [`folding`] | Compares words regardless of case, accents and spelling variants |
//! | [`people`] | Profiles and blocking |
//! | [`naming`] | Whether a request may name another user |
//! | [`dedupe`] | The outcome of an earlier send with the same `client_msg_id` |
//! | [`dates`] | Timestamps across clock skew and corrections |
//! | [`log`] | The contents of one slot of the shard log |
//! | [`shard`] | The right to write the log (lease, takeover), and when an append may be acknowledged (owner) |
//! | [`moving`] | Moves of a conversation between shards |
//! | [`restore`] | The epochs of moved conversations and of restored zones |
//! | [`projection`] | The rows derived from a committed frame |
//! | [`completeness`] | Whether a region has all rows of a page |
//! | [`known_heads`] | Whether a region's rows are current |
//! | [`consumer`] | The log rows that a consumer may read |
//! | [`request_queue`] | The order in which a conversation's requests are served |
//! | [`scrub`] | How changes and rows are forgotten |
//! | [`trim`] | How far the log may be trimmed |
//! | [`rebuild`] | Reconstructs frames for a consumer whose position has been trimmed from the log |
//! | [`edge_cursor`] | The next change that an edge delivers |
//! | [`delivery`] | Which subscribers at an edge receive a change, and when |
//! | [`visibility`] | What a viewer sees of a change |
//! | [`presence`] | Users' online status and its fan-out to watchers |

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod activity;
pub mod channel;
pub mod completeness;
pub mod consent;
pub mod consumer;
pub mod dates;
pub mod dedupe;
pub mod delivery;
pub mod directory;
pub mod edge_cursor;
pub mod external_ids;
pub mod folding;
pub mod inbox;
pub mod known_heads;
pub mod log;
pub mod moving;
pub mod naming;
pub mod people;
pub mod presence;
pub mod projection;
pub mod rebuild;
pub mod receipts;
mod redact;
pub mod request_queue;
pub mod restore;
pub mod rights;
pub mod roles;
pub mod scrub;
pub mod sequencer;
pub mod shard;
pub mod trim;
pub mod visibility;

pub use redact::anonymize::{named_users, remove_user};
