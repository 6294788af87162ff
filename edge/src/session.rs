//! One client connection, from its upgrade to its close. From the [gate](crate::gate); to the
//! [route](crate::route) with what the client asks, and from the [delivery](crate::delivery) with
//! what it gets.
//!
//! A session is one task. It is small while idle: a parser, a 512-byte buffer, a handle; what a
//! start, a catch-up or a close needs is allocated for that time only. It never waits for a home:
//! answers come back through its outbox. It must never drop a message: what the outbox cannot take
//! becomes a mark from which the [backfill](crate::backfill) goes on.

pub(crate) mod encoded;
pub(crate) mod frame;
pub(crate) mod outbox;
pub(crate) mod reading;
pub(crate) mod registry;
pub(crate) mod requests;
pub(crate) mod resume;
mod send_queues;
mod start;
pub(crate) mod state;
pub(crate) mod tickets;

use std::sync::Arc;

use limits::Permit;

use crate::backfill;
use crate::delivery::recipient::Listen;
use crate::gate::standing;
use crate::gate::storm::Start;
use crate::rates::Devices;
use crate::region::Registration;
use crate::shared::Shared;
use state::Session;

/// What a session that is about to be holds.
pub(crate) struct Starting {
    /// To be among those that start.
    pub(crate) start: Start,
    /// Among those of its user.
    pub(crate) place: Permit<Devices>,
    /// And among those at other edges.
    pub(crate) registration: Registration,
    /// Its number here, and when it was admitted, milliseconds since 1970.
    pub(crate) name: (u64, u64),
}

/// Begins a session: its events come, and `hello` waits in its outbox. Events are held back until
/// the client has said what it has. `listen` is told of the user's conversations.
pub(crate) async fn begin(
    shared: &Arc<Shared>,
    session: &Arc<Session>,
    starting: Box<Starting>,
    listen: Listen,
) {
    shared.sessions.insert(session);
    // Its key may have been withdrawn since the token was checked.
    if !shared.verifier().trusts(session.signed_by()) {
        session.outbox.close(state::TOKEN_WITHDRAWN);
    }
    let Starting { start: permit, place, registration, name: _ } = *starting;
    place.forget();
    registration.keep();
    shared.region.note_opened(session);
    start::start(shared, session, listen).await;
    drop(permit);
    standing::recheck(shared, session);
    shared.presences.begin(session);
}

/// Ends a session: nothing more reaches it.
pub(crate) fn end(shared: &Shared, session: &Session) {
    shared.sessions.remove(session);
    shared.places.release(&Devices::of(&session.actor));
    shared.region.note_ended(session);
    session.outbox.end();
    // After the outbox: whoever finds that open may still add to what ends here.
    shared.presences.end(session);
    backfill::end(session);
    detach(shared, session);
}

fn detach(shared: &Shared, session: &Session) {
    for conversation in session.end_attached() {
        shared.route.interest(&conversation, |interest| interest.detach(&conversation));
    }
}
