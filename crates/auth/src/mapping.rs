//! How the claims of an identity provider map to a tenant and a user.
//!
//! The issuer decides which tenants a token may belong to. A claim only chooses among those.

use std::collections::BTreeMap;

use serde_json::Value;
use wire::UserId;

use crate::AUDIENCE;
use crate::error::AuthError;

/// Claims that only ID tokens and logout tokens have (OpenID Connect Core, section 2).
const ID_TOKEN_CLAIMS: [&str; 4] = ["nonce", "at_hash", "c_hash", "events"];
/// Claims that hold a list in one text, with spaces between (RFC 8693, section 4.2).
const SCOPE_CLAIMS: [&str; 2] = ["scope", "scp"];

/// Claims, each with the values of which a token must have one. A name that starts with `/` is a
/// JSON pointer (RFC 6901).
type ClaimValues = BTreeMap<String, Vec<String>>;

/// What the tokens of one provider say for one tenant.
#[derive(Clone, Debug)]
pub struct ClaimMapping {
    /// By these claims a token is meant for Hearth: `aud`, the client, or both.
    pub recipient: ClaimValues,
    /// By these claims a token belongs to the tenant.
    pub require: ClaimValues,
    /// The claim that names the user.
    pub user_claim: String,
    /// Stands before that name in the user's id.
    pub user_prefix: String,
}

impl Default for ClaimMapping {
    fn default() -> Self {
        Self::of_audience(AUDIENCE)
    }
}

impl ClaimMapping {
    pub(crate) fn of_audience(audience: &str) -> Self {
        Self {
            recipient: [("aud".to_owned(), vec![audience.to_owned()])].into(),
            require: ClaimValues::new(),
            user_claim: "sub".to_owned(),
            user_prefix: String::new(),
        }
    }

    /// Whether a token with these claims belongs to the tenant.
    pub(crate) fn selects(&self, claims: &Value) -> bool {
        self.require.iter().all(|(name, allowed)| has_one_of(claims, name, allowed))
    }

    /// The user of a token that is meant for Hearth.
    pub(crate) fn user(&self, claims: &Value) -> Result<UserId, AuthError> {
        for (name, allowed) in &self.recipient {
            if !has_one_of(claims, name, allowed) {
                return Err(AuthError::Claim(if name == "aud" { "aud" } else { "of the client" }));
            }
        }
        let name = claim(claims, &self.user_claim).as_str().filter(|name| !name.is_empty());
        let user = name.and_then(|name| UserId::new(format!("{}{name}", self.user_prefix)).ok());
        user.ok_or(AuthError::Claim(if self.user_claim == "sub" { "sub" } else { "of the user" }))
    }

    /// Whether a token whose header names no kind is an access token. An ID token tells a client who
    /// has signed in, and grants nothing.
    pub(crate) fn is_access_token(&self, claims: &Value) -> bool {
        // Cognito and Keycloak say it.
        if let Some(kind) = claims["token_use"].as_str().or(claims["typ"].as_str()) {
            return ["access", "bearer"].iter().any(|it| kind.eq_ignore_ascii_case(it));
        }
        let mut clients = self.recipient.iter().filter(|(name, _)| *name != "aud");
        !clients.any(|(_, clients)| has_one_of(claims, "aud", clients))
            && ID_TOKEN_CLAIMS.iter().all(|name| claims[name].is_null())
    }
}

/// The texts in the list `roles`. Any other form grants nothing.
pub(crate) fn roles(claims: &Value) -> Vec<String> {
    let listed = claims["roles"].as_array().into_iter().flatten();
    listed.filter_map(Value::as_str).map(str::to_owned).collect()
}

fn claim<'a>(claims: &'a Value, name: &str) -> &'a Value {
    let found = if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) };
    found.unwrap_or(&Value::Null)
}

fn has_one_of(claims: &Value, name: &str, allowed: &[String]) -> bool {
    let is_allowed = |text: &str| allowed.iter().any(|it| it == text);
    match claim(claims, name) {
        Value::String(list) if SCOPE_CLAIMS.contains(&name) => list.split(' ').any(is_allowed),
        Value::String(text) => is_allowed(text),
        Value::Array(list) => list.iter().filter_map(Value::as_str).any(is_allowed),
        Value::Bool(flag) => is_allowed(&flag.to_string()),
        Value::Null | Value::Number(_) | Value::Object(_) => false,
    }
}
