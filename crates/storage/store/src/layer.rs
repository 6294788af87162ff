//! Middleware for a store.
//!
//! Encryption, tests and the simulator intercept a few operations and forward the rest. [`Layer`]
//! has a method for every operation of the contract, which forwards the operation by default. A
//! layer overrides the methods that it wants to change, and [`Layered`] turns it into a [`Store`].
//! Every forwarded operation passes through [`Layer::run`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::dedupe::DedupeEntry;
use conversation::log::LogRow;
use conversation::projection::{ChangeEntry, InboxRow, MemberRow, ScrubMarkRow, StampedRow};
use conversation::scrub::RowQuery;
use conversation::sequencer::{LoadedConversation, LoadedMessage, LoadedSegment, RequiredMessage};
use conversation::shard::{Beat, Cas, CoreLease, FenceMode, Lease, Nonce};
use encryption::ZoneKeys;
use futures_util::future::BoxFuture;
use smol_str::SmolStr;
use telemetry::requests::Outcome;
use tokio::sync::watch;
use wire::change::{Recorded, ThreadState};
use wire::command::{InboxPreview, MessageAnnotations, ThreadItem};
use wire::receipt::Receipt;
use wire::{
    ClientMsgId, ConversationId, Epoch, NodeId, Position, RegionId, ShardId, Slot, UserId, ZoneId,
};

use crate::contract::{
    CoreKey, Followers, InboxLine, Leases, Log, Mark, Marks, Projections, Purge, PurgeOutcome,
    ReactionKey, ReactorPage, ScanPage, ShardGroup, Store, StoreError, StoredRows, WriteKind,
};
use crate::metered::Metered;

/// Adapts a [`Layer`] to the [`Store`] trait.
pub struct Layered<L>(pub L);

impl<L: Layer> Store for Layered<L> {
    fn at(&self, region: RegionId) -> Arc<dyn Store> {
        Arc::new(Self(self.0.over(self.0.below().at(region))))
    }

    fn local(&self) -> Arc<dyn Store> {
        Arc::new(Self(self.0.over(self.0.below().local())))
    }

    fn zone_keys(&self, zone: ZoneId) -> Option<Arc<ZoneKeys>> {
        self.0.zone_keys(zone)
    }

    fn stored_rows(self: Arc<Self>) -> StoredRows {
        self.0.stored_rows()
    }

    fn without_cold(&self) -> Option<Arc<dyn Store>> {
        self.0.without_cold()
    }

    fn rejects_writes(&self, shard: ShardId, kind: WriteKind) -> Option<String> {
        self.0.below().rejects_writes(shard, kind)
    }

    fn watch_committed(&self, shard: ShardId) -> Option<watch::Receiver<Position>> {
        self.0.watch_committed(shard)
    }

    fn purged_before(&self, shard: ShardId) -> Position {
        self.0.below().purged_before(shard)
    }
}

/// An operation that is being forwarded to the underlying store.
pub type Operation<T> = BoxFuture<'static, Result<T, StoreError>>;

