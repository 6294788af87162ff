//! Counts work in progress by key, so that no key takes all the room. Nobody waits for a slot.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use wire::ErrorCode;
use wire::command::Refusal;

/// It keeps only the keys that hold a slot.
#[derive(Clone, Default)]
pub struct Slots(Arc<Mutex<HashMap<String, usize>>>);

/// Dropping it frees the slot.
pub struct Permit {
    slots: Slots,
    key: String,
}

impl Slots {
    /// # Errors
    /// `overloaded` when the key holds `max` slots.
    pub fn take(&self, key: String, max: usize) -> Result<Permit, Refusal> {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if open.get(&key) >= Some(&max) {
            return Err(Refusal::new(ErrorCode::Overloaded, "too many requests at once"));
        }
        *open.entry(key.clone()).or_default() += 1;
        Ok(Permit { slots: self.clone(), key })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut open = self.slots.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((key, count @ 2..)) = open.remove_entry(&self.key) {
            open.insert(key, count - 1);
        }
    }
}
