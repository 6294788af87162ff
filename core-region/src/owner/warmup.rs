//! Accepts requests while a shard is being claimed, and starts the store reads that they need (H2).
//! It serves nothing: the [owner task](super::task) inherits the requests and the reads.

use std::sync::Arc;

use conversation::shard::Term;
use store::{Mark, Store};
use tokio::sync::{mpsc, oneshot};
use wire::command::Command;
use wire::{ShardId, Slot};

use super::cache::ConversationCache;
use super::dedupe_lookup::DedupeLookups;
use super::early_reads::{EarlyReads, ProjectedTail};
use super::load::Loader;
use super::requests::Requests;
use crate::input::{Input, OwnerRequest, TermHandle};
use crate::limits::Limits;

/// Maximum number of requests to accept. The others stay in the queue until the term starts.
const INPUTS_MAX: usize = 512;

/// The request queue of a future term. Dropping it closes its streams.
pub(crate) struct Warmup {
    store: Arc<dyn Store>,
    shard: ShardId,
    handle: TermHandle,
    inputs: mpsc::Receiver<Input>,
    requests: Requests,
    loader: Loader,
    lookups: DedupeLookups,
    /// Inputs that need no ordering within a conversation.
    deferred: Vec<Input>,
    /// The checkpoint from before the first read, and the sender that completes the reads.
    reads: Option<(Slot, oneshot::Sender<ProjectedTail>)>,
}

/// The parts of a [`Warmup`] that the owner task continues to use.
pub(super) struct Inherited {
    pub(super) inputs: mpsc::Receiver<Input>,
    pub(super) requests: Requests,
    pub(super) loader: Loader,
    pub(super) lookups: DedupeLookups,
    pub(super) deferred: Vec<Input>,
}

impl Warmup {
    pub(crate) fn new(store: &Arc<dyn Store>, shard: ShardId, limits: &Limits) -> Self {
        let (sender, inputs) = crate::input::channel(limits);
        let cache =
            ConversationCache::new(limits.conversations_cached, limits.cached_bytes_per_shard);
        Self {
            store: store.clone(),
            shard,
            handle: TermHandle { inputs: sender },
            inputs,
            requests: Requests::new(cache),
            loader: Loader::new(store.clone(), shard, limits.concurrent_loads),
            lookups: DedupeLookups::new(store.clone()),
            deferred: Vec::new(),
            reads: None,
        }
    }

    pub(crate) fn handle(&self) -> TermHandle {
        self.handle.clone()
    }

    /// Accepts requests until the future is dropped. Call it at most once, and only for a
    /// multi-region shard. Returns if this region's replicas are unavailable.
    pub(crate) async fn run(&mut self) {
        let Ok(checkpoint) = self.store.local().mark(self.shard, &Mark::Checkpoint).await else {
            return;
        };
        let (reads, projected) = EarlyReads::new(&*self.store);
        self.reads = Some((checkpoint.unwrap_or_default().slot, projected));
        loop {
            let has_room = self.requests.waiting() + self.deferred.len() < INPUTS_MAX;
            tokio::select! {
                Some(input) = self.inputs.recv(), if has_room => self.accept(input, &reads),
                Some(_) = self.loader.next() => unreachable!("early reads wait for the term"),
                else => std::future::pending().await,
            }
        }
    }

    fn accept(&mut self, input: Input, reads: &EarlyReads) {
        match input.request {
            OwnerRequest::Command { command: Command::Mesh(ref command), .. }
                if command.is_transfer() =>
            {
                self.deferred.push(input)
            }
            OwnerRequest::Command { conversation, .. }
            | OwnerRequest::Query { conversation, .. }
            | OwnerRequest::Watch { conversation, .. }
            | OwnerRequest::Unwatch { conversation } => {
                let Self { requests, loader, lookups, .. } = self;
                requests.submit_early(conversation, input, reads, loader, lookups);
            }
            OwnerRequest::Attach
            | OwnerRequest::Detach
            | OwnerRequest::Recover { .. }
            | OwnerRequest::Signal { .. } => self.deferred.push(input),
        }
    }

    /// Completes the early reads. The term's tail must be projected.
    pub(super) fn finish(self, term: &Term) -> Inherited {
        if let Some((checkpoint, projected)) = self.reads {
            let (starts, rows) = (term.starts.clone(), term.tail.clone());
            let tail =
                ProjectedTail { shard: self.shard, slots: checkpoint..term.start, starts, rows };
            // This fails if no read has started.
            let _ = projected.send(tail);
        }
        let Self { inputs, requests, loader, lookups, deferred, .. } = self;
        let loader = loader.with_starts(term.starts.clone());
        Inherited { inputs, requests, loader, lookups, deferred }
    }
}
