//! The response to `GET /v1/config`.

use serde::{Deserialize, Serialize};

/// Response to `GET /v1/config`: the information that a client needs before it has a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfigResponse {
    /// The region of the responding edge.
    pub region: String,
    /// The edges that currently accept clients. An edge that cannot serve a tenant responds with
    /// `wrong_zone`.
    pub edges: Vec<EdgeEntry>,
    /// Whether `POST /v1/dev/token` is available. True only in a local mesh, for a local client.
    pub dev_login: bool,
    /// The tenants that the development login offers, with the default first. Absent without it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dev_tenants: Vec<String>,
    /// The tenants whose users can sign in with a password. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<String>,
    /// The `display_name` of the only tenant with accounts. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team_name: Option<String>,
    /// The identity providers at which users can sign in.
    #[serde(default)]
    pub issuers: Vec<IssuerEntry>,
    /// The optional features that the mesh currently supports, such as `receipts`.
    #[serde(default)]
    pub features: Vec<String>,
}

/// An identity provider that supports the authorization code flow with PKCE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IssuerEntry {
    /// The name of the provider's tenant.
    pub name: String,
    /// The `iss` claim of its tokens.
    pub issuer: String,
    /// The id of a public OAuth client.
    pub client_id: String,
    /// The scopes to request.
    pub scopes: Vec<String>,
    /// The resource indicator (RFC 8707), or null if none should be sent.
    pub resource: Option<String>,
    /// The page at which new users register, if the provider has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signup_url: Option<String>,
}

/// An edge that accepts clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EdgeEntry {
    /// The name of the edge's region.
    pub region: String,
    /// The base URL without a trailing slash, such as `https://edge.example.org`.
    pub url: String,
}
