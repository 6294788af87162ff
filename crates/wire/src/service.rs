//! Service calls: HTTP requests that an edge forwards to a node in the tenant's zone.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::command::Actor;
use crate::ids::{RegionId, TenantId};

/// The services that handle calls. Append only: the index is the service's number on the wire.
pub const NAMES: [&str; 5] = ["push", "search", "media", "hooks", "moderation"];

/// The roles that an identity token can grant in its tenant.
pub const TENANT_ROLES: [&str; 3] = ["tenant_admin", "moderator", "compliance"];

/// The metadata of a call, without its body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct CallHead {
    /// One of [`NAMES`].
    pub service: SmolStr,
    /// The operation name, defined by the service.
    pub operation: SmolStr,
    /// The tenant. Only nodes in its zone handle the call.
    pub tenant: TenantId,
    /// `None` if a node makes the call on its own behalf, or if a secret in the path replaces the
    /// token.
    pub caller: Option<Caller>,
    /// The region that must handle the call. `None` selects the nearest node.
    pub region: Option<RegionId>,
    /// The path parameters, in order.
    pub path: Vec<String>,
    /// The query string, without the leading `?`.
    pub query: String,
    /// The request headers, with lowercase names.
    pub headers: Vec<(String, String)>,
    /// The public URL of the edge that received the request.
    pub public_url: String,
}

impl CallHead {
    /// Creates a call with no caller and no parameters.
    #[must_use]
    pub fn new(service: &str, operation: &str, tenant: TenantId) -> Self {
        Self {
            service: service.into(),
            operation: operation.into(),
            tenant,
            caller: None,
            region: None,
            path: Vec::new(),
            query: String::new(),
            headers: Vec::new(),
            public_url: String::new(),
        }
    }
}

/// A user authenticated by an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Caller {
    /// Tenant, user and device.
    pub actor: Actor,
    /// The `roles` claim of the token.
    pub roles: Vec<SmolStr>,
}

crate::record!(CallHead, Caller);

/// Builds a path parameter that routes a request without a token: `TENANT.REGION.rest`. A tenant
/// name with characters other than `A-Za-z0-9_-` is written as `~` followed by its bytes in hex.
#[must_use]
pub fn locator(tenant: &TenantId, region: Option<RegionId>, rest: &str) -> String {
    let region = region.map(|region| region.0.to_string()).unwrap_or_else(|| "any".into());
    let name = tenant.as_str().as_bytes();
    if name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte)) {
        return format!("{tenant}.{region}.{rest}");
    }
    format!("~{}.{region}.{rest}", HEXLOWER.encode(name))
}

/// Parses the output of [`locator`].
#[must_use]
pub fn parse_locator(locator: &str) -> Option<(TenantId, Option<RegionId>, &str)> {
    let (tenant, rest) = locator.split_once('.')?;
    let (region, rest) = rest.split_once('.')?;
    let region = if region == "any" { None } else { Some(RegionId(region.parse().ok()?)) };
    let tenant = match tenant.strip_prefix('~') {
        Some(hex) => String::from_utf8(HEXLOWER.decode(hex.as_bytes()).ok()?).ok()?,
        None => tenant.to_owned(),
    };
    Some((TenantId::new(tenant).ok()?, region, rest))
}
