//! The tokens of built-in accounts.

use hearth_auth::AuthError;
use serde_json::json;
use wire::UserId;
use wire::service::LoginGrant;

use wire::revocation::Issued;

use crate::common::*;

#[test]
fn while_a_tenant_has_accounts_only_the_mesh_issues_their_tokens() {
    let (mut mesh, id) = (mesh(), UserId::for_account(1));
    let issued = Issued { generation: Some(3), login: Some(9), ..Issued::at(7) };
    let grant = LoginGrant {
        user: id.clone(),
        device: "phone".parse().unwrap(),
        name: "Ann".into(),
        roles: vec!["moderator".into()],
        roles_ms: 5,
        issued,
        refresh_token: String::new(),
    };
    let own = mesh.verifier.issue_login(&tenant("acme"), grant, NOW_MS).token;
    let provided = acme(&claims_with("sub", json!(id)));
    assert!(mesh.check(&own).is_err() && mesh.check(&provided).is_ok());

    mesh.verifier = mesh.verifier.with_accounts(vec![tenant("acme")]);
    assert_eq!(mesh.check(&provided), Err(AuthError::Claim("sub")));
    let claims = mesh.check(&own).unwrap();
    assert_eq!((claims.issued, claims.roles_ms), (issued, Some(5)));
    let imitation = mesh.check(&acme(&claims_with("login_ms", json!(7)))).unwrap();
    assert_ne!(imitation.issued.user_ms, 7);
    assert!(!mesh.verifier.with_accounts(Vec::new()).trusts(claims.signed_by));
}
