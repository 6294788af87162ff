//! Roles, and the tokens of bots.

use crate::common::*;
use hearth_auth::{AuthError, BOT_ISSUER};
use serde_json::json;

#[test]
fn roles_come_from_a_list_and_from_nothing_else() {
    let roles = |said| mesh().check(&acme(&but("roles", said))).unwrap().roles;
    assert_eq!(roles(json!(["moderator", 7])), ["moderator"]);
    assert!(roles(json!({"moderator": false})).is_empty());
}

#[test]
fn only_the_mesh_names_a_bot_and_it_names_nobody_else() {
    let (mesh, refused) = (mesh(), Err(AuthError::Claim("sub")));
    for name in ["bot:1", "hook:1"] {
        assert_eq!(mesh.check(&acme(&but("sub", json!(name)))), refused);
    }
    let issue = |name| mesh.verifier.issue_bot(&tenant("acme"), &user(name), NOW_MS);
    for name in ["ann", "hook:1"] {
        assert_eq!(mesh.check(&issue(name)), refused);
    }
    assert_eq!(mesh.check(&acme(&but("iss", json!(BOT_ISSUER)))), Err(AuthError::Key));

    let in_a_year = NOW_MS + 365 * 24 * 3_600_000;
    let bot = mesh.verifier.verify_identity(&issue("bot:1"), in_a_year).unwrap();
    let stream = mesh.verifier.issue_stream(&bot, None, 60, in_a_year).unwrap();
    assert_eq!(mesh.verifier.verify_any(&stream.token, in_a_year).unwrap().user, user("bot:1"));
}
