//! Coalesces concurrent fetches of the same history page ("single flight").

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use wire::command::{Answer, Refusal};
use wire::{ConversationId, Epoch};

/// Identifies a page. The epoch keeps a page from a history that was lost with a region away from
/// sessions that are on the new history.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) conversation: ConversationId,
    pub(super) epoch: Epoch,
    pub(super) has_changes: bool,
    pub(super) from: u64,
}

/// The pages that are being fetched or written to the region cache.
#[derive(Default)]
pub(crate) struct Flights(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_key: HashMap<Key, Flight>,
    last_id: u64,
}

#[derive(Clone)]
pub(super) struct Flight {
    pub(super) number: u64,
    /// `None` until the fetch completes.
    pub(super) page: watch::Receiver<Option<Arc<Page>>>,
}

pub(super) struct Page {
    pub(super) answer: Result<Answer, Refusal>,
    /// Whether the page came directly from the home, not from a cache.
    pub(super) is_fresh: bool,
    /// No text in the page is newer than this version. `None` if that is unknown.
    pub(super) text_ver: Option<u64>,
}

impl Flights {
    /// Joins the flight for `key`. If it starts a new flight, it also returns the sender, and the
    /// caller must fetch the page.
    pub(super) fn join(&self, key: &Key) -> (Flight, Option<watch::Sender<Option<Arc<Page>>>>) {
        let mut flights = self.0.lock();
        // The sender is dropped if the fetching task panicked.
        let flight = flights.by_key.get(key).filter(|flight| flight.page.has_changed().is_ok());
        if let Some(flight) = flight {
            return (flight.clone(), None);
        }
        let (sender, page) = watch::channel(None);
        flights.last_id += 1;
        let flight = Flight { number: flights.last_id, page };
        flights.by_key.insert(key.clone(), flight.clone());
        (flight, Some(sender))
    }

    /// Removes a flight, so that the next request for the page starts a new fetch.
    pub(super) fn remove(&self, key: &Key, number: u64) {
        let mut flights = self.0.lock();
        if flights.by_key.get(key).is_some_and(|flight| flight.number == number) {
            flights.by_key.remove(key);
        }
    }
}
