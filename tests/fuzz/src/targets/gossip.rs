//! Gossip: the datagrams of a neighbour, one after the other.

use mesh::fuzzing::{Listener, said};

use crate::{joined, parts};

/// What one datagram may set off. More would make a node a loudspeaker.
const ANSWERS_MAX: usize = 8;
/// What fits into a packet everywhere.
const DATAGRAM_BYTES: usize = 1_200;

fuzz!(seeds(), |input| {
    let mut listener = Listener::new();
    for datagram in parts(input) {
        listener.hear(datagram);
        let answers = listener.answers();
        assert!(answers.len() <= ANSWERS_MAX, "{} answers", answers.len());
        assert!(answers.iter().all(|(_, answer)| answer.len() <= DATAGRAM_BYTES));
        assert!(listener.members().all(|member| member.to_string().starts_with("r1/")));
    }
});

fn seeds() -> Vec<Vec<u8>> {
    let said = said();
    let each = said.iter().map(|datagram| joined([datagram]));
    each.chain([joined(&said)]).collect()
}
