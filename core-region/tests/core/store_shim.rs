//! A store wrapper for tests that can block fence reads, hide cursors and count reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use boxed_async::boxed_async;
use conversation::dedupe::DedupeEntry;
use conversation::sequencer::LoadedConversation;
use conversation::shard::Lease;
use store::{InboxLine, Layer, Layered, Mark, Store, StoreError};
use tokio::sync::watch;
use wire::change::Recorded;
use wire::{ClientMsgId, ConversationId, Epoch, Position, ShardId, UserId};

#[derive(Clone)]
pub(crate) struct StoreShim {
    store: Arc<dyn Store>,
    gate: Option<Gate>,
    /// Reads of messages wait while this is false.
    messages_open: Option<watch::Receiver<bool>>,
    hides_cursors: bool,
    /// The number of heads read.
    heads: Arc<AtomicUsize>,
    /// The number of individual deduplication lookups.
    lookups: Arc<AtomicUsize>,
    /// A shard whose lease is slow to read, and the number of those reads.
    slow_lease: Option<(ShardId, Arc<AtomicUsize>)>,
}

#[derive(Clone)]
struct Gate {
    open: watch::Receiver<bool>,
    waiting: Arc<AtomicUsize>,
}

impl StoreShim {
    /// Blocks and counts fence reads while the gate is closed, which pauses an owner between an
    /// append and its fence check.
    pub(crate) fn gated(
        store: Arc<dyn Store>,
        open: watch::Receiver<bool>,
        waiting: Arc<AtomicUsize>,
    ) -> Arc<dyn Store> {
        let gate = Some(Gate { open, waiting });
        Arc::new(Layered(Self { gate, ..Self::new(store) }))
    }

    /// Blocks reads of messages while the gate is closed.
    pub(crate) fn gating_messages(
        store: Arc<dyn Store>,
        open: watch::Receiver<bool>,
    ) -> Arc<dyn Store> {
        Arc::new(Layered(Self { messages_open: Some(open), ..Self::new(store) }))
    }

    /// Hides all consumer cursors, so that every consumer starts at the beginning of the log.
    pub(crate) fn without_cursors(store: Arc<dyn Store>) -> Arc<dyn Store> {
        Arc::new(Layered(Self { hides_cursors: true, ..Self::new(store) }))
    }

    /// Counts the heads that are read.
    pub(crate) fn counting(store: Arc<dyn Store>, heads: Arc<AtomicUsize>) -> Arc<dyn Store> {
        Arc::new(Layered(Self { heads, ..Self::new(store) }))
    }

    /// Counts the deduplication lookups.
    pub(crate) fn counting_lookups(
        store: Arc<dyn Store>,
        lookups: Arc<AtomicUsize>,
    ) -> Arc<dyn Store> {
        Arc::new(Layered(Self { lookups, ..Self::new(store) }))
    }

    /// Counts the reads of a shard's lease, and delays each by three seconds.
    pub(crate) fn slow_lease(
        store: Arc<dyn Store>,
        shard: ShardId,
        reads: Arc<AtomicUsize>,
    ) -> Arc<dyn Store> {
        Arc::new(Layered(Self { slow_lease: Some((shard, reads)), ..Self::new(store) }))
    }

    fn new(store: Arc<dyn Store>) -> Self {
        let (heads, lookups) = (Arc::default(), Arc::default());
        Self {
            store,
            gate: None,
            messages_open: None,
            hides_cursors: false,
            heads,
            lookups,
            slow_lease: None,
        }
    }
}

#[boxed_async]
impl Layer for StoreShim {
    fn below(&self) -> &Arc<dyn Store> {
        &self.store
    }

    fn over(&self, store: Arc<dyn Store>) -> Self {
        Self { store, ..self.clone() }
    }

    async fn fence(&self, shard: ShardId) -> Result<Epoch, StoreError> {
        if let Some(gate) = &self.gate {
            gate.waiting.fetch_add(1, Ordering::SeqCst);
            let _ = gate.open.clone().wait_for(|open| *open).await;
        }
        self.store.fence(shard).await
    }

    async fn lease(&self, shard: ShardId) -> Result<Lease, StoreError> {
        if let Some((_, reads)) = self.slow_lease.as_ref().filter(|(slow, _)| *slow == shard) {
            tokio::time::sleep(std::time::Duration::from_secs(3)).await;
            reads.fetch_add(1, Ordering::SeqCst);
        }
        self.store.lease(shard).await
    }

    async fn inbox_lines(
        &self,
        user: &UserId,
        ids: &[ConversationId],
    ) -> Result<Vec<InboxLine>, StoreError> {
        self.heads.fetch_add(ids.len(), Ordering::SeqCst);
        self.store.inbox_lines(user, ids).await
    }

    async fn last_activity(&self, id: ConversationId) -> Result<LoadedConversation, StoreError> {
        self.heads.fetch_add(1, Ordering::SeqCst);
        self.store.last_activity(id).await
    }

    async fn messages(
        &self,
        id: ConversationId,
        from: u64,
        to: u64,
    ) -> Result<Vec<Recorded>, StoreError> {
        if let Some(open) = &self.messages_open {
            let _ = open.clone().wait_for(|open| *open).await;
        }
        self.store.messages(id, from, to).await
    }

    async fn dedupe(
        &self,
        id: ConversationId,
        sender: &UserId,
        client_msg_id: &ClientMsgId,
    ) -> Result<Option<DedupeEntry>, StoreError> {
        self.lookups.fetch_add(1, Ordering::SeqCst);
        self.store.dedupe(id, sender, client_msg_id).await
    }

    async fn mark(&self, shard: ShardId, mark: &Mark) -> Result<Option<Position>, StoreError> {
        if self.hides_cursors && matches!(mark, Mark::Consumer(_)) {
            return Ok(None);
        }
        self.store.mark(shard, mark).await
    }
}
