//! Stream tokens: their scope, their lifetime, and their separation from identity tokens.

use crate::common::*;
use hearth_auth::{AuthError, StreamKey, TokenKind};
use jsonwebtoken::Algorithm;
use serde_json::json;
use wire::{DeviceId, ErrorCode};

fn device(name: &str) -> DeviceId {
    DeviceId::new(name).unwrap()
}

fn identity(mesh: &Mesh, bound_to: Option<&DeviceId>, ttl_s: u64) -> hearth_auth::Claims {
    mesh.check(&mesh.dev.issue(&tenant("demo"), &user("ann"), bound_to, ttl_s, NOW_MS)).unwrap()
}

#[test]
fn a_stream_token_only_opens_a_stream_for_its_user_and_device() {
    let mesh = mesh();
    let claims = identity(&mesh, None, 3600);
    let issued = mesh.verifier.issue_stream(&claims, Some(device("phone")), 60, NOW_MS).unwrap();
    assert_eq!(issued.expires_at_ms, NOW_MS + 60_000);
    let stream = mesh.verifier.verify_any(&issued.token, NOW_MS + 59_999).unwrap();
    assert_eq!(
        (stream.tenant, stream.user, stream.device),
        (tenant("demo"), user("ann"), Some(device("phone")))
    );
    assert_eq!(stream.kind, TokenKind::Stream);
    assert_eq!(
        stream.session_exp_ms, claims.exp_ms,
        "the session may outlive the stream token, but not the identity token"
    );
    let refused = mesh.verifier.verify_identity(&issued.token, NOW_MS).unwrap_err();
    assert_eq!((refused, refused.code()), (AuthError::StreamOnly, ErrorCode::Forbidden));
    assert_eq!(mesh.verifier.verify_any(&issued.token, NOW_MS + 60_000), Err(AuthError::Expired));
}

#[test]
fn an_identity_token_opens_a_stream_too() {
    let mesh = mesh();
    let token = mesh.dev.issue(&tenant("demo"), &user("ann"), None, 60, NOW_MS);
    assert_eq!(mesh.verifier.verify_any(&token, NOW_MS).unwrap().kind, TokenKind::Identity);
}

#[test]
fn a_stream_token_expires_within_a_minute_and_no_later_than_its_identity_token() {
    let mesh = mesh();
    let long = identity(&mesh, None, 3600);
    assert_eq!(
        mesh.verifier.issue_stream(&long, None, u64::MAX, NOW_MS).unwrap().expires_at_ms,
        NOW_MS + 60_000
    );
    let short = identity(&mesh, None, 20);
    assert_eq!(
        mesh.verifier.issue_stream(&short, None, 60, NOW_MS).unwrap().expires_at_ms,
        NOW_MS + 20_000
    );
    assert_eq!(
        mesh.verifier.issue_stream(&short, None, 60, NOW_MS + 20_000),
        Err(AuthError::Expired)
    );
    assert_eq!(mesh.verifier.issue_stream(&long, None, 0, NOW_MS), Err(AuthError::Expired));
}

#[test]
fn a_token_bound_to_a_device_stays_bound() {
    let mesh = mesh();
    let bound = identity(&mesh, Some(&device("phone")), 3600);
    let other = mesh.verifier.issue_stream(&bound, Some(device("tablet")), 60, NOW_MS).unwrap_err();
    assert_eq!((other, other.code()), (AuthError::Device, ErrorCode::Forbidden));
    for requested in [None, Some(device("phone"))] {
        let issued = mesh.verifier.issue_stream(&bound, requested, 60, NOW_MS).unwrap();
        assert_eq!(
            mesh.verifier.verify_any(&issued.token, NOW_MS).unwrap().device,
            Some(device("phone"))
        );
    }
}

#[test]
fn a_stream_token_cannot_be_renewed_with_itself() {
    let mesh = mesh();
    let issued =
        mesh.verifier.issue_stream(&identity(&mesh, None, 3600), None, 60, NOW_MS).unwrap();
    let stream = mesh.verifier.verify_any(&issued.token, NOW_MS).unwrap();
    assert_eq!(mesh.verifier.issue_stream(&stream, None, 60, NOW_MS), Err(AuthError::StreamOnly));
}

