//! Many machines: a ScyllaDB or Cassandra cluster with a datacenter in each region.
//!
//! | module | what |
//! |---|---|
//! | [`access`] | how this process and the servers prove who they are |
//! | `refused` | what another try does not mend, from the driver's errors |
//! | [`schema`] | the keyspaces and tables of each zone, versioned; what the servers' settings must be |
//! | [`datacenters`] | those that the cluster has, and what the next loss would stop |
//! | `statements` | every statement there is, prepared when a handle is opened |
//! | `reach` | consistency and coordinators of an operation, by durability |
//! | `outages` | writes that are not confirmed for a while |
//! | `call` | one request: admission, repetition, and what an error of the driver means |
//! | `stamp` | a [`Position`](wire::Position) as the write time of a cell |
//! | `lease` | the conditional writes |
//! | `rows` | rows of projections as statements |
//! | `handle` | the contract |
//!
//! ## Consistency
//! | what | multi-region | single-region |
//! |---|---|---|
//! | log, fence, marks, projections, both ways | `QUORUM` over the zone's datacenters | `LOCAL_QUORUM`, coordinated in the home region |
//! | lease | `SERIAL`, committed at `QUORUM` | the same |
//!
//! `LOCAL_QUORUM` means the coordinator's datacenter, so these requests are never coordinated in
//! another one. Requests at `QUORUM` may be coordinated anywhere: otherwise losing the own
//! datacenter would stop what the others can still do.
//!
//! The driver retries nothing by itself. A plain write may be repeated, because a repetition is the
//! same cell with the same write time: `call` retries it a few times, and the driver sends it once
//! more when a coordinator is silent. A conditional write is retried only after a serial read has
//! told its outcome.

pub mod access;
pub mod datacenters;
pub mod schema;

mod call;
mod cores;
mod failed_over;
mod handle;
mod lease;
mod outages;
mod reach;
mod refused;
mod rows;
mod stamp;
mod statements;

use std::sync::Arc;
use std::time::Duration;

use scylla::client::PoolSize;
use scylla::client::session::Session;
use scylla::client::session_builder::SessionBuilder;
use scylla::errors::{NewSessionError, PrepareError};
use smol_str::SmolStr;
use wire::{Durability, RegionId, ZoneId};

use crate::contract::Store;

use access::{Access, AccessError, Credentials};
use call::Admission;
use datacenters::Datacenters;
use handle::Handle;
use outages::Outages;
use reach::Profiles;
use refused::Answer;
use schema::{Dialect, Schema};
use statements::Statements;

pub use refused::Refused;

/// How often the driver asks a silent connection whether it is there. It warns of 1 s and less.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(1_001);
/// After this without an answer the connection is dead: a paused server holds everything up for no
/// longer.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_millis(1_500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A server that hangs up after the TLS handshake is asked so often again for its reason.
const HANG_UP_RETRIES: u32 = 8;

/// See [`Scylla::connect`].
#[derive(Clone, Debug)]
pub struct ScyllaOptions {
    /// `host` or `host:port`, of any datacenter: the driver finds the others. Name some in each
    /// region.
    pub contact_points: Vec<String>,
    /// The region of the handle: its datacenter coordinates requests that any could.
    pub region: RegionId,
    /// All regions and what the cluster calls their datacenters.
    pub datacenters: Vec<(RegionId, String)>,
    /// The zones and the regions in which their data may rest.
    pub zones: Vec<(ZoneId, Vec<RegionId>)>,
    /// What must never change of a zone, in one line each: written with the schema, and compared at
    /// every start.
    pub founding: Vec<(ZoneId, String)>,
    /// How long the shard logs of a zone keep their rows. Zones that are left out: 14 days.
    pub log_kept: Vec<(ZoneId, Duration)>,
    /// Copies in each datacenter. Three, so that a region bears the loss of a server; one in tests.
    pub copies: usize,
    /// Before the names of all keyspaces, for several meshes in one cluster: letters, digits and
    /// underscores, at most 24.
    pub prefix: SmolStr,
    /// What the servers are shown, and what they must show.
    pub access: Access,
    /// Requests in flight. More of them wait.
    pub in_flight_max: usize,
    /// Requests that may wait. More of them are refused unsent, as
    /// [`StoreError::Unavailable`](crate::StoreError::Unavailable): callers feel a slow cluster,
    /// and memory does not fill.
    pub waiting_max: usize,
}

