//! Exposes this crate's parsers of untrusted peer input to `tests/fuzz`. Compiled only for fuzzing.

use bytes::Bytes;
use rustls_pki_types::CertificateDer;
use wire::{NodeId, NodePattern};

use crate::ca::{CaError, MeshCa};
use crate::frames::Inbox;
use crate::proof::{self, IdentityError};

pub use crate::gossip::fuzzing::{Listener, sample_datagrams};

/// Returns the node id and serial number in a certificate.
///
/// # Errors
/// Fails if `der` is not a certificate or contains no valid node id.
pub fn certificate(der: &[u8]) -> Result<(NodePattern, String), IdentityError> {
    let der = CertificateDer::from(der);
    Ok((proof::subject_of(&der)?, proof::serial_of(&der)?))
}

/// Returns a certificate for `node`, issued by a new authority.
///
/// # Errors
/// See [`MeshCa::issue`].
pub fn issued(node: &NodeId) -> Result<Vec<u8>, CaError> {
    Ok(MeshCa::create()?.issue(node)?.chain[0].to_vec())
}

/// Decodes a stream that arrives in `parts`. Returns its frames and whether decoding can continue.
pub fn frames<'a>(parts: impl IntoIterator<Item = &'a [u8]>, limit: usize) -> (Vec<Bytes>, bool) {
    let (mut inbox, mut frames) = (Inbox::default(), Vec::new());
    for part in parts {
        inbox.put(Bytes::copy_from_slice(part));
        loop {
            match inbox.next(limit) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(_) => return (frames, false),
            }
        }
    }
    (frames, true)
}