#[test]
fn stream_and_identity_tokens_are_not_interchangeable() {
    let mesh = mesh();
    let stream_kid = StreamKey::from_seed([2; 32]).public_key().kid();
    let dev_kid = mesh.dev.public_key().kid();
    let issued =
        mesh.verifier.issue_stream(&identity(&mesh, None, 3600), None, 60, NOW_MS).unwrap();
    let payload = issued.token.split('.').nth(1).unwrap();
    let payload = data_encoding::BASE64URL_NOPAD.decode(payload.as_bytes()).unwrap();
    let payload: serde_json::Value = serde_json::from_slice(&payload).unwrap();
    let signed_by = payload["signed_by"].as_u64().unwrap();
    let sign_as = |typ: &str, kid: &str, iss: &str, aud: &str, key_seed: u8| {
        let mut claims = claims_with("iss", json!(iss));
        claims["aud"] = json!(aud);
        claims["tenant"] = json!("demo");
        claims["signed_by"] = json!(signed_by);
        claims["jti"] = json!("0f");
        claims["issued"] = payload["issued"].clone();
        let mut header = header(Algorithm::EdDSA, kid);
        header.typ = Some(typ.into());
        mesh.verifier.verify_any(&sign(&header, &claims, &ed25519(key_seed)), NOW_MS)
    };
    const STREAM: &str = "hearth-stream+jwt";
    // Each kind is valid with its own type, key, issuer and audience. The cases below change one or
    // more of these.
    assert!(sign_as(STREAM, &stream_kid, "hearth-mesh", "hearth-stream", 2).is_ok());
    assert!(sign_as("JWT", &dev_kid, "hearth-dev", "hearth", 1).is_ok());
    // Stream tokens signed with the development key.
    assert_eq!(sign_as(STREAM, &dev_kid, "hearth-mesh", "hearth-stream", 1), Err(AuthError::Key));
    assert_eq!(
        sign_as(STREAM, &stream_kid, "hearth-mesh", "hearth-stream", 1),
        Err(AuthError::Signature)
    );
    assert_eq!(sign_as(STREAM, &dev_kid, "hearth-dev", "hearth", 1), Err(AuthError::Issuer));
    // Identity tokens signed with the stream key.
    assert_eq!(sign_as("JWT", &stream_kid, "hearth-dev", "hearth", 2), Err(AuthError::Key));
    assert_eq!(sign_as("JWT", &dev_kid, "hearth-dev", "hearth", 2), Err(AuthError::Signature));
    assert_eq!(sign_as("JWT", &stream_kid, "hearth-mesh", "hearth", 2), Err(AuthError::Issuer));
    // The right key and type, but the audience of the other kind.
    assert_eq!(
        sign_as(STREAM, &stream_kid, "hearth-mesh", "hearth", 2),
        Err(AuthError::Claim("aud"))
    );
    assert_eq!(
        sign_as("JWT", &dev_kid, "hearth-dev", "hearth-stream", 1),
        Err(AuthError::Claim("aud"))
    );
}

#[test]
fn a_stream_token_from_another_mesh_is_rejected() {
    let local = mesh();
    let claims = identity(&local, None, 600);
    let foreign = hearth_auth::Verifier::new(hearth_auth::VerifierOptions {
        tenants: vec![tenant("demo")],
        issuers: vec![],
        dev: None,
        stream: StreamKey::from_seed([3; 32]),
    })
    .unwrap();
    let issued = foreign.issue_stream(&claims, None, 60, NOW_MS).unwrap();
    assert_eq!(local.verifier.verify_any(&issued.token, NOW_MS), Err(AuthError::Key));
    let token = local.dev.issue(&tenant("demo"), &user("ann"), None, 60, NOW_MS);
    assert_eq!(
        foreign.verify_any(&token, NOW_MS),
        Err(AuthError::Issuer),
        "the other mesh has no development key"
    );
}

#[test]
fn session_exp_in_an_identity_token_is_ignored() {
    let mesh = mesh();
    let token = acme(&claims_with("session_exp", json!(NOW_S + 1_000_000)));
    assert_eq!(mesh.check(&token).unwrap().session_exp_ms, NOW_MS + 600_000);
}
