//! Notifies devices of messages that none of their user's devices has received. It reads the shard
//! log and sends to FCM, APNs and Web Push. It never delays a commit, and stores no message text.
//!
//! | module | what |
//! |---|---|
//! | `api`, `registration`, `roster` | devices register; a tenant knows which users have done so |
//! | `consumer`, `schedule`, `hold` | messages wait for the grace, and the cursor waits for them |
//! | `round`, `member_list` | the due messages of a conversation find their recipients |
//! | `recipient`, `policy`, `user_state` | mutes, blocks, badge and budget of one user |
//! | `delivery`, `notification`, `provider` | the push leaves |
//! | `retrier`, `retry_queue` | a failed push is sent again |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod api;
mod config;
mod consumer;
mod delivery;
#[cfg(test)]
mod fixtures;
mod hold;
mod member_list;
mod notification;
mod policy;
mod provider;
mod recipient;
mod registration;
mod retrier;
mod retry_queue;
mod roster;
mod round;
mod schedule;
mod shared;
mod user_state;

use std::sync::Arc;

use service::{Service, Site, StartError};

pub use config::Config;

/// # Errors
/// When a key cannot be read, or the config names a zone that the world lacks.
pub async fn start(site: Site, config: Config) -> Result<Service, StartError> {
    let shared = Arc::new(shared::Shared::new(site, config).map_err(StartError)?);
    let (for_messages, for_retries) = (shared.clone(), shared.clone());
    Ok(Service::new()
        .consumer(move || consumer::Notifier::new(for_messages.clone()))
        .consumer(move || retrier::Retrier::new(for_retries.clone()))
        .handler(api::Api(shared)))
}