impl ScyllaOptions {
    /// With three copies, 256 requests on their way, 4,096 waiting, no prefix, no password and no
    /// TLS.
    #[must_use]
    pub fn new(
        contact_points: Vec<String>,
        region: RegionId,
        datacenters: Vec<(RegionId, String)>,
        zones: Vec<(ZoneId, Vec<RegionId>)>,
    ) -> Self {
        Self {
            contact_points,
            region,
            datacenters,
            zones,
            founding: Vec::new(),
            log_kept: Vec::new(),
            copies: 3,
            prefix: SmolStr::default(),
            access: Access::default(),
            in_flight_max: 256,
            waiting_max: 4_096,
        }
    }

    pub(crate) fn datacenter(&self, region: RegionId) -> Option<&str> {
        self.datacenters.iter().find(|(id, _)| *id == region).map(|(_, name)| name.as_str())
    }

    pub(crate) fn zone(&self, zone: ZoneId) -> Option<&[RegionId]> {
        self.zones.iter().find(|(id, _)| *id == zone).map(|(_, regions)| &regions[..])
    }

    fn check(&self) -> Result<(), ConnectError> {
        let zoned = self.zones.iter().flat_map(|(_, regions)| regions);
        if let Some(region) =
            zoned.chain([&self.region]).find(|&&region| self.datacenter(region).is_none())
        {
            return Err(ConnectError::NoDatacenter { region: *region });
        }
        // Datacenters stand in statements, between quotes.
        let plain =
            |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
        if let Some((_, name)) =
            self.datacenters.iter().find(|(_, name)| name.is_empty() || !plain(name))
        {
            return Err(ConnectError::BadName { name: name.clone() });
        }
        let prefix = self.prefix.as_str();
        let starts = prefix.is_empty() || prefix.starts_with(|c: char| c.is_ascii_alphabetic());
        if !starts
            || prefix.len() > 24
            || !prefix.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        {
            return Err(ConnectError::BadName { name: prefix.to_owned() });
        }
        Ok(())
    }
}

/// Why there is no connection. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// A region of the world without a datacenter.
    #[error("region {} has no datacenter: name it in the configuration of the store", region.0)]
    NoDatacenter {
        /// Which.
        region: RegionId,
    },
    /// A name that could not stand in a statement.
    #[error(
        "{name:?} cannot be the name of a datacenter or the prefix of keyspaces: letters, digits, - and _ can"
    )]
    BadName {
        /// As given.
        name: String,
    },
    /// The password or the certificates cannot be used.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// The servers and this process do not let each other in. Another try does not help.
    #[error(transparent)]
    Refused(Refused),
    /// No server answered as one.
    #[error("no server of the cluster could be reached")]
    Unreachable(#[source] Box<NewSessionError>),
}

/// Why a handle could not be opened. Nothing was written.
#[derive(Debug, thiserror::Error)]
#[error("zone {} is not as this version needs it: apply the schema first", zone.0)]
pub struct OpenError {
    /// Which.
    pub zone: ZoneId,
    source: Box<PrepareError>,
}

/// A connection to the cluster, as one region sees it. Cheap to clone; the last clone closes it.
#[derive(Clone)]
pub struct Scylla {
    session: Arc<Session>,
    options: Arc<ScyllaOptions>,
    credentials: Arc<Credentials>,
    profiles: Arc<Profiles>,
    admission: Arc<Admission>,
    outages: Arc<Outages>,
}

impl Scylla {
    /// Connects. Needs neither keyspaces nor tables yet, so that [`Scylla::schema`] can make them.
    ///
    /// Cancel safe: a dropped future leaves no connection.
    ///
    /// # Errors
    /// When the options do not fit together, when passwords or certificates are refused, or when no
    /// contact point answers. Only the last one wants another try: the cluster may be about to
    /// start.
    pub async fn connect(options: ScyllaOptions) -> Result<Self, ConnectError> {
        options.check()?;
        let credentials = Credentials::new(&options.access)?;
        let profiles = Profiles::new(&options);
        let session = open(&options, &profiles, &credentials).await?;
        let admission = Admission::new(options.in_flight_max, options.waiting_max);
        Ok(Self {
            session: Arc::new(session),
            options: Arc::new(options),
            credentials,
            profiles: Arc::new(profiles),
            admission: Arc::new(admission),
            outages: Arc::default(),
        })
    }

    /// The next connections use this access; those that are open stay. It is tried before.
    ///
    /// # Errors
    /// When the cluster does not let it in; the old access stays.
    pub async fn renew(&self, access: &Access) -> Result<(), ConnectError> {
        let credentials = Credentials::new(access)?;
        let options =
            ScyllaOptions { access: access.clone(), ..ScyllaOptions::clone(&self.options) };
        open(&options, &self.profiles, &credentials).await?;
        Ok(self.credentials.renew(access)?)
    }

