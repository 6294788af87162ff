//! Who waits for which page, while it is fetched for all of them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;
use wire::command::{Answer, Refusal};
use wire::{ConversationId, Epoch};

/// Names a page. The term is that of the history which the session is being served: a page of a
/// history that was lost with a region is not found by those who know the new one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) conversation: ConversationId,
    pub(super) epoch: Epoch,
    pub(super) has_changes: bool,
    pub(super) from: u64,
}

/// The pages that are being fetched, or told to the region.
#[derive(Default)]
pub(crate) struct Flights(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_key: HashMap<Key, Flight>,
    /// Numbers them.
    last_id: u64,
}

#[derive(Clone)]
pub(super) struct Flight {
    pub(super) number: u64,
    /// None while nobody has answered.
    pub(super) page: watch::Receiver<Option<Arc<Page>>>,
}

pub(super) struct Page {
    pub(super) answer: Result<Answer, Refusal>,
    /// The home has answered, just now.
    pub(super) is_fresh: bool,
}

impl Flights {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// With a sender when there was none: the caller sees to it that somebody answers.
    pub(super) fn join(&self, key: &Key) -> (Flight, Option<watch::Sender<Option<Arc<Page>>>>) {
        let mut flights = self.lock();
        // The sender of one whose task has panicked is gone.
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

    /// The next one who wants the page begins anew.
    pub(super) fn leave(&self, key: &Key, number: u64) {
        let mut flights = self.lock();
        if flights.by_key.get(key).is_some_and(|flight| flight.number == number) {
            flights.by_key.remove(key);
        }
    }
}
