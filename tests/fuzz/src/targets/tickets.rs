//! TLS session tickets that a client presents to an edge.

use edge::fuzzing::{open_ticket, seal_ticket};

const SESSION: &[u8] = b"a session";

fuzz!(seal_ticket(SESSION), |input| {
    // A fuzzer cannot guess the key, so only a ticket that the edge encrypted can be opened, and
    // its content is unchanged.
    if let Some(session) = open_ticket(input) {
        assert_eq!(session, SESSION);
    }
    // Any session data survives a round trip, and a truncated ticket is rejected.
    let ticket = seal_ticket(input).expect("the ticket secret is valid");
    assert_eq!(open_ticket(&ticket).as_deref(), Some(input));
    assert_eq!(open_ticket(&ticket[..ticket.len() - 1]), None);
});
