//! Calls to services: an edge passes an HTTP request on to a node of the tenant's zone.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::command::Actor;
use crate::ids::{RegionId, TenantId};

/// The services that answer calls. Only append: the place of each is its number on the wire.
pub const NAMES: [&str; 5] = ["push", "search", "media", "hooks", "moderation"];

/// A call without its body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct CallHead {
    /// One of [`NAMES`].
    pub service: SmolStr,
    /// The service's own name for what it is to do.
    pub operation: SmolStr,
    /// Only nodes of its zone answer.
    pub tenant: TenantId,
    /// None: a node asks for itself, or the path holds a secret instead of a token.
    pub caller: Option<Caller>,
    /// Only nodes of this region answer; none: the nearest node.
    pub region: Option<RegionId>,
    /// The parameters of the path, in order.
    pub path: Vec<String>,
    /// The text after the question mark.
    pub query: String,
    /// Names in lower case.
    pub headers: Vec<(String, String)>,
    /// The edge that the client has asked.
    pub public_url: String,
}

impl CallHead {
    /// Without a caller and without parameters.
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

/// The user of a token that an edge has checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Caller {
    /// Tenant, user and device.
    pub actor: Actor,
    /// The token's `roles`.
    pub roles: Vec<SmolStr>,
}

crate::record!(CallHead, Caller);

/// A path parameter that routes a request without a token: `TENANT.REGION.rest`. A name that is no
/// plain word stands as `~` and its bytes in hexadecimal.
#[must_use]
pub fn locator(tenant: &TenantId, region: Option<RegionId>, rest: &str) -> String {
    let region = region.map(|region| region.0.to_string()).unwrap_or_else(|| "any".into());
    let name = tenant.as_str().as_bytes();
    if name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte)) {
        return format!("{tenant}.{region}.{rest}");
    }
    format!("~{}.{region}.{rest}", HEXLOWER.encode(name))
}

/// The inverse of [`locator`].
#[must_use]
pub fn locate(locator: &str) -> Option<(TenantId, Option<RegionId>, &str)> {
    let (tenant, rest) = locator.split_once('.')?;
    let (region, rest) = rest.split_once('.')?;
    let region = if region == "any" { None } else { Some(RegionId(region.parse().ok()?)) };
    let tenant = match tenant.strip_prefix('~') {
        Some(hex) => String::from_utf8(HEXLOWER.decode(hex.as_bytes()).ok()?).ok()?,
        None => tenant.to_owned(),
    };
    Some((TenantId::new(tenant).ok()?, region, rest))
}
