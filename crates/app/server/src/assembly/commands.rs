//! The admin commands that a single node executes, whichever kind of process hosts it.

use std::time::Duration;

use admin::AdminCommand;
use anyhow::{Context as _, anyhow, bail};
use control_api::{EndedSessions, FailoverShard, FailoverStatus, MoveStatus};
use core_region::{Core, FailoverError, FailoverReport};
use futures_util::TryStreamExt as _;
use serde_json::{Value, json};
use topology::World;
use wire::change::Home;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ConversationId, RegionId, TenantId, UserId, ZoneId};

use super::{Component, Node};

/// Time that a command waits for a conversation to move. The move continues after the timeout.
const MOVE_WAIT: Duration = Duration::from_secs(60);

impl Node {
    /// Executes a failover, failback, move, unpin or compliance operation on a core, or ends sessions on
    /// an edge.
    ///
    /// # Errors
    /// Fails if the node has the wrong role for the command, or if the command fails.
    pub(crate) async fn execute(
        &self,
        world: &World,
        command: &AdminCommand,
    ) -> anyhow::Result<Value> {
        Ok(match *command {
            AdminCommand::Failover { region, accept_loss } => {
                let outcome = self.core()?.fail_over(region, accept_loss).await;
                json!(failover_status(world, region, outcome)?)
            }
            AdminCommand::Failback(region) => {
                json!(failover_status(world, region, self.core()?.fail_back(region).await)?)
            }
            AdminCommand::Move { conversation, to } => {
                json!(self.move_conversation(world, conversation, to).await?)
            }
            AdminCommand::Unpin(id) => json!(self.unpin_conversation(world, id).await?),
            AdminCommand::EndSessions { ref tenant, ref user } => {
                json!(self.end_sessions(tenant, user.as_ref())?)
            }
            AdminCommand::Compliance { zone, ref operation, ref query } => {
                Box::pin(self.call_compliance(world, zone, operation, query)).await?
            }
            AdminCommand::Drain(_)
            | AdminCommand::Undrain(_)
            | AdminCommand::Residency
            | AdminCommand::Rollout
            | AdminCommand::AccountCode { .. }
            | AdminCommand::CopyFiles(_)
            | AdminCommand::Kill(_)
            | AdminCommand::KillSilently(_)
            | AdminCommand::Restore(_)
            | AdminCommand::Cut(..)
            | AdminCommand::Heal(..) => bail!("a node cannot execute {command:?} by itself"),
        })
    }

    /// Reports what a failover of `region` would lose, without changing anything.
    ///
    /// # Errors
    /// Fails if the node is not a core, or if the region cannot be failed over.
    pub(crate) async fn preview_failover(
        &self,
        world: &World,
        region: RegionId,
    ) -> anyhow::Result<Value> {
        let status = failover_status(world, region, self.core()?.preview_failover(region).await)?;
        Ok(json!(FailoverStatus { decided: false, ..status }))
    }

    /// Ends the sessions of a tenant, or of one of its users.
    ///
    /// # Errors
    /// Fails if the node is not an edge.
    pub(crate) fn end_sessions(
        &self,
        tenant: &TenantId,
        user: Option<&UserId>,
    ) -> anyhow::Result<EndedSessions> {
        let Component::Edge(edge) = &self.component else {
            bail!("{} is not an edge; send this command to every edge", self.id)
        };
        let sessions = edge.end_sessions(tenant, user);
        let subject = user.map(|user| wire::Subject::of(tenant, user).to_string());
        tracing::info!(%tenant, subject, sessions, "sessions ended by an admin command");
        Ok(EndedSessions { sessions })
    }

    /// Executes [`AdminCommand::AccountCode`]. The link starts with `public_url`.
    ///
    /// # Errors
    /// Fails outside the tenant's zone, for an unknown username, or if the tenant is already set up.
    pub(crate) async fn account_code(
        &self,
        tenant: &TenantId,
        username: Option<&str>,
        public_url: &str,
    ) -> anyhow::Result<Value> {
        let services = self.services.as_ref().filter(|services| {
            services.world.zone_of(tenant).is_some_and(|it| it.regions.contains(&self.id.region))
        });
        let services =
            services.context("this command needs a running core in the tenant's zone")?;
        if compliance::is_tenant_erased(services, tenant).await? {
            return Err(anyhow!("this tenant has been erased"));
        }
        let code = accounts::operator_code(services, tenant, username, public_url).await;
        Ok(json!(code.map_err(|refusal| anyhow!("{}", refusal.message))?))
    }

