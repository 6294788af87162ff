//! Prepares the tenants with accounts for their first users.

use std::time::Duration;

use control_api::discovery::data_argument;
use control_api::out;
use serde_json::{Value, json};
use tasks::Backoff;
use topology::world::Tenant;
use wire::client::mls::E2ee;
use wire::command::Refusal;

use super::LocalWorld;
use super::region::Region;
use crate::assembly::Node;

const DEFAULT_GROUP: &str = "general";
const ATTEMPTS_MAX: u32 = 4;
/// Number of tenants that a start or a reload prepares. `hearth admin account setup` does the rest.
const PREPARED_MAX: usize = 16;

/// The means to create a tenant's first admin.
pub(super) struct Setup {
    pub(super) code: String,
    pub(super) url: String,
}

impl LocalWorld {
    /// Returns a new set-up link for each tenant that has no admin. A tenant that fails, for example
    /// because its zone is down, does not keep the others from being served. A new link would
    /// invalidate the printed one, so the `prepared` tenants are skipped.
    pub(super) async fn prepare_tenants(&self, prepared: &[wire::TenantId]) -> Vec<Setup> {
        let world = self.resources.record.world();
        let tenants: Vec<_> = world.tenants.iter().filter(|tenant| tenant.accounts).collect();
        let has_issuer = world.tenants.iter().any(|tenant| !tenant.providers.is_empty());
        if self.resources.site.is_some() && tenants.is_empty() && !has_issuer {
            out::note("warning: nobody can sign in; give a tenant `accounts = true` or an issuer");
        }
        let mut setups = Vec::new();
        let mut waiting = tenants.iter().filter(|tenant| !prepared.contains(&tenant.id));
        for tenant in waiting.by_ref().take(PREPARED_MAX) {
            match self.prepare(tenant).await {
                Ok(Value::String(code)) => {
                    let mut url = format!("{}/#setup={code}", self.url_for(tenant));
                    if tenants.len() > 1 {
                        url = format!("{url}&tenant={}", client::http::encode(tenant.id.as_str()));
                    }
                    setups.push(Setup { code, url });
                }
                Ok(_) => {}
                Err(error) => out::note(format_args!(
                    "warning: cannot prepare tenant {0}: {error:#}. If it has no admin, run \
                     `hearth admin account setup{1} --tenant {0}`",
                    tenant.id,
                    data_argument(&self.resources.data_dir)
                )),
            }
        }
        if waiting.next().is_some() {
            out::note(format_args!(
                "for the set-up link of a further tenant, run `hearth admin account setup{} \
                 --tenant NAME`",
                data_argument(&self.resources.data_dir)
            ));
        }
        setups
    }

    /// Issues a reset code or, without a username, prepares the tenant and issues a set-up code.
    pub(super) async fn account_code(
        &self,
        tenant: &wire::TenantId,
        username: Option<&str>,
    ) -> anyhow::Result<Value> {
        let world = self.resources.record.world();
        if let Some(tenant) = world.tenant(tenant).filter(|it| it.accounts && username.is_none()) {
            Box::pin(self.ensure_default_group(tenant)).await?;
        }
        let zone = self.resources.world.zone_of(tenant);
        let is_in_zone = |it: &Region| zone.is_some_and(|zone| zone.regions.contains(&it.id));
        let issue = |core: Node| {
            let region = self.regions.iter().find(|region| region.id == core.id.region);
            let url = region.map(|region| region.info.edge.clone()).unwrap_or_default();
            let (tenant, username) = (tenant.clone(), username.map(str::to_owned));
            async move { core.account_code(&tenant, username.as_deref(), &url).await }
        };
        self.on_core(is_in_zone, issue).await
    }

    /// Returns the set-up code, or null.
    async fn prepare(&self, tenant: &Tenant) -> anyhow::Result<Value> {
        Box::pin(self.ensure_default_group(tenant)).await?;
        let work = |core: Node| {
            let tenant = tenant.id.clone();
            async move {
                let context = core.services.expect("a core has a service context");
                if retry(|| compliance::is_tenant_erased(&context, &tenant)).await? {
                    return anyhow::Ok(Value::Null);
                }
                let code = retry(|| accounts::setup_code(&context, &tenant)).await?;
                anyhow::Ok(json!(code))
            }
        };
        self.on_core(|region| self.stores(region, tenant), work).await
    }

    async fn ensure_default_group(&self, tenant: &Tenant) -> anyhow::Result<()> {
        if self.resources.site.is_none() || !tenant.directory || tenant.e2ee == E2ee::Required {
            return Ok(());
        }
        let work = |core: Node| {
            let tenant = tenant.id.clone();
            async move {
                let context = core.services.expect("a core has a service context");
                if !retry(|| compliance::is_tenant_erased(&context, &tenant)).await? {
                    retry(|| {
                        service::groups::ensure_default_group(&context, &tenant, DEFAULT_GROUP)
                    })
                    .await?;
                }
                anyhow::Ok(Value::Null)
            }
        };
        self.on_core(|region| self.stores(region, tenant), work).await.map(drop)
    }

    fn url_for(&self, tenant: &Tenant) -> &str {
        if let Some(site) = &self.resources.site {
            return &site.url.origin;
        }
        let region = self.regions.iter().find(|region| self.stores(region, tenant));
        region.map_or("", |region| region.info.edge.as_str())
    }

    fn stores(&self, region: &Region, tenant: &Tenant) -> bool {
        self.resources.world.zones_of(region.id).any(|zone| zone.id == tenant.zone)
    }
}

async fn retry<T, F: Future<Output = Result<T, Refusal>>>(
    request: impl Fn() -> F,
) -> Result<T, Refusal> {
    let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(2));
    for _ in 1..ATTEMPTS_MAX {
        match Box::pin(request()).await {
            Err(refusal) if refusal.code.is_retryable() => {}
            outcome => return outcome,
        }
        backoff.pause().await;
    }
    Box::pin(request()).await
}