/// Generates [`Layer`] from one list of the contract's operations, which are documented on their
/// traits. A borrowed argument is written `ref &`, and the operation takes an owned copy of it.
macro_rules! layer {
    ($( $group:ident to $target:ident { $(
        fn $name:ident($( $arg:ident: $(ref $amp:tt)? $ty:ty ),*) -> $out:ty;
    )* } )*) => {
        /// Middleware between a store and its callers. By default, every method forwards the
        /// operation.
        ///
        /// # Errors
        /// Every method can fail with a [`StoreError`].
        #[boxed_async]
        pub trait Layer: Send + Sync + Sized + 'static {
            /// Returns the underlying store.
            fn below(&self) -> &Arc<dyn Store>;

            /// Returns the same layer over another view of the store ([`Store::at`],
            /// [`Store::local`]).
            fn over(&self, below: Arc<dyn Store>) -> Self;

            /// Returns the target of forwarded [`Projections`] operations.
            fn projections(&self) -> Arc<dyn Projections> {
                self.below().clone()
            }

            /// See [`Store::stored_rows`].
            fn stored_rows(&self) -> StoredRows {
                Arc::clone(self.below()).stored_rows()
            }

            /// See [`Store::without_cold`].
            fn without_cold(&self) -> Option<Arc<dyn Store>> {
                Some(Arc::new(Layered(self.over(self.below().without_cold()?))))
            }

            /// See [`Store::zone_keys`].
            fn zone_keys(&self, zone: ZoneId) -> Option<Arc<ZoneKeys>> {
                self.below().zone_keys(zone)
            }

            /// See [`Store::watch_committed`].
            fn watch_committed(&self, shard: ShardId) -> Option<watch::Receiver<Position>> {
                self.below().watch_committed(shard)
            }

            /// Runs a forwarded operation.
            async fn run<T: Send + 'static>(
                &self,
                operation: Operation<T>,
            ) -> Result<T, StoreError> {
                operation.await
            }
            $($(
                #[doc = concat!("See [`", stringify!($group), "::", stringify!($name), "`].")]
                async fn $name(&self $(, $arg: $($amp)? $ty)*) -> Result<$out, StoreError> {
                    let store = self.$target().clone();
                    $( let $arg = $arg.to_owned(); )*
                    self.run(Box::pin(async move {
                        store.$name($( $($amp)? $arg ),*).await
                    })).await
                }
            )*)*
        }
        $(
            #[boxed_async]
            impl<L: Layer> $group for Layered<L> {$(
                async fn $name(&self $(, $arg: $($amp)? $ty)*) -> Result<$out, StoreError> {
                    self.0.$name($($arg),*).await
                }
            )*}

            #[boxed_async]
            impl $group for Metered {$(
                async fn $name(&self $(, $arg: $($amp)? $ty)*) -> Result<$out, StoreError> {
                    let timer = Self::start_timer(stringify!($group), stringify!($name));
                    let result = self.0.$name($($arg),*).await;
                    timer.finish(if result.is_ok() { Outcome::Ok } else { Outcome::Failed });
                    result
                }
            )*}
        )*
    };
}

