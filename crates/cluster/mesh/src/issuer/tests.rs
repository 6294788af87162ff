use std::sync::Arc;

use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::admission::{Admission, NotAdmitted};
use crate::hostile_peer_tests::node;
use crate::tls::{SERVER_NAME, Tls};

const OWN: &str = "r1/edge/a";
const PEER: &str = "r1/core/1";

fn issuer(ca: &MeshCa, node: &str) -> NodeIssuer {
    NodeIssuer::create(ca, &node.parse().unwrap()).unwrap()
}

fn identity(ca: &MeshCa, issued: &IssuedPem) -> Identity {
    Identity::from_pem(&issued.cert, &issued.key, ca.cert_pem()).unwrap()
}

/// Returns whether a peer accepts a certificate for `name` from a dialer, and from a listener.
async fn is_accepted(ca: &MeshCa, name: &str, issued: &IssuedPem) -> [bool; 2] {
    let own = Tls::new(&node(name), identity(ca, issued)).unwrap();
    let peer = Tls::new(&node(PEER), ca.issue(&node(PEER)).unwrap()).unwrap();
    [connects(&own, &peer, PEER).await, connects(&peer, &own, name).await]
}

async fn connects(dialer: &Tls, listener: &Tls, name: &str) -> bool {
    let (near, far) = tokio::io::duplex(1 << 16);
    let connector = TlsConnector::from(Arc::new(dialer.relayed_client(&node(name)).unwrap()));
    let acceptor = TlsAcceptor::from(Arc::new(listener.relayed_server().unwrap()));
    let dialing = connector.connect(SERVER_NAME.try_into().unwrap(), near);
    let (dialed, accepted) = tokio::join!(dialing, acceptor.accept(far));
    dialed.is_ok() && accepted.is_ok()
}

#[tokio::test]
async fn an_issuer_can_certify_no_other_name_role_or_region() {
    let ca = MeshCa::create().unwrap();
    let own = issuer(&ca, OWN);
    assert_eq!(is_accepted(&ca, OWN, &own.issue_pem(1).unwrap()).await, [true; 2]);
    for other in ["r1/edge/b", "r1/edge/*", "r1/core/a", "r2/edge/a"] {
        let name = other.replace('*', "a");
        let mut forged = own.authority.issue_pem(&other.parse().unwrap(), 1).unwrap();
        // The other node's own issuer is public, and does not help.
        for chain in [issuer(&ca, other).authority.cert_pem(), own.authority.cert_pem()] {
            forged.cert.push_str(chain);
            assert_eq!(is_accepted(&ca, &name, &forged).await, [false; 2], "{other}");
        }
        let mut nested = issuer(&own.authority, other).issue_pem(1).unwrap();
        nested.cert.push_str(own.authority.cert_pem());
        assert_eq!(is_accepted(&ca, &name, &nested).await, [false; 2], "{other}");
    }
}

#[tokio::test]
async fn a_ca_of_an_earlier_release_can_have_issuers() {
    let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let ca = MeshCa::load(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap();
    assert_eq!(is_accepted(&ca, OWN, &issuer(&ca, OWN).issue_pem(1).unwrap()).await, [true; 2]);
}

#[test]
fn revoking_an_issuer_revokes_its_later_certificates() {
    let ca = MeshCa::create().unwrap();
    let stolen = issuer(&ca, OWN);
    let revoked = ca::serials_of_pem(stolen.pem()).unwrap().into_iter().collect();
    let admission = Admission { revoked, ..Admission::default() };
    let check = |issuer: &NodeIssuer| {
        admission.check(&node(OWN), &identity(&ca, &issuer.issue_pem(1).unwrap()).chain)
    };
    assert!(matches!(check(&stolen), Err(NotAdmitted::Revoked { .. })));
    assert_eq!(check(&issuer(&ca, OWN)), Ok(()));
}

#[test]
fn only_a_valid_certificate_of_the_same_issuer_is_fresh() {
    let ca = MeshCa::create().unwrap();
    let own = NodeIssuer::from_pem(&issuer(&ca, OWN).pem().replace('\n', "\r\n")).unwrap();
    let issued = own.issue_pem(7).unwrap();
    assert!(own.is_fresh(&issued));
    assert_eq!(own.days_of(&issued.cert), Some(7));
    let direct = ca.issue_pem(own.node(), 7).unwrap();
    assert_eq!(own.days_of(&direct.cert), None);
    let as_issuer = NodeIssuer::from_pem(&format!("{}{}", direct.cert, direct.key));
    assert!(matches!(as_issuer, Err(CaError::NotAnIssuer)));
    let other_key = IssuedPem { key: direct.key.clone(), ..issued };
    let replaced = issuer(&ca, OWN).issue_pem(7).unwrap();
    for stale in [own.issue_pem(0).unwrap(), other_key, direct, replaced] {
        assert!(!own.is_fresh(&stale));
    }
}
