//! One scan of a zone for all tenants whose sweep is due. It only sorts the chats by tenant, so a
//! tenant with many messages to expire does not delay the sweeps of the others.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use futures_util::stream::{BoxStream, StreamExt as _};
use parking_lot::Mutex;
use service::ServiceContext;
use service::pools::FairSemaphore;
use store::Store;
use tokio::sync::oneshot;
use wire::command::Refusal;
use wire::{ConversationId, ErrorCode, TenantId, ZoneId};

use crate::zone_scan::{self, unreadable};

/// The time for which a scan waits for the other sweeps that became due with the first.
const GATHER_DELAY: Duration = Duration::from_millis(250);
const CONCURRENT_READS_MAX: usize = 32;
/// Maximum number of conversations that a node sweeps concurrently. Further ones wait, and tenants
/// take turns.
const CONCURRENT_VISITS_MAX: usize = 256;

/// A chat with its tenant, or `None` for any other conversation.
type Found = Result<Option<(TenantId, ConversationId)>, Refusal>;

/// The state that the sweeps of one node share.
pub(crate) struct Sweeps {
    scans: Mutex<HashMap<ZoneId, Arc<Scan>>>,
    pub(super) visits: FairSemaphore<TenantId, ()>,
}

#[derive(Default)]
struct Scan {
    waiting: Mutex<BTreeMap<TenantId, oneshot::Sender<Chats>>>,
    /// Held by the sweep that scans for the others.
    running: tokio::sync::Mutex<()>,
}

/// The chats of one tenant.
pub(super) struct Chats {
    pub(super) ids: Vec<ConversationId>,
    /// Present if some may be missing.
    pub(super) failure: Option<Refusal>,
}

impl Default for Sweeps {
    fn default() -> Self {
        Self { scans: Mutex::default(), visits: FairSemaphore::new(CONCURRENT_VISITS_MAX) }
    }
}

impl Sweeps {
    /// Lists a tenant's chats in a scan that starts after the call.
    #[boxed_async]
    pub(super) async fn chats(
        &self,
        context: &ServiceContext,
        zone: ZoneId,
        tenant: &TenantId,
    ) -> Result<Chats, Refusal> {
        let store = context.store.clone();
        let reads = zone_scan::conversations(context, zone).map(move |id| find(store.clone(), id));
        let scan = self.scans.lock().entry(zone).or_default().clone();
        scan.join(tenant, reads.buffer_unordered(CONCURRENT_READS_MAX).boxed()).await
    }
}

impl Scan {
    /// Reads `zone` only if no other sweep scans for this one.
    async fn join(&self, tenant: &TenantId, zone: BoxStream<'_, Found>) -> Result<Chats, Refusal> {
        let (sender, mut receiver) = oneshot::channel();
        self.waiting.lock().insert(tenant.clone(), sender);
        let chats = tokio::select! {
            biased;
            chats = &mut receiver => chats,
            _running = self.running.lock() => {
                self.run(zone).await;
                receiver.await
            }
        };
        chats.map_err(|_| Refusal::new(ErrorCode::HomeUnavailable, "the scan was interrupted"))
    }

    async fn run(&self, mut zone: BoxStream<'_, Found>) {
        tokio::time::sleep(GATHER_DELAY).await;
        let waiting = std::mem::take(&mut *self.waiting.lock());
        let (mut chats, mut failure) = (HashMap::<_, Vec<_>>::new(), None);
        while let Some(found) = zone.next().await {
            match found {
                Ok(Some((tenant, id))) if waiting.contains_key(&tenant) => {
                    chats.entry(tenant).or_default().push(id);
                }
                Ok(_) => {}
                Err(error) => failure = Some(error),
            }
        }
        for (tenant, sender) in waiting {
            let ids = chats.remove(&tenant).unwrap_or_default();
            // The sweep may have been dropped.
            _ = sender.send(Chats { ids, failure: failure.clone() });
        }
    }
}

#[boxed_async]
async fn find(store: Arc<dyn Store>, id: Result<ConversationId, Refusal>) -> Found {
    let id = id?;
    Ok(tenant_of_chat(&store, id).await?.map(|tenant| (tenant, id)))
}

/// Returns `None` unless the conversation is a chat that exists.
pub(super) async fn tenant_of_chat(
    store: &Arc<dyn Store>,
    id: ConversationId,
) -> Result<Option<TenantId>, Refusal> {
    if !id.kind.is_chat() {
        return Ok(None);
    }
    service::stored_tenant(&**store, id, async { Ok(store.clone()) }).await.map_err(unreadable)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;
    use futures_util::stream;
    use topology::World;

    use super::*;

    fn chat(n: u8) -> (TenantId, ConversationId) {
        let world = World::default_world();
        let id = world.default_group_id(&world.tenants[0].id).unwrap();
        (TenantId::new(format!("t{n}")).unwrap(), ConversationId { unique: [n; 16], ..id })
    }

    #[tokio::test(start_paused = true)]
    async fn a_hundred_policies_read_each_chat_once_and_receive_only_their_own() {
        let chats: Vec<_> = (0..120).map(chat).collect();
        let (scan, reads) = (Scan::default(), AtomicUsize::new(0));
        let read = |chat| {
            reads.fetch_add(1, Ordering::Relaxed);
            Ok(Some(chat))
        };
        let zone = || stream::iter(chats.clone()).map(read).boxed();
        let all = join_all(chats[..100].iter().map(|(tenant, _)| scan.join(tenant, zone()))).await;
        for (found, (_, id)) in all.into_iter().zip(&chats) {
            assert_eq!(found.unwrap().ids, [*id]);
        }
        assert_eq!(reads.load(Ordering::Relaxed), chats.len());
    }

    #[tokio::test(start_paused = true)]
    async fn an_interrupted_or_incomplete_scan_is_reported_to_every_sweep() {
        let (scan, (first, _), (second, id)) = (Scan::default(), chat(1), chat(2));
        let join = |tenant| scan.join(tenant, stream::pending().boxed());
        let dropped = tokio::time::timeout(2 * GATHER_DELAY, join(&first));
        let error = tokio::join!(dropped, join(&second)).1.err().unwrap();

        let incomplete = stream::iter([Err(error), Ok(Some(chat(2)))]).boxed();
        let chats = tokio::join!(scan.join(&first, incomplete), join(&second)).1.unwrap();
        assert!(chats.ids == [id] && chats.failure.is_some());
    }
}