layer! {
    Leases to below {
        fn lease(shard: ShardId) -> Lease;
        fn claim(
            shard: ShardId,
            observed: Epoch,
            owner: ref & NodeId,
            nonce: Nonce,
            fence_mode: FenceMode
        ) -> Cas;
        fn seal(shard: ShardId, epoch: Epoch, nonce: Nonce, start: Slot) -> Cas;
        fn swap_lease(shard: ShardId, observed: ref & Lease, next: ref & Lease) -> Cas;
        fn release(shard: ShardId, epoch: Epoch, nonce: Nonce, end: Slot) -> Cas;
        fn close_fork(shard: ShardId, epoch: Epoch, nonce: Nonce, fork: Epoch) -> Cas;
        fn core_leases(zone: ZoneId, region: RegionId) -> Vec<CoreLease>;
        fn core_lease(of: CoreKey) -> Option<CoreLease>;
        fn register_core(zone: ZoneId, node: ref & NodeId, incarnation: Nonce) -> Cas;
        fn renew_core(zone: ZoneId, node: ref & NodeId, incarnation: Nonce, beat: Beat) -> Cas;
        fn break_core(of: CoreKey, beat: Beat) -> Cas;
        fn key_record(zone: ZoneId) -> Option<Vec<u8>>;
        fn swap_key_record(zone: ZoneId, observed: Option<Vec<u8>>, record: Vec<u8>) -> Cas;
        fn failed_over(zone: ZoneId) -> BTreeSet<RegionId>;
        fn set_failed_over(zone: ZoneId, region: RegionId, failed_over: bool) -> Cas;
    }
    Log to below {
        fn write_fence(shard: ShardId, epoch: Epoch) -> ();
        fn fence(shard: ShardId) -> Epoch;
        fn append(shard: ShardId, at: Position, frame: Bytes) -> ();
        fn read_log(shard: ShardId, from: Slot, limit: usize) -> Vec<LogRow>;
        fn trim_log(shard: ShardId, before: Slot) -> ();
        fn trimmed(shard: ShardId) -> Slot;
        fn purge(request: ref & Purge) -> PurgeOutcome;
    }
    Marks to below {
        fn write_mark(shard: ShardId, mark: ref & Mark, at: Position) -> ();
        fn mark(shard: ShardId, mark: ref & Mark) -> Option<Position>;
        fn committed_marks(group: ShardGroup) -> BTreeMap<ShardId, Position>;
        fn cursors(shard: ShardId) -> Vec<(SmolStr, Position)>;
        fn write_fresh_as_of(shards: ref & [ShardId], region: RegionId, as_of_ms: u64) -> ();
        fn fresh_as_of(shard: ShardId, region: RegionId) -> Option<u64>;
    }
    Projections to projections {
        fn project(shard: ShardId, rows: Vec<StampedRow>) -> ();
        fn conversation(id: ConversationId) -> Option<LoadedConversation>;
        fn raw_rows(query: ref & RowQuery) -> Vec<StampedRow>;
        fn segment(id: ConversationId, segment: u8) -> LoadedSegment;
        fn scrub_mark(id: ConversationId) -> Option<ScrubMarkRow>;
        fn outline(id: ConversationId) -> LoadedConversation;
        fn last_activity(id: ConversationId) -> LoadedConversation;
        fn first_seq(id: ConversationId) -> u64;
        fn zone_conversations(
            like: ShardId,
            after: Option<ConversationId>
        ) -> (Vec<ConversationId>, Option<ConversationId>);
        fn messages(id: ConversationId, from_seq: u64, to_seq: u64) -> Vec<Recorded>;
        fn messages_at(id: ConversationId, seqs: ref & [u64]) -> Vec<Recorded>;
        fn replies(
            id: ConversationId,
            root: u64,
            from_seq: u64,
            to_seq: u64,
            limit: usize
        ) -> Vec<u64>;
        fn message(id: ConversationId, needed: ref & RequiredMessage) -> LoadedMessage;
        fn reactors(
            id: ConversationId,
            reaction: ref & ReactionKey,
            after: Option<UserId>,
            limit: usize
        ) -> ReactorPage;
        fn notes(
            id: ConversationId,
            from_seq: u64,
            to_seq: u64,
            reader: ref & UserId
        ) -> Vec<MessageAnnotations>;
        fn change_entries(id: ConversationId, after_ver: u64, limit: usize) -> Vec<ChangeEntry>;
        fn placed_changes(
            id: ConversationId,
            after_ver: u64,
            limit: usize
        ) -> Vec<(Position, Recorded)>;
        fn dedupe(
            id: ConversationId,
            sender: ref & UserId,
            client_msg_id: ref & ClientMsgId
        ) -> Option<DedupeEntry>;
        fn inbox(user_stream: ConversationId) -> Vec<InboxRow>;
        fn conversations(shard: ShardId, after: Option<ConversationId>) -> ScanPage;
        fn reads(id: ConversationId, user: Option<UserId>) -> Vec<Receipt>;
        fn delivered(id: ConversationId, user: Option<UserId>) -> Vec<Receipt>;
        fn inbox_previews(user: ref & UserId, blocked: ref & [UserId], lines: ref & [InboxLine]) -> Vec<InboxPreview>;
        fn members_among(id: ConversationId, users: ref &[UserId]) -> Vec<MemberRow>;
        fn followers(id: ConversationId, root: u64) -> Followers;
        fn threads(id: ConversationId, to_seq: u64) -> Vec<(u64, u64)>;
        fn thread_items(
            user: ref &UserId, blocked: ref &[UserId], lines: ref &[InboxLine],
            states: ref &[ThreadState]
        ) -> Vec<ThreadItem>;
        fn inbox_lines(user: ref & UserId, ids: ref & [ConversationId]) -> Vec<InboxLine>;
    }
}
