//! A running node's part in `hearth region add` and `hearth region remove`.

use std::collections::{BTreeSet, HashMap};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::oneshot::{self, error::TryRecvError};
use topology::Addresses;
use wire::command::Refusal;
use wire::{NodeId, ZoneId};

use crate::assembly::Node;

/// The state of a rolling restart, as one node sees it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Rollout {
    /// The digest of that node's world.
    pub(crate) world: u64,
    /// The nodes in its `nodes.toml`.
    pub(crate) listed: BTreeSet<NodeId>,
    pub(crate) alive: BTreeSet<NodeId>,
    /// The nodes that are directly connected and have the same world.
    pub(crate) agreeing: BTreeSet<NodeId>,
}

impl Rollout {
    pub(super) fn observe(node: &Node, addresses: &Addresses) -> Self {
        let mesh = &node.mesh;
        let connected = mesh.links().into_iter().filter(|link| link.up).map(|link| link.peer);
        let differing = mesh.world_mismatches();
        let agreeing = connected.filter(|peer| !differing.contains(peer)).chain([node.id.clone()]);
        let alive = mesh.membership().borrow().nodes.keys().cloned().collect();
        let listed = addresses.iter().map(|(id, _)| id.clone()).collect();
        Self { world: mesh.world().digest, listed, alive, agreeing: agreeing.collect() }
    }
}

/// The running copy of each zone's files. It may take longer than any request.
#[derive(Default)]
pub(super) struct FileCopies(Mutex<HashMap<ZoneId, oneshot::Receiver<Result<(), Refusal>>>>);

impl FileCopies {
    /// Starts a copy unless one is running. Returns `null` until it has finished.
    pub(super) fn poll(&self, node: &Node, zone: ZoneId) -> anyhow::Result<Value> {
        let hint = "use --admin with a core in the zone";
        let services = node.services.as_ref().context(hint)?;
        let zone =
            services.world.zones_of(node.id.region).find(|it| it.id == zone).context(hint)?;
        let mut running = self.0.lock();
        let pending = running.entry(zone.id).or_insert_with(|| {
            let (done, pending) = oneshot::channel();
            let (context, zone) = (services.clone(), zone.clone());
            services.tasks.spawn_until_stop("copy files", async move {
                // The receiver is kept until it has yielded the result.
                let _ = done.send(Box::pin(context.copy_files(&zone)).await);
            });
            pending
        });
        let result = match pending.try_recv() {
            Ok(result) => result,
            Err(TryRecvError::Empty) => return Ok(Value::Null),
            Err(TryRecvError::Closed) => bail!("the copy was interrupted; use another core"),
        };
        running.remove(&zone.id);
        result?;
        Ok(json!(true))
    }
}
