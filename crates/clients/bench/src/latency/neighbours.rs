//! Follows two new users at one edge from their first connection to a running conversation. Hearth
//! chooses the conversation's home, so the control is the floor of the best home that it could choose.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use crate::load::{Flow, Load, Pace, Sends};
use crate::path::Path;
use crate::samples::{Samples, ratio};
use crate::sessions::{self, Login, Role, Sessions};
use crate::target::{Place, Tenant};

/// The index of the first user. No other load has that many.
const FIRST_USER: usize = 1_000_000;
const MESSAGES: usize = 3;

#[derive(Default)]
struct Times {
    first_connection: Samples,
    first_contact: Samples,
    delivery: Samples,
    connection: Samples,
}

/// Returns the summary rows of each place, from `pairs` pairs of users that take turns.
pub(super) async fn measure(
    tenant: &Tenant,
    places: &[Place],
    path: &Path,
    pairs: usize,
) -> anyhow::Result<Vec<Value>> {
    let places = places.iter().enumerate().map(async |(index, place)| {
        let mut times = Times::default();
        for pair in 0..pairs {
            meet(tenant, place, FIRST_USER + 2 * (index * pairs + pair), &mut times).await?;
        }
        let ping = path.direct(0, 0);
        let commit = path.local_commit();
        let best = place.best_floor_ms;
        // A first contact commits the conversation and then the message.
        let rows = [
            ("first connection", &times.first_connection, 0.0, ping),
            ("connection", &times.connection, 0.0, ping),
            ("first contact", &times.first_contact, 2.0 * best, 2.0 * (best + commit)),
            ("direct message", &times.delivery, best, best + commit),
        ];
        anyhow::Ok(rows.map(|(what, times, network, control)| {
            json!({
                "what": what, "from": place.name, "fence": tenant.fence(), "n": times.len(),
                "p50_ms": times.p50(), "network_ms": network,
                "control_p50_ms": control, "ratio_p50": ratio(times.p50(), Some(control)),
            })
        }))
    });
    Ok(try_join_all(places).await?.concat())
}

async fn meet(
    tenant: &Tenant,
    place: &Place,
    user: usize,
    times: &mut Times,
) -> anyhow::Result<()> {
    let login = |user| Login { url: place.edge.clone(), ..tenant.login(user, 0) };
    let mut sessions = Sessions::new();
    for (user, role) in [(user, Role::Sender), (user + 1, Role::Receiver)] {
        let started = Instant::now();
        sessions.open(&tenant.trust, &[login(user)], role).await?;
        times.first_connection.record(started.elapsed());
    }

    let started = Instant::now();
    let direct = tenant.http_as(login(user)).open_direct(&tenant.user_id(user + 1)).await?;
    let sends = Sends::Messages(direct.conversation_id.to_string());
    let flows = &[Flow { session: 0, sends, receivers: 1 }];
    let (warm_up, duration) = (Duration::ZERO, Duration::ZERO);
    let load = Load { name: "direct message", flows, pace: Pace::Once, warm_up, duration };
    for sent in 0..=MESSAGES {
        let outcome = load.run_to_end(&mut sessions).await;
        ensure!(!outcome.complete.is_empty(), "a message in {} was not delivered", place.name);
        match sent {
            0 => times.first_contact.record(started.elapsed()),
            _ => times.delivery.add(&outcome.complete),
        }
    }

    sessions.disconnect_all().await;
    let started = Instant::now();
    sessions::dial(&tenant.trust, &login(user)).await?;
    times.connection.record(started.elapsed());
    Ok(())
}
