//! The identity providers of a tenant: who signs its users' tokens, and what these must say.

use std::collections::BTreeMap;

/// Claims, each with the values of which a token must have one. A name that starts with `/` is a
/// JSON pointer (RFC 6901).
pub type ClaimValues = BTreeMap<String, Vec<String>>;

/// Who signs tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityProvider {
    /// The `iss` of its tokens.
    pub issuer: String,
    /// Its public keys; none: edges fetch them by OpenID Connect Discovery.
    pub jwks: Option<Jwks>,
    /// By these claims a token is meant for Hearth: `aud`, the client, or both.
    pub recipient: ClaimValues,
    /// By these claims a token belongs to this tenant.
    pub require: ClaimValues,
    /// The claim that names the user.
    pub user_claim: String,
    /// Stands before that name in the user's id.
    pub user_prefix: String,
    /// How a page signs users in there; none: pages are not told of this provider.
    pub client: Option<PublicClient>,
}

/// An OAuth client without a secret (RFC 6749, section 2.1). Anybody may know all of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicClient {
    /// What the sign-in button says.
    pub name: String,
    pub client_id: String,
    pub scopes: Vec<String>,
    /// Without it many providers make no token for Hearth's audience (RFC 8707).
    pub resource: Option<String>,
}

/// A set of public keys (RFC 7517).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Jwks {
    /// In a file, relative to the world file.
    File(std::path::PathBuf),
    /// Its JSON, in the world file itself.
    Inline(String),
}
