//! The compliance service: erasure, retention, legal holds, takeouts, purges and the evidence for
//! them. It is never on the delivery path of a message, and it changes conversations only through
//! their owners. All its state is stored in the tenant's zone.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod api;
mod archive;
mod audit;
pub mod backup_owner;
pub mod backup_state;
mod barrier;
pub mod clock;
pub mod cold;
pub mod decisions;
mod erasure;
mod erasure_queue;
mod history;
mod holds;
pub mod inventory;
mod jobs;
pub mod later;
pub mod ledger_mirror;
mod mutants;
mod purge;
mod replay;
pub mod residency;
mod restores;
mod retention;
mod scrubber;
mod signing;
mod startup;
mod steps;
mod takeout;
pub mod timeline;
mod unknown_users;
pub mod upkeep;
mod verify;
mod watcher;
pub mod witness;
mod zone_scan;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use objects::Scope;
use service::{Service, ServiceContext, StartError};
use topology::world::Zone;
use wire::command::Refusal;
use wire::{ErrorCode, TenantId};

pub use crate::erasure::{is_attested, parse_time, stored_lists};
pub use crate::erasure_queue::is_tenant_erased;
use crate::jobs::{Job, JobConsumer};
pub use crate::verify::{VerifyError, verify};
pub use crate::zone_scan::stored_conversations;

pub use archive::AREAS;

config::section! {
    /// Erasure, retention, legal holds, takeouts and the audit log. Enable it in every region.
    #[derive(Clone, Debug)]
    pub struct Config: Default {
        /// Protects legal holds and the audit log in the buckets with S3 Object Lock, which must be
        /// enabled on each of them.
        object_lock: bool = default("false"),
        /// Days for which Object Lock protects an audit object. Nobody can shorten this afterwards.
        audit_lock_days: u16 = default("365"),
        /// Space that legal holds and takeouts leave free on the disk of the local directory, but at
        /// most 20 % of that disk.
        reserve_bytes: u64 = default("1073741824"),
        /// Limits the load of one node's erasures. Each erased message is rewritten twice.
        erasure_rewrites_per_second: u32 = default("750") in 1..=u32::MAX,
        buckets as "bucket": Vec<objects::BucketConfig> = nested(),
    }
    internal {
        /// The directory that contains `ledger` if there is no bucket. Defaults to the services'.
        ledger_parent: Option<PathBuf> = None,
        /// The directories that record the times of decisions. Only a local mesh has them.
        witnesses: Vec<PathBuf> = Vec::new(),
        /// When each tenant's store last started after a rollback or an accepted loss, in Unix
        /// milliseconds.
        losses: BTreeMap<wire::TenantId, u64> = BTreeMap::new(),
    }
}

impl Config {
    /// Returns the directory that contains `ledger` if there is no bucket.
    #[must_use]
    pub fn ledger_parent<'a>(&'a self, services_dir: &'a Path) -> &'a Path {
        self.ledger_parent.as_deref().unwrap_or(services_dir)
    }
}

/// The state that the parts of the service share on one node.
pub(crate) struct Shared {
    context: ServiceContext,
    config: Config,
    archives: archive::Archives,
    ledgers: archive::Archives,
    erasures: erasure::Erasures,
    holds: holds::State,
    takeouts: takeout::Limits,
    purges: purge::Purges,
    visits: retention::Visits,
    signer: signing::Signer,
    restores: restores::Unchecked,
    ledger_writes: decisions::Writes,
}

impl Shared {
    fn new(
        context: ServiceContext,
        config: Config,
        archives: archive::Archives,
        ledgers: archive::Archives,
    ) -> Arc<Self> {
        Arc::new(Self {
            erasures: erasure::Erasures::default(),
            ledgers,
            archives,
            context,
            config,
            holds: holds::State::default(),
            takeouts: takeout::Limits::default(),
            purges: purge::Purges::default(),
            visits: retention::Visits::default(),
            signer: signing::Signer::default(),
            restores: restores::Unchecked::default(),
            ledger_writes: decisions::Writes::default(),
        })
    }

    fn zone_of(&self, tenant: &TenantId) -> Result<&Zone, Refusal> {
        self.context.world.zone_of(tenant).ok_or_else(no_tenant)
    }
}

fn no_tenant() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such tenant")
}

const JOBS: &[Job] = &[
    audit::JOB,
    erasure::GRACE_JOB,
    erasure::JOB,
    replay::JOB,
    retention::JOB,
    holds::JOB,
    holds::repair::JOB,
    takeout::JOB,
    takeout::RELEASE_JOB,
];

/// Adds the JSON Schemas of the API types to the generators.
#[cfg(feature = "schema")]
pub fn add_schemas(
    requests: &mut schemars::SchemaGenerator,
    responses: &mut schemars::SchemaGenerator,
) {
    retention::add_schemas(requests, responses);
    requests.subschema_for::<erasure::CreateErasure>();
    responses.subschema_for::<erasure::ErasurePage>();
    requests.subschema_for::<holds::api::PlaceLegalHold>();
    responses.subschema_for::<holds::api::LegalHolds>();
    requests.subschema_for::<takeout::api::CreateTakeout>();
    responses.subschema_for::<takeout::api::TakeoutPayload>();
    responses.subschema_for::<audit::AuditLog>();
    responses.subschema_for::<signing::AttestationKeys>();
}

/// Starts the service.
///
/// # Errors
/// Fails if the configuration is invalid.
pub async fn start(context: ServiceContext, config: Config) -> Result<Service, StartError> {
    let archives = archive::Archives::new(&context, &config, Scope::Files)?;
    let ledgers = archive::Archives::new(&context, &config, Scope::Ledger)?;
    let shared = Shared::new(context, config, archives, ledgers);
    startup::start(&shared);
    purge::start(&shared);
    let service = Service::new().handler(api::Api(shared.clone()));
    let watching = shared.clone();
    let service = service.consumer(move || watcher::Watcher(watching.clone()));
    let checking = shared.clone();
    let service = service.consumer(move || erasure::LateMentions(checking.clone()));
    let indexing = shared.clone();
    let service = service.consumer(move || retention::Indexer::new(indexing.clone()));
    let copying = shared.clone();
    let service = service.consumer(move || holds::consumer::Copier::new(copying.clone()));
    Ok(service.consumer(move || JobConsumer::new(shared.clone(), JOBS)))
}

/// Starts the service with erasure and retention as its only jobs, and with all objects in
/// `storage`. The simulator's other invariants assume that history is never rewritten.
#[must_use]
pub fn start_for_simulation(context: ServiceContext, storage: &Arc<objects::Storage>) -> Service {
    let [archives, ledgers] = [Scope::Files, Scope::Ledger]
        .map(|scope| archive::Archives::with_storage(&context, storage, scope));
    let shared = Shared::new(context, Config::default(), archives, ledgers);
    startup::start(&shared);
    let (service, indexing) = (Service::new().handler(api::Api(shared.clone())), shared.clone());
    let service = service.consumer(move || retention::Indexer::new(indexing.clone()));
    service.consumer(move || JobConsumer::new(shared.clone(), &[erasure::JOB, retention::JOB]))
}
