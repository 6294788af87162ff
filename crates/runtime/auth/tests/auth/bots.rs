//! Tenant roles and bot tokens.

use crate::common::*;
use hearth_auth::{AuthError, BOT_ISSUER};
use serde_json::json;

#[test]
fn only_the_development_key_grants_roles_without_configuration() {
    let mesh = mesh();
    let claimed = acme(&claims_with("roles", json!(["tenant_admin", "moderator"])));
    assert!(mesh.check(&claimed).unwrap().roles.is_empty());
    let roles = ["moderator".to_owned()];
    let dev = mesh.dev.issue_with_roles(&tenant("acme"), &user("ann"), None, &roles, 60, NOW_MS);
    assert_eq!(mesh.check(&dev).unwrap().roles, roles);
}

#[test]
fn only_the_mesh_issues_tokens_for_bots_and_only_for_bots() {
    let (mesh, refused) = (mesh(), Err(AuthError::Claim("sub")));
    for name in ["bot:1", "hook:1", "erased:", "erased:1", "all:"] {
        assert_eq!(mesh.check(&acme(&claims_with("sub", json!(name)))), refused);
    }
    let issue = |name| mesh.verifier.issue_bot(&tenant("acme"), &user(name), 1, NOW_MS);
    for name in ["ann", "hook:1", "erased:"] {
        assert_eq!(mesh.check(&issue(name)), refused);
    }
    assert_eq!(mesh.check(&acme(&claims_with("iss", json!(BOT_ISSUER)))), Err(AuthError::Key));

    let in_a_year = NOW_MS + 365 * 24 * 3_600_000;
    let bot = mesh.verifier.verify_identity(&issue("bot:1"), in_a_year).unwrap();
    let stream = mesh.verifier.issue_stream(&bot, None, 60, in_a_year).unwrap();
    assert_eq!(mesh.verifier.verify_any(&stream.token, in_a_year).unwrap().user, user("bot:1"));
}
