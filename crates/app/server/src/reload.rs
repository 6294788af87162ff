//! The steps of a reload that `hearth up` and a deployed node have in common.
//!
//! A reload consists of independent parts, such as a certificate or the world file. Each returns
//! descriptions of what it applied, or an error if its previous version stays in effect.

use admin::ReloadOutcome;
use topology::World;

/// Reports the result of each part, and combines them.
pub(crate) fn combine(
    parts: impl IntoIterator<Item = anyhow::Result<Vec<String>>>,
) -> ReloadOutcome {
    let mut reloaded = ReloadOutcome::default();
    for part in parts {
        report(&part);
        match part {
            Ok(applied) => reloaded.taken.extend(applied),
            Err(error) => reloaded.refused.push(one_line(&error)),
        }
    }
    reloaded
}

/// Logs and counts the result of one part.
pub(crate) fn report(part: &anyhow::Result<Vec<String>>) {
    match part {
        Ok(applied) => {
            metrics::counter!("hearth_config_reloads_total", "outcome" => "applied").increment(1);
            applied.iter().for_each(|what| tracing::info!(what, "reloaded"));
        }
        Err(error) => {
            metrics::counter!("hearth_config_reloads_total", "outcome" => "rejected").increment(1);
            let why = one_line(error);
            tracing::error!(why, "reload failed, keeping the previous configuration");
        }
    }
}

fn one_line(error: &anyhow::Error) -> String {
    format!("{error:#}").replace('\n', " ")
}

/// Returns the part of the world that cannot change at runtime.
pub(crate) fn without_tenants(world: &World) -> World {
    let mut world = World::clone(world);
    world.tenants.clear();
    world.reset_tenants();
    world
}
