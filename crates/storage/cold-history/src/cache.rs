//! The decoded objects of a node. Objects never change, so nothing is invalidated.
//!
//! All readers of an object share one load, which continues when they give up. They wait only until
//! the load is `patience` old, so a storage that hangs delays few of them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use conversation::projection::ColdObjectRow;
use limits::{FairSemaphore, WeightedLru};
use parking_lot::Mutex;
use store::StoreError;
use tasks::Tasks;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use wire::{ConversationId, ZoneId};

use crate::copies::{self, Source, unavailable};
use crate::object::Content;

/// The memory that a row needs in addition to its value.
const ROW_OVERHEAD_BYTES: usize = 128;
/// Maximum number of concurrent loads. Zones and conversations take turns.
pub(crate) const RUNNING_MAX: usize = 16;
/// Maximum number of running and waiting loads, in total and for one conversation. Further reads fail.
const LOADS_MAX: usize = 512;
const LOADS_PER_CONVERSATION_MAX: usize = 64;
/// A node logs at most one failed read in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The conversation and the nonce of an object.
type Key = (ConversationId, u64);
type Loaded = Result<Arc<Content>, StoreError>;

pub(crate) struct Cache {
    source: Arc<dyn Source>,
    patience: Duration,
    bytes_max: usize,
    state: Mutex<State>,
    logged_at: Mutex<Option<Instant>>,
    turns: FairSemaphore<ZoneId, ConversationId>,
    tasks: Tasks,
}

struct State {
    objects: WeightedLru<Key, Arc<Content>>,
    loads: HashMap<Key, Load>,
}

#[derive(Clone)]
struct Load {
    deadline: Instant,
    result: watch::Receiver<Option<Loaded>>,
}

impl Cache {
    pub(crate) fn new(source: Arc<dyn Source>, patience: Duration, bytes_max: usize) -> Self {
        let state = State { objects: WeightedLru::new(bytes_max), loads: HashMap::new() };
        Self {
            source,
            patience,
            bytes_max,
            state: Mutex::new(state),
            logged_at: Mutex::default(),
            turns: FairSemaphore::new(RUNNING_MAX),
            tasks: Tasks::new("services"),
        }
    }

    pub(crate) async fn get(self: &Arc<Self>, object: &ColdObjectRow) -> Loaded {
        self.wait_for(object).await.inspect_err(|error| self.log(error))
    }

    /// Logs an error, because `hearth up` hides warnings by default.
    fn log(&self, error: &StoreError) {
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::error!(%error, "failed to read cold history from the compliance service");
        }
    }

    async fn wait_for(self: &Arc<Self>, object: &ColdObjectRow) -> Loaded {
        let Load { deadline, mut result } = {
            let mut state = self.state.lock();
            if let Some(content) = state.objects.get(&key(object)) {
                return Ok(content.clone());
            }
            self.join_or_start(&mut state, *object)?
        };
        let waited = timeout_at(deadline, result.wait_for(Option::is_some)).await;
        let loaded = waited.ok().and_then(Result::ok).and_then(|loaded| loaded.clone());
        loaded.unwrap_or_else(|| Err(unavailable(object, "the storage is slow")))
    }

    fn join_or_start(
        self: &Arc<Self>,
        state: &mut State,
        object: ColdObjectRow,
    ) -> Result<Load, StoreError> {
        if let Some(load) = state.loads.get(&key(&object)) {
            return Ok(load.clone());
        }
        let own = state.loads.keys().filter(|(id, _)| *id == object.conversation).count();
        if state.loads.len() >= LOADS_MAX || own >= LOADS_PER_CONVERSATION_MAX {
            return Err(unavailable(&object, "too many objects are being read"));
        }
        let (done, result) = watch::channel(None);
        let load = Load { deadline: Instant::now() + self.patience, result };
        state.loads.insert(key(&object), load.clone());
        let (cache, deadline) = (self.clone(), load.deadline);
        self.tasks.spawn("cold object", async move {
            let loaded = cache.load(&object, deadline).await;
            if let Err(error) = &loaded {
                cache.log(error);
                metrics::counter!("hearth_cold_history_failures_total").increment(1);
            }
            cache.finish(&object, &loaded);
            done.send_replace(Some(loaded));
        });
        Ok(load)
    }

    /// A load that has not started by the deadline is dropped, because nobody waits for it.
    async fn load(&self, object: &ColdObjectRow, deadline: Instant) -> Loaded {
        let id = object.conversation;
        let turn = timeout_at(deadline, self.turns.acquire(id.shard.zone, id)).await;
        let _turn = turn.map_err(|_| unavailable(object, "too many objects are being read"))?;
        copies::load(&*self.source, object).await.map(Arc::new)
    }

    fn finish(&self, object: &ColdObjectRow, loaded: &Loaded) {
        let mut state = self.state.lock();
        state.loads.remove(&key(object));
        if let Ok(content) = loaded {
            let bytes = content.values().map(|(_, value)| value.len() + ROW_OVERHEAD_BYTES).sum();
            // Even an oversized object stays, because the retry after a slow load needs it.
            state.objects.put(key(object), content.clone(), self.bytes_max.min(bytes));
        }
    }
}

fn key(object: &ColdObjectRow) -> Key {
    (object.conversation, object.nonce)
}
