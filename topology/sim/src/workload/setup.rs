//! Creates the conversations before the load starts, over HTTP at each creator's nearest edge.

use std::sync::Arc;

use anyhow::Context as _;
use parking_lot::Mutex;
use wire::change::PostPolicy;
use wire::client::http::{ChangeSettings, CreateGroup};
use wire::{RegionId, TenantId, UserId};

use super::population::{Plan, Population};
use super::{SimConversation, Workload};

/// The conversations created so far, and any errors.
#[derive(Clone, Default)]
pub struct Created {
    inner: Arc<Mutex<(Vec<SimConversation>, Vec<String>)>>,
}

impl Created {
    fn add(&self, result: anyhow::Result<SimConversation>) {
        let mut inner = self.inner.lock();
        match result {
            Ok(conversation) => inner.0.push(conversation),
            Err(error) => inner.1.push(format!("{error:#}")),
        }
    }

    /// Returns the conversations created so far, sorted by ID, and the errors.
    #[must_use]
    pub fn snapshot(&self) -> (Vec<SimConversation>, Vec<String>) {
        let (mut conversations, errors) = self.inner.lock().clone();
        conversations.sort_by_key(|conversation| conversation.id);
        conversations.dedup_by_key(|conversation| conversation.id);
        (conversations, errors)
    }

    /// Returns the number of creations that have succeeded or failed.
    #[must_use]
    pub fn count(&self) -> usize {
        let inner = self.inner.lock();
        inner.0.len() + inner.1.len()
    }
}

/// Returns the planned conversations whose creator is in `region`, each with that creator.
#[must_use]
pub fn planned_in(population: &Population, region: RegionId) -> Vec<(UserId, Plan)> {
    let creator = |plan: &Plan| match plan {
        Plan::Group { tenant, home, .. } => {
            let of_tenant = || population.writers.iter().filter(|writer| writer.tenant == *tenant);
            of_tenant()
                .find(|writer| writer.region == *home)
                .or_else(|| of_tenant().next())
                .cloned()
        }
        Plan::Direct { a, .. } => {
            population.writers.iter().find(|writer| writer.user == *a).cloned()
        }
    };
    let local = population.plans.iter().filter_map(|plan| {
        let creator = creator(plan)?;
        (creator.region == region).then(|| (creator.user, plan.clone()))
    });
    local.collect()
}

/// Creates one conversation and records the result in `created`.
pub async fn create(
    workload: Workload,
    population: Arc<Population>,
    creator: UserId,
    plan: Plan,
    seed: u64,
    created: Created,
) {
    created.add(create_one(&workload, &population, &creator, plan, seed).await);
}

async fn create_one(
    workload: &Workload,
    population: &Population,
    creator: &UserId,
    plan: Plan,
    seed: u64,
) -> anyhow::Result<SimConversation> {
    let http = |tenant: &TenantId| workload.http(tenant, creator, seed);
    match plan {
        Plan::Group { tenant, name, home, is_pinned, durability, is_channel } => {
            let everyone = population
                .writers
                .iter()
                .chain(&population.watchers)
                .filter(|member| member.tenant == tenant);
            let members: Vec<UserId> = everyone.map(|member| member.user.clone()).collect();
            let request = CreateGroup {
                name: name.clone(),
                kind: is_channel.then_some(wire::ConversationKind::Channel),
                members: members
                    .iter()
                    .filter(|member| *member != creator)
                    .map(ToString::to_string)
                    .collect(),
                home_region: is_pinned.then(|| workload.world.region_name(home)),
                durability: Some(durability),
                ..CreateGroup::default()
            };
            let group = http(&tenant)
                .create_group(&request)
                .await
                .with_context(|| format!("cannot create {name} of {tenant}"))?;
            if is_channel {
                let open =
                    ChangeSettings { post_policy: Some(PostPolicy::All), ..Default::default() };
                http(&tenant).change_settings(group.conversation_id, &open).await?;
            }
            Ok(SimConversation {
                id: group.conversation_id,
                tenant,
                members,
                owner: creator.clone(),
                is_group: true,
            })
        }
        Plan::Direct { tenant, a, b } => {
            let opened = http(&tenant).open_direct(b.as_str()).await;
            let direct = opened
                .with_context(|| format!("cannot open the direct conversation of {a} and {b}"))?;
            Ok(SimConversation {
                id: direct.conversation_id,
                tenant,
                members: vec![a, b],
                owner: creator.clone(),
                is_group: false,
            })
        }
    }
}
