//! Makes groups cold by moving them to another region and back. Their owner then loads them from the
//! store and knows no earlier `client_msg_id`, as after a restart once a member has reconnected.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use control_api::client::Control;
use futures_util::future::try_join_all;
use wire::{ConversationId, Durability};

use super::{Route, Times, Workload};
use crate::load::{Flow, Load, Pace};
use crate::report::Report;
use crate::sessions::Sessions;
use crate::target::Target;
use crate::{Run, warnings};

/// Time for the most distant edge to follow a move.
const SETTLE: Duration = Duration::from_secs(1);

impl Workload {
    /// Gives each group some history, and makes it cold.
    pub(super) async fn reload(
        &self,
        run: &Run<'_>,
        target: &Target,
        sessions: &mut Sessions,
    ) -> anyhow::Result<()> {
        once("sending to each group", &self.flows).run(run, sessions, drop).await;
        move_away_and_back(run, target, &self.groups).await
    }

    /// Sends one message on each multi-region route. A message warms its group for all senders, so
    /// the groups are made cold again for each sending region.
    pub(super) async fn send_cold(
        &self,
        run: &Run<'_>,
        target: &Target,
        sessions: &mut Sessions,
        times: &mut BTreeMap<Route, Times>,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let mut groups = self.groups.clone();
        groups.retain(|(id, _)| id.shard.durability == Durability::MultiRegion);
        for from in 0..target.tenant().regions.len() {
            // The first round of the shuffled flows has each route once.
            let (routes, flows): (Vec<Route>, Vec<Flow>) = (0..times.len())
                .map(|index| (self.routes[index], self.flows[index].clone()))
                .filter(|(it, _)| it.from == from && it.durability == Durability::MultiRegion)
                .unzip();
            if flows.is_empty() || run.stop.is_cancelled() {
                break;
            }
            move_away_and_back(run, target, &groups).await?;
            let load = once("cold sends", &flows);
            let outcome = load.run(run, sessions, |sample| {
                let times = times.get_mut(&routes[sample.flow]).expect("every route has an entry");
                if sample.receiver.is_none() {
                    times.cold_ack.record(sample.latency);
                }
            });
            report.warn(warnings::check_delivery(load.name, &outcome.await));
        }
        Ok(())
    }
}

fn once<'a>(name: &'a str, flows: &'a [Flow]) -> Load<'a> {
    Load { name, flows, pace: Pace::Once, warm_up: Duration::ZERO, duration: Duration::ZERO }
}

async fn move_away_and_back(
    run: &Run<'_>,
    target: &Target,
    groups: &[(ConversationId, usize)],
) -> anyhow::Result<()> {
    let regions = &target.tenant().regions;
    let local = target.local.as_ref().filter(|_| regions.len() > 1);
    let local = local.context("reloading a group requires a local mesh of at least two regions")?;
    let control = Control::open(&local.dir)?;
    run.progress.step("moving each group to another region and back");
    let moves = groups.iter().map(async |(id, home)| {
        control.move_conversation(id, &regions[(home + 1) % regions.len()].name).await?;
        control.move_conversation(id, &regions[*home].name).await
    });
    try_join_all(moves).await?;
    tokio::time::sleep(SETTLE).await;
    Ok(())
}
