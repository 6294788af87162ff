//! A verified workload: SDK clients whose sends, acks and deliveries go to the [`checker`].
//!
//! `hearth replay`, the console's demo traffic and the fault tests use it in the same steps:
//!
//! 1. Create the conversations, and a [`Ledger`] for them.
//! 2. Connect the [`Watchers`], one per region.
//! 3. Send messages through [`Sender`]s.
//! 4. Wait for the watchers, and call [`Ledger::read_history`] for each region.
//! 5. Check [`Ledger::report`].
//!
//! The caller chooses the messages, their timing and all timeouts.

mod ledger;
mod sender;
mod watchers;

pub use self::ledger::{Acked, Counts, Ledger, Message};
pub use self::sender::Sender;
pub use self::watchers::{ConnectError, Watcher, Watchers};
