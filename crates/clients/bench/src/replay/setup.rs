//! Creates one group per file and adds its authors, before any message is sent.

use std::time::Duration;

use anyhow::Context as _;
use client::Http;
use control_api::access::Access;
use wire::client::http::{ChangeMembers, CreateGroup};
use wire::limits::MEMBERS_PER_CHANGE;

use super::plan::Plan;

/// Creates the groups, assigning home regions round-robin, and adds the authors.
///
/// # Errors
/// Fails if the mesh rejects a request or does not respond within `quiet_timeout`.
pub(super) async fn create_groups(
    access: &Access,
    mut plan: Plan,
    quiet_timeout: Duration,
) -> anyhow::Result<Plan> {
    let regions = access.regions();
    let first = regions.first().context("the tenant's zone has no regions")?;
    let options = client::Options {
        http_timeout: quiet_timeout,
        ..access.options(&plan.observer, None, first)
    };
    let http = Http::new(&options);
    for (n, file) in plan.files.iter_mut().enumerate() {
        let authors: Vec<String> = file.authors.iter().map(ToString::to_string).collect();
        let mut batches = authors.chunks(MEMBERS_PER_CHANGE);
        let request = CreateGroup {
            name: file.name.clone(),
            members: batches.next().unwrap_or_default().to_vec(),
            home_region: Some(regions[n % regions.len()].clone()),
            ..CreateGroup::default()
        };
        let created = http.create_group(&request).await;
        let group =
            created.with_context(|| format!("{}: failed to create the group", file.file))?;
        for batch in batches {
            let change = ChangeMembers { add: batch.to_vec(), ..ChangeMembers::default() };
            let changed = http.change_members(group.conversation_id, &change).await;
            changed.with_context(|| {
                format!("{}: failed to add the authors to the group", file.file)
            })?;
        }
        file.conversation = Some(group.conversation_id);
    }
    Ok(plan)
}
