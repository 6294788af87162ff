//! Runs consumers outside the shard's owner, for example on a worker. They use the same runner and
//! cursors, but read the log from the store.

use std::sync::Arc;

use futures_util::future::join_all;
use shard_client::ShardClient;
use store::Store;
use tokio_util::sync::CancellationToken;
use wire::ShardId;

use super::{Consumers, runner};
use crate::stored_log::StoredLog;

impl Consumers {
    /// Runs the consumers on a shard that another node serves, across terms, until `stop` is
    /// cancelled, and then writes their cursors. The caller must ensure that no other node runs
    /// them on this shard.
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
                stored.log().term_ended.cancel();
            };
            tokio::join!(runners, term);
        }
    }
}
