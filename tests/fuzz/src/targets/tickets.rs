//! TLS session tickets that a client shows to an edge.

use edge::fuzzing::{open_ticket, seal_ticket};

const SESSION: &[u8] = b"a session";

fuzz!(seal_ticket(SESSION), |input| {
    // No fuzzer finds the key: only what an edge has sealed opens, and as it was.
    if let Some(session) = open_ticket(input) {
        assert_eq!(session, SESSION);
    }
    // Whatever a session says, it comes back, and no part of its ticket does without the rest.
    let ticket = seal_ticket(input).expect("the secret is good");
    assert_eq!(open_ticket(&ticket).as_deref(), Some(input));
    assert_eq!(open_ticket(&ticket[..ticket.len() - 1]), None);
});