    async fn move_conversation(
        &self,
        world: &World,
        id: ConversationId,
        to: RegionId,
    ) -> anyhow::Result<MoveStatus> {
        let moved = tokio::time::timeout(MOVE_WAIT, self.core()?.move_conversation(id, to)).await;
        let Ok(moved) = moved else {
            bail!(
                "the move did not finish within {} s and continues in the background; \
                 repeat the command to wait for it",
                MOVE_WAIT.as_secs()
            );
        };
        move_status(world, id, moved)
    }

    async fn unpin_conversation(
        &self,
        world: &World,
        id: ConversationId,
    ) -> anyhow::Result<MoveStatus> {
        let home = tokio::time::timeout(MOVE_WAIT, self.core()?.unpin_conversation(id)).await;
        move_status(world, id, home.context("the conversation's home did not respond")?)
    }

    async fn call_compliance(
        &self,
        world: &World,
        zone: Option<ZoneId>,
        operation: &str,
        query: &str,
    ) -> anyhow::Result<Value> {
        let Some(services) = &self.services else {
            bail!("{} is an edge; send this command to a core", self.id)
        };
        let own = world.zones_of(self.id.region).map(|own| own.id);
        let zones: Vec<_> = own.filter(|own| zone.is_none_or(|zone| zone == *own)).collect();
        if zones.is_empty() {
            bail!("{} is outside the zone; this command needs a running core in the zone", self.id);
        }
        // Service calls are routed by tenant.
        let tenant = world.current_tenants().into_iter().find(|it| zones.contains(&it.zone));
        let tenant = tenant.context("the zone has no tenant")?.id;
        let head = CallHead::new("compliance", &format!("{operation}.admin"), tenant);
        let head = CallHead { query: query.to_owned(), ..head };
        let reply = services.call(head, service::body("")).await;
        let reply = reply.map_err(|refusal| anyhow!("{}", refusal.message))?;
        let chunks: Vec<_> = reply.body.try_collect().await?;
        Ok(serde_json::from_slice(&chunks.concat())?)
    }

    fn core(&self) -> anyhow::Result<&Core> {
        let Component::Core(core) = &self.component else {
            bail!("{} is not a core; send this command to a core", self.id)
        };
        Ok(core)
    }
}

fn move_status(
    world: &World,
    id: ConversationId,
    home: Result<Home, Refusal>,
) -> anyhow::Result<MoveStatus> {
    let home = home.map_err(|refusal| anyhow!("{}", refusal.message))?;
    Ok(MoveStatus {
        conversation_id: id,
        region: world.region_name(home.shard.home),
        shard: home.shard.to_string(),
        moves: home.generation,
    })
}

/// Converts the outcome of a failover or failback. Unaccepted data loss is a status, not an error.
fn failover_status(
    world: &World,
    region: RegionId,
    outcome: Result<FailoverReport, FailoverError>,
) -> anyhow::Result<FailoverStatus> {
    let (decided, FailoverReport { zones, planned, shards }) = match outcome {
        Ok(report) => (true, report),
        Err(FailoverError::WouldLose { shards, .. }) => {
            (false, FailoverReport { zones: vec![], planned: false, shards })
        }
        Err(FailoverError::NothingToDo { .. }) if world.is_point_of_presence(region) => {
            bail!("{} is a point of presence, which has no shards", world.region_name(region))
        }
        Err(error) => return Err(error.into()),
    };
    let shards = shards.into_iter().map(|estimate| FailoverShard {
        shard: estimate.shard.to_string(),
        owner: estimate.owner.map(|owner| owner.to_string()),
        missing_frames_min: estimate.frames_missing_min,
        window_ms: estimate.window_ms,
        since_ms: estimate.since_ms,
    });
    let zones = world.zones.iter().filter(|zone| zones.contains(&zone.id));
    Ok(FailoverStatus {
        region: world.region_name(region),
        zones: zones.map(|zone| zone.name.clone()).collect(),
        decided,
        planned,
        shards: shards.collect(),
    })
}
