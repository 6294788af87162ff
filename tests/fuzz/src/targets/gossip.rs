//! A sequence of gossip datagrams from one peer.

use mesh::fuzzing::{Listener, sample_datagrams};

use crate::{join_parts, parts};

/// Maximum number of datagrams sent in response to one datagram. More would allow amplification
/// attacks.
const RESPONSES_MAX: usize = 8;
/// Maximum datagram size that fits into one packet on any network path.
const DATAGRAM_BYTES: usize = 1_200;

fuzz!(seeds(), |input| {
    let mut listener = Listener::new();
    for datagram in parts(input) {
        listener.receive_datagram(datagram);
        let answers = listener.outgoing();
        assert!(answers.len() <= RESPONSES_MAX, "{} datagrams in response", answers.len());
        assert!(answers.iter().all(|(_, answer)| answer.len() <= DATAGRAM_BYTES));
        assert!(listener.members().all(|member| member.to_string().starts_with("r1/")));
    }
});

fn seeds() -> Vec<Vec<u8>> {
    let samples = sample_datagrams();
    let each = samples.iter().map(|datagram| join_parts([datagram]));
    each.chain([join_parts(&samples)]).collect()
}
