//! `hearth token`: issues identity tokens for the local mesh.

use std::path::Path;

use control_api::access;
use control_api::discovery::{DataDir, LocalMesh};
use control_api::out;
use wire::{TenantId, UserId};

/// Print an identity token for a user of the local mesh
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  curl -H \"Authorization: Bearer $(hearth token --user ann)\" \
                        http://127.0.0.1:PORT/v1/inbox")]
pub(crate) struct Options {
    /// User ID: any name of 1 to 128 bytes. Users do not need to be registered. `app:` is the backend
    /// of the tenant demo
    #[arg(long, short, value_name = "USER")]
    user: UserId,
    /// The user's tenant [default: the first tenant]
    #[arg(long, short, value_name = "TENANT")]
    tenant: Option<String>,
    /// Token lifetime in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 3_600, value_parser = clap::value_parser!(u64).range(1..=31_536_000))]
    ttl: u64,
    /// Device ID to include in the token
    #[arg(long, value_name = "DEVICE")]
    device: Option<wire::DeviceId>,
    /// Grant a tenant role. Can be repeated
    #[arg(long = "role", value_name = "ROLE", value_parser = wire::service::TENANT_ROLES)]
    roles: Vec<String>,
    /// Email address to include in the token, for email digests
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// Print the token and its expiry time as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataDir,
}

/// Signs and prints a token. The mesh must have been started once, but need not be running.
///
/// # Errors
/// Fails if the mesh's data directory, its signing key or the tenant does not exist.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let is_reserved = options.user.is_bot() || options.user.as_str().starts_with(UserId::ERASED);
    anyhow::ensure!(!is_reserved, "user IDs that start with erased:, bot: or hook: are reserved");
    anyhow::ensure!(!options.user.is_everyone(), "the user ID all: is reserved");
    let has_app_prefix = (options.user.has_app_prefix() && !options.user.is_app())
        || options.device.as_ref().is_some_and(wire::DeviceId::is_reserved);
    anyhow::ensure!(!has_app_prefix, "user and device IDs that start with app: are reserved");
    let dir = options.data.path()?;
    let known = access::tenants(&dir)?;
    let tenant = match &options.tenant {
        Some(tenant) if known.contains(tenant) => tenant,
        Some(tenant) => {
            anyhow::bail!("unknown tenant {tenant:?}; available tenants: {}", known.join(", "))
        }
        None => known.first().ok_or_else(|| anyhow::anyhow!("this mesh has no tenants"))?,
    };
    let tenant = TenantId::new(tenant)?;
    let now_ms = tasks::clock::unix_ms();
    let claims = auth::DevClaims {
        device: options.device.as_ref(),
        roles: &options.roles,
        email: options.email.as_deref(),
    };
    let issuer = access::issuer(&dir)?;
    let token = if options.user.is_app() {
        app_token(options, &dir, &tenant, now_ms)?
    } else {
        issuer.issue_with(&tenant, &options.user, claims, options.ttl, now_ms)
    };
    if options.json {
        out::json(&serde_json::json!({
            "token": token, "user": options.user, "tenant": tenant, "expires_at_ms": now_ms + options.ttl * 1000,
        }))?;
    } else {
        out::line(token)?;
    }
    Ok(())
}

/// Signs with the demo's application key, because the development key is not valid for `app:`.
fn app_token(
    options: &Options,
    dir: &Path,
    tenant: &TenantId,
    now_ms: u64,
) -> anyhow::Result<String> {
    anyhow::ensure!(
        tenant.as_str() == auth::DEMO_TENANT,
        "only the tenant demo has a built-in application key; see `hearth admin keys app --help`"
    );
    anyhow::ensure!(
        options.device.is_none() && options.roles.is_empty() && options.email.is_none(),
        "--device, --role and --email do not apply to app:"
    );
    let key = auth::AppKey::load(&LocalMesh::app_keys(dir))?;
    Ok(key.issue(auth::DEMO_APP_ISSUER, &options.user, options.ttl, now_ms))
}
