//! Admission control on top of certificate verification: an allowlist of nodes and a list of
//! revoked certificates.

use std::collections::BTreeSet;

use rustls_pki_types::CertificateDer;
use wire::{NodeId, NodeRole, RegionId};

use crate::proof;

/// The operator's node allowlist and certificate revocation list. See
/// [`crate::Mesh::set_admission`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Admission {
    /// The nodes allowed in the mesh. `None` allows any node with a valid certificate.
    pub allowlist: Option<BTreeSet<NodeId>>,
    /// The regions whose edges are allowed even if they are not on the allowlist.
    pub edge_pools: BTreeSet<RegionId>,
    /// Serial numbers of revoked certificates, in lowercase hexadecimal without leading zeros.
    pub revoked: BTreeSet<String>,
}

/// A line of a revocation list that is not a valid serial number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {text:?} is not a hexadecimal serial number")]
pub struct InvalidSerial {
    /// The line number, starting at 1.
    pub line: usize,
    /// The invalid text.
    pub text: String,
}

/// The reason a node is rejected despite having passed the TLS handshake.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotAdmitted {
    #[error("{0} is not on the allowlist: add it to nodes.toml on every node")]
    NotListed(NodeId),
    #[error("certificate {serial} of {node} is revoked: issue a new one")]
    Revoked { node: NodeId, serial: String },
    #[error("the certificate of {0} is no longer trusted")]
    Distrusted(NodeId),
    #[error("the region of {0} already has the maximum number of edges")]
    PoolFull(NodeId),
    #[error("no core is connected to {0}")]
    Unconfirmed(NodeId),
}

impl Admission {
    /// Parses a revocation list with one hexadecimal serial number per line. A `#` starts a
    /// comment.
    ///
    /// # Errors
    /// Returns the first line that is not a valid serial number.
    pub fn parse_revoked(list: &str) -> Result<BTreeSet<String>, InvalidSerial> {
        let mut serials = BTreeSet::new();
        for (line, text) in (1..).zip(list.lines()) {
            let serial = text.split('#').next().unwrap_or_default().trim();
            let serial = serial.replace(':', "");
            if serial.is_empty() {
                continue;
            }
            if !serial.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                return Err(InvalidSerial { line, text: serial });
            }
            serials.insert(proof::normalize_serial(&serial));
        }
        Ok(serials)
    }

    /// Returns whether the allowlist or an edge pool permits `node`.
    pub(crate) fn allows(&self, node: &NodeId) -> bool {
        self.lists(node) || self.is_pooled(node)
    }

    /// Returns whether `node` is permitted only as a member of an edge pool.
    pub(crate) fn is_pooled(&self, node: &NodeId) -> bool {
        node.role == NodeRole::Edge && self.edge_pools.contains(&node.region) && !self.lists(node)
    }

    fn lists(&self, node: &NodeId) -> bool {
        self.allowlist.as_ref().is_none_or(|allowlist| allowlist.contains(node))
    }

    /// Checks a node against the allowlist and its certificate and issuer against the revocation list.
    pub(crate) fn check(
        &self,
        node: &NodeId,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), NotAdmitted> {
        if !self.allows(node) {
            return Err(NotAdmitted::NotListed(node.clone()));
        }
        match proof::serials_of(chain).find(|serial| self.revoked.contains(serial)) {
            Some(serial) => Err(NotAdmitted::Revoked { node: node.clone(), serial }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::MeshCa;

    #[test]
    fn a_revocation_list_accepts_openssl_notation_and_comments() {
        let list = "# stolen in May\n00:0A:bc # r2/edge/7\n\n7f\n";
        assert_eq!(Admission::parse_revoked(list), Ok(["abc", "7f"].map(str::to_owned).into()));
        assert_eq!(
            Admission::parse_revoked("00"),
            Ok(["0".to_owned()].into()),
            "zero is a valid serial number"
        );
        let wrong = InvalidSerial { line: 2, text: "R2/edge/7".to_owned() };
        assert_eq!(Admission::parse_revoked("7f\nR2/edge/7"), Err(wrong));
    }

    #[test]
    fn unlisted_nodes_and_revoked_certificates_are_rejected() {
        let node: NodeId = "r1/core/1".parse().unwrap();
        let pem = MeshCa::create().unwrap().issue(&node).unwrap();
        let leaf = &pem.chain;
        assert_eq!(Admission::default().check(&node, leaf), Ok(()));
        let mut admission = Admission { allowlist: Some(BTreeSet::new()), ..Admission::default() };
        assert_eq!(admission.check(&node, leaf), Err(NotAdmitted::NotListed(node.clone())));
        admission.allowlist = Some([node.clone()].into());
        assert_eq!(admission.check(&node, leaf), Ok(()));
        admission.revoked.insert(proof::serial_of(&leaf[0]).unwrap());
        assert!(matches!(admission.check(&node, leaf), Err(NotAdmitted::Revoked { .. })));
    }
}