    /// The datacenters of the cluster, as this connection sees them.
    #[must_use]
    pub fn datacenters(&self) -> Datacenters {
        datacenters::of(&self.session.get_cluster_state())
    }

    /// For each zone and durability of the region that has redundancy: whether acknowledgements
    /// would go on after the next failure.
    #[must_use]
    pub fn redundancy(&self, datacenters: &Datacenters) -> Vec<(ZoneId, Durability, bool)> {
        datacenters::redundancy(&self.options, datacenters)
    }

    /// The schema of the zones, to be planned, applied and checked.
    #[must_use]
    pub fn schema(&self) -> Schema<'_> {
        let state = self.session.get_cluster_state();
        // Only servers of ScyllaDB tell of their processors' shards when a connection opens.
        let is_scylla = state.get_nodes_info().iter().any(|node| node.sharder().is_some());
        let dialect = if is_scylla { Dialect::Scylla } else { Dialect::Cassandra };
        Schema { session: &self.session, options: &self.options, dialect }
    }

    /// The region's handle. All statements of all zones that the region belongs to are prepared
    /// first.
    ///
    /// Cancel safe: a dropped future leaves nothing but prepared statements in the servers' caches.
    ///
    /// # Errors
    /// When a keyspace, a table or a column is missing.
    pub async fn store(&self) -> Result<Arc<dyn Store>, OpenError> {
        let mut zones = Vec::new();
        for (zone, regions) in &self.options.zones {
            if regions.contains(&self.options.region) {
                let statements = Statements::prepare(&self.session, &self.options, *zone).await;
                zones.push((
                    *zone,
                    statements
                        .map_err(|source| OpenError { zone: *zone, source: source.into() })?,
                ));
            }
        }
        let zones = Arc::new(zones.into_iter().collect());
        Ok(Arc::new(Handle {
            scylla: self.clone(),
            at: self.options.region,
            is_local: false,
            zones,
        }))
    }

    /// Every handle of this connection answers [`StoreError::Closed`](crate::StoreError::Closed).
    /// What is already on its way may still be written.
    pub fn close(&self) {
        self.admission.close();
    }
}

async fn open(
    options: &ScyllaOptions,
    profiles: &Profiles,
    credentials: &Arc<Credentials>,
) -> Result<Session, ConnectError> {
    let mut builder = SessionBuilder::new()
        .known_nodes(&options.contact_points)
        .default_execution_profile_handle(profiles.admin.clone())
        .pool_size(PoolSize::PerHost(std::num::NonZeroUsize::new(2).expect("two is not zero")))
        .connection_timeout(CONNECT_TIMEOUT)
        .keepalive_interval(KEEPALIVE_INTERVAL)
        .keepalive_timeout(KEEPALIVE_TIMEOUT)
        .tcp_nodelay(true)
        .tls_context(credentials.tls_config());
    if credentials.has_login() {
        builder = builder.authenticator_provider(credentials.clone());
    }
    // A server that refuses a certificate hangs up, and its reset may overtake the alert that says why.
    let mut retries = if options.access.tls.is_some() { HANG_UP_RETRIES } else { 0 };
    let (answer, error) = loop {
        let error = match builder.build().await {
            Ok(session) => return Ok(session),
            Err(error) => error,
        };
        match Answer::of(&error, &options.access) {
            Answer::Nonsense if retries > 0 => retries -= 1,
            answer => break (answer, error),
        }
    };
    let refused = match answer {
        Answer::Refused(refused) => Some(refused),
        Answer::Nonsense if options.access.tls.is_none() && speaks_tls(options).await => {
            Some(Refused::TlsMissing)
        }
        Answer::Nonsense | Answer::Other => None,
    };
    Err(refused.map_or_else(|| ConnectError::Unreachable(error.into()), ConnectError::Refused))
}

/// Whether a server makes a handshake with somebody who trusts nobody.
async fn speaks_tls(options: &ScyllaOptions) -> bool {
    let connected = SessionBuilder::new()
        .known_nodes(&options.contact_points)
        .connection_timeout(CONNECT_TIMEOUT)
        .tls_context(Some(access::trusting_nobody()))
        .build()
        .await;
    let Err(error) = connected else { return false };
    matches!(Answer::of(&error, &options.access), Answer::Refused(Refused::Authority))
}
