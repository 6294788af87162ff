//! Recognises a device's first session after a restore. If it has neither a ticket nor epochs, its
//! positions are taken to be from before the restore.
//!
//! The restored data cannot list the devices that have lost history, because some came after the
//! backup. So an entry in the user's stream lists those that have connected since. An unlisted one
//! may also be new, and then reloads once without need, which is why the list ends.

use std::collections::BTreeSet;
use std::sync::Arc;

use conversation::dates;
use conversation::receipts::device_number;
use conversation::restore::RETURNED_KEY;
use futures_util::FutureExt as _;
use serde::{Deserialize, Serialize};
use tasks::clock::unix_ms;
use tokio::time::timeout;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::{Era, ErrorCode};

use super::search::changes;
use crate::client::Session;
use crate::client::mqtt::table_write;
use crate::delivery::dispatcher::Dispatcher;
use crate::problem::internal;
use crate::route::{OwnerRequest, Route};

/// The period after a user's first device in which their others are expected.
const RETURN_MS: u64 = 30 * 24 * 3_600_000;

/// The devices of a user that have connected in an era.
#[derive(Serialize, Deserialize)]
struct Returned {
    era: Era,
    first_ms: u64,
    /// By [`device_number`], which bounds the entry.
    devices: BTreeSet<u8>,
}

/// Starts recording a session's device, if its `hello` reports a restore.
pub(crate) fn begin(route: &Arc<Route<Dispatcher>>, session: &Session) {
    let mut eras = session.eras.lock();
    let Some(era) = eras.greeted.filter(|era| *era > Era(0)) else { return };
    let device = if session.has_device_id { session.actor.device.as_ref() } else { None };
    let (device, actor, own_route) = (device_number(device), session.actor.clone(), route.clone());
    let is_returning = async move {
        let recording = record(&own_route, &actor, device, era);
        // Catching up must not depend on the user's home.
        timeout(own_route.env.limits.hello_wait, recording).await.is_ok_and(|it| it == Ok(true))
    };
    let is_returning = eras.is_returning.insert(is_returning.boxed().shared()).clone();
    route.env.tasks.spawn_until_stop("returning device", is_returning.map(drop));
}

/// Adds a device to its user's entry, and returns whether it was missing.
async fn record(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    device: u8,
    era: Era,
) -> Result<bool, Refusal> {
    let stream = route.env.world.user_stream_id(&actor.tenant, &actor.user).ok_or_else(internal)?;
    loop {
        let query = Query::Entries { prefix: RETURNED_KEY.into(), after: None, limit: 1 };
        let answer = route.query(stream, Some(actor.clone()), query).await?;
        let Answer::Entries { mut entries, .. } = answer else { return Err(internal()) };
        let (value, etag) = entries.pop().map_or((None, 0), |it| (it.value, it.etag));
        let stored = value.and_then(|value| serde_json::from_slice::<Returned>(&value).ok());
        let mut returned = match stored.filter(|it| it.era == era) {
            Some(returned) => returned,
            None => {
                let first = changes(route, stream, 0, 1).await?.pop();
                let is_new_user = first.is_none_or(|it| Era::of(it.change.epoch) >= era);
                if is_new_user {
                    return Ok(false);
                }
                Returned { era, first_ms: unix_ms(), devices: BTreeSet::new() }
            }
        };
        if !dates::is_running(&(returned.first_ms..returned.first_ms + RETURN_MS), unix_ms())
            || !returned.devices.insert(device)
        {
            return Ok(false);
        }
        let value = serde_json::to_vec(&returned).map_err(|_| internal())?;
        let write = table_write(RETURNED_KEY, Some(value.into()), Some(etag));
        match route.call(stream, OwnerRequest::Write(actor.clone(), write)).await {
            Err(refusal) if refusal.code == ErrorCode::Conflict => {}
            written => return written.map(|_| true),
        }
    }
}
