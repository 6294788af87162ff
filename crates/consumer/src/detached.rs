//! Runs consumers outside the owner of their shard, as a worker does: the same runner and the same
//! cursors, over the log in the store.

use std::sync::Arc;

use futures_util::future::join_all;
use shard_client::ShardClient;
use store::Store;
use tokio_util::sync::CancellationToken;
use wire::ShardId;

use super::{Consumers, runner};
use crate::stored_log::StoredLog;

impl Consumers {
    /// Runs them on a shard that another node serves, term after term, until `stop` is cancelled.
    /// Then it writes their cursors. The caller sees to it that nobody else runs them there.
    pub async fn run_detached(
        &self,
        shard: ShardId,
        store: &Arc<dyn Store>,
        shard_client: &ShardClient,
        stop: &CancellationToken,
    ) {
        while let Some(stored) = stop.run_until_cancelled(StoredLog::open(store, shard)).await {
            let runners = join_all(runner::all(
                self,
                stored.log(),
                shard_client,
                None,
                runner::FRAMES_OPEN_DEFAULT,
            ));
            let term = async {
                stop.run_until_cancelled(stored.poll()).await;
                stored.log().over.cancel();
            };
            tokio::join!(runners, term);
        }
        // The next node reports it.
        self.names().for_each(|name| runner::lag_gauge(name, shard).set(0.0));
    }
}
