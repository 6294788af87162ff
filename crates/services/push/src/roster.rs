//! The set of a tenant's users who have ever registered a device or an email address. Other users
//! need no lookup.
//!
//! The set is hash-partitioned into 256 tables. An index stores a random version for each table in
//! use. One query therefore validates a cached roster, and a new user invalidates only one
//! partition.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use service::{Cache, ServiceContext, Table};
use tokio::time::Instant;
use wire::command::Refusal;
use wire::{TenantId, UserId};
use xxhash_rust::xxh3::xxh3_64;

const INDEX: &str = "push/roster";
const TENANTS_CACHED: usize = 4_096;
const PARTITIONS_CACHED: usize = 65_536;

pub(crate) struct Roster(BTreeMap<u8, Arc<Partition>>);

struct Partition {
    version: u64,
    users: HashSet<String>,
}

pub(crate) struct Rosters {
    context: ServiceContext,
    rosters: Cache<TenantId, Arc<Roster>>,
    partitions: Cache<(TenantId, u8), Arc<Partition>>,
}

impl Roster {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, user: &UserId) -> bool {
        self.0.get(&partition_of(user)).is_some_and(|it| it.users.contains(user.as_str()))
    }
}

impl Rosters {
    pub(crate) fn new(context: ServiceContext) -> Self {
        let rosters = Cache::new(TENANTS_CACHED, Duration::MAX);
        Self { context, rosters, partitions: Cache::new(PARTITIONS_CACHED, Duration::MAX) }
    }

    pub(crate) async fn add(&self, tenant: &TenantId, user: &UserId) -> Result<(), Refusal> {
        let number = partition_of(user);
        // Write the user before the version, so that a reader that sees the new version also finds
        // the user.
        self.table(tenant, number).put(user.as_str(), &true).await?;
        self.renew_version(tenant, number).await
    }

    pub(crate) async fn remove(&self, tenant: &TenantId, user: &UserId) -> Result<(), Refusal> {
        let number = partition_of(user);
        let table = self.table(tenant, number);
        if table.get::<bool>(user.as_str()).await?.is_none() {
            return Ok(());
        }
        table.delete(user.as_str()).await?;
        self.renew_version(tenant, number).await
    }

    async fn renew_version(&self, tenant: &TenantId, number: u8) -> Result<(), Refusal> {
        self.context.table(tenant, INDEX).put(&number.to_string(), &rand::random::<u64>()).await
    }

    /// Returns a roster that contains every user who was added before `since`.
    pub(crate) async fn as_of(
        &self,
        tenant: &TenantId,
        since: Instant,
    ) -> Result<Arc<Roster>, Refusal> {
        let load = async {
            let index = self.context.table(tenant, INDEX).list::<u64>("").await?;
            let versions: HashMap<u8, u64> = index
                .iter()
                .filter_map(|(key, version)| Some((key.parse().ok()?, *version)))
                .collect();
            let loads = versions
                .into_iter()
                .map(|(number, version)| self.partition(tenant, number, version));
            Ok(Arc::new(Roster(try_join_all(loads).await?.into_iter().collect())))
        };
        self.rosters.get_since(tenant.clone(), since, load).await
    }

    async fn partition(
        &self,
        tenant: &TenantId,
        number: u8,
        version: u64,
    ) -> Result<(u8, Arc<Partition>), Refusal> {
        let load = async {
            let entries = self.table(tenant, number).list::<bool>("").await?;
            let users = entries.into_iter().map(|(user, _)| user).collect();
            Ok(Arc::new(Partition { version, users }))
        };
        let is_current = |partition: &Arc<Partition>| partition.version == version;
        let partition = self.partitions.get_matching((tenant.clone(), number), is_current, load);
        Ok((number, partition.await?))
    }

    fn table(&self, tenant: &TenantId, number: u8) -> Table {
        self.context.table(tenant, &format!("{INDEX}/{number}"))
    }
}

/// Returns the partition of a user. This function is part of the storage format and must never
/// change.
fn partition_of(user: &UserId) -> u8 {
    xxh3_64(user.as_str().as_bytes()).to_le_bytes()[0]
}
