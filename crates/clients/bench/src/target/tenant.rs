//! The users and groups of a benchmark. Users are identified by index.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use client::{Http, Trust};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tasks::clock::unix_ms;
use wire::client::http::{ChangeMembers, CreateGroup};
use wire::limits::MEMBERS_PER_CHANGE;
use wire::{ConversationId, Durability, TenantId, UserId};

use super::super::sessions::Login;
use super::Region;

/// Token lifetime, which exceeds the longest possible run.
const TOKEN_TTL_S: u64 = 2 * 86_400;
/// Fraction of the rate limit that senders use. The rest leaves room for bursts after a stall.
const HEADROOM: f64 = 0.8;
const CONCURRENT_REQUESTS_MAX: usize = 32;
/// Timeout for a user's groups to appear in their inbox.
const JOIN_WAIT: Duration = Duration::from_secs(120);
/// Keeps polling below the per-user request rate limit.
const JOIN_POLL: Duration = Duration::from_millis(200);

pub(crate) struct Tenant {
    /// The regions of the tenant's zone.
    pub(crate) regions: Vec<Region>,
    fence: topology::Fence,
    pub(crate) trust: Trust,
    users: Users,
    /// Usable send rate per user.
    sends_per_second: f64,
    /// Maximum number of sessions per user on one edge.
    sessions_max: usize,
}

pub(super) enum Users {
    /// Any number of users, with locally signed tokens. Each run uses new users, so none has
    /// conversations from an earlier run.
    Signed { issuer: Box<auth::DevIssuer>, tenant: TenantId, run: u32 },
    /// User IDs and tokens from `--token-file`. Indices beyond the end wrap around.
    Given(Vec<(String, String)>),
}

/// A group to create.
pub(crate) struct Group {
    pub(crate) home: usize,
    pub(crate) durability: Durability,
    /// The owner, who must be one of the members.
    pub(crate) owner: usize,
    pub(crate) members: Range<usize>,
}

impl Users {
    pub(super) fn signed(issuer: auth::DevIssuer, tenant: TenantId) -> anyhow::Result<Self> {
        let run = getrandom::u32()
            .map_err(|error| anyhow::anyhow!("cannot generate random bytes: {error}"))?;
        Ok(Self::Signed { issuer: Box::new(issuer), tenant, run })
    }

    /// Looks up the user of each token at an edge.
    pub(super) async fn from_tokens(
        tokens: Vec<String>,
        url: &str,
        trust: &Trust,
    ) -> anyhow::Result<Self> {
        let lookups = stream::iter(tokens).enumerate().map(|(index, token)| async move {
            let me = http(trust, Login { url: url.to_owned(), token: token.clone() }).me().await;
            anyhow::Ok((me.with_context(|| format!("token {}", index + 1))?.user_id, token))
        });
        Ok(Self::Given(lookups.buffered(CONCURRENT_REQUESTS_MAX).try_collect().await?))
    }
}

impl Tenant {
    pub(super) async fn new(
        regions: Vec<Region>,
        fence: topology::Fence,
        trust: Trust,
        users: Users,
    ) -> anyhow::Result<Self> {
        let tenant = Self { regions, fence, trust, users, sends_per_second: 0.0, sessions_max: 0 };
        let limits =
            tenant.http(0, 0).limits().await.context("failed to read the tenant's limits")?;
        let sends_per_second = f64::from(limits.sends_per_second) * HEADROOM;
        Ok(Self {
            sends_per_second,
            sessions_max: limits.sessions_per_device_type.min(limits.sessions_per_user) as usize,
            ..tenant
        })
    }

    pub(crate) fn region_names(&self) -> Vec<&str> {
        self.regions.iter().map(|region| region.name.as_str()).collect()
    }

    pub(crate) fn fence(&self) -> &'static str {
        self.fence.name()
    }

    /// Returns the durability levels that the zone supports, strongest last.
    pub(crate) fn durabilities(&self) -> &'static [Durability] {
        match self.regions.len() {
            ..3 => &[Durability::Region],
            3.. => &[Durability::Region, Durability::MultiRegion],
        }
    }

    pub(crate) fn strongest(&self) -> Durability {
        *self.durabilities().last().expect("every zone supports at least one durability level")
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.regions[0].edges[0].starts_with("https:")
    }

    /// Returns the number of distinct users among the first `users` indices.
    pub(crate) fn distinct_users(&self, users: usize) -> usize {
        match &self.users {
            Users::Signed { .. } => users,
            Users::Given(given) => users.min(given.len()),
        }
    }

    /// Checks that there are enough users for this many sessions.
    ///
    /// # Errors
    /// Fails if the token file has too few tokens.
    pub(crate) fn ensure_sessions(&self, sessions: usize) -> anyhow::Result<()> {
        self.ensure_users(sessions.div_ceil(self.sessions_max.max(1)))
    }

    /// Checks that this many distinct users are available.
    ///
    /// # Errors
    /// Fails if the token file has too few tokens.
    pub(crate) fn ensure_users(&self, users: usize) -> anyhow::Result<()> {
        let given = self.distinct_users(users);
        ensure!(
            given == users,
            "this load requires {users} tokens, but only {given} were given; add tokens, or \
             lower --senders and --receivers"
        );
        Ok(())
    }

    /// Returns the total messages per second that this many senders may send.
    pub(crate) fn max_rate(&self, senders: usize) -> f64 {
        self.distinct_users(senders) as f64 * self.sends_per_second
    }

    /// Returns the number of senders needed for `rate`, capped at the number of available users.
    pub(crate) fn senders_for(&self, rate: f64) -> usize {
        self.distinct_users((rate / self.sends_per_second).ceil() as usize)
    }

    pub(crate) fn user_id(&self, user: usize) -> String {
        match &self.users {
            Users::Signed { run, .. } => format!("bench-{run:08x}-{user}"),
            Users::Given(given) => given[user % given.len()].0.clone(),
        }
    }

    /// Returns a login for a user at an edge in `region`. Users are assigned to the region's edges
    /// round-robin.
    pub(crate) fn login(&self, user: usize, region: usize) -> Login {
        let token = match &self.users {
            Users::Signed { issuer, tenant, .. } => {
                let id = UserId::new(self.user_id(user)).expect("generated user IDs are valid");
                issuer.issue(tenant, &id, None, TOKEN_TTL_S, unix_ms())
            }
            Users::Given(given) => given[user % given.len()].1.clone(),
        };
        let edges = &self.regions[region].edges;
        Login { url: edges[user / self.regions.len() % edges.len()].clone(), token }
    }

    /// Returns a user's region when users are spread across all regions.
    pub(crate) fn region_of(&self, user: usize) -> usize {
        user % self.regions.len()
    }

    /// Returns logins for these users, spread across all regions.
    pub(crate) fn logins(&self, users: Range<usize>) -> Vec<Login> {
        users.map(|user| self.login(user, self.region_of(user))).collect()
    }

    pub(crate) fn http(&self, user: usize, region: usize) -> Http {
        self.http_as(self.login(user, region))
    }

    pub(crate) fn http_as(&self, login: Login) -> Http {
        http(&self.trust, login)
    }

    /// Creates the groups and waits until they appear in every member's inbox.
    ///
    /// # Errors
    /// Fails if the mesh rejects a request, or a group does not appear in a member's inbox in time.
    pub(crate) async fn create_groups(
        &self,
        groups: &[Group],
    ) -> anyhow::Result<Vec<ConversationId>> {
        let created =
            stream::iter(groups).map(|group| self.create(group)).buffered(CONCURRENT_REQUESTS_MAX);
        let ids: Vec<_> = created.try_collect().await.context("failed to create a group")?;
        let users = groups.iter().map(|group| group.members.end).max().unwrap_or(0);
        let joined = stream::iter(0..users).map(|user| {
            let user_groups =
                groups.iter().zip(&ids).filter(|(group, _)| group.members.contains(&user));
            self.wait_for_inbox(user, user_groups.map(|(_, id)| *id).collect())
        });
        joined.buffer_unordered(CONCURRENT_REQUESTS_MAX).try_collect::<()>().await?;
        Ok(ids)
    }

    async fn create(&self, group: &Group) -> anyhow::Result<ConversationId> {
        let http = self.http(group.owner, group.home);
        let request = CreateGroup {
            name: "hearth bench".into(),
            home_region: Some(self.regions[group.home].name.clone()),
            durability: Some(group.durability),
            ..CreateGroup::default()
        };
        let id = http.create_group(&request).await?.conversation_id;
        let members = group.members.clone().take(self.distinct_users(group.members.len()));
        let mut others: Vec<_> = members.map(|user| self.user_id(user)).collect();
        let owner = self.user_id(group.owner);
        others.retain(|user| *user != owner);
        for batch in others.chunks(MEMBERS_PER_CHANGE) {
            let change = ChangeMembers { add: batch.to_vec(), ..ChangeMembers::default() };
            http.change_members(id, &change).await?;
        }
        Ok(id)
    }

    async fn wait_for_inbox(
        &self,
        user: usize,
        mut missing: Vec<ConversationId>,
    ) -> anyhow::Result<()> {
        let http = self.http(user, self.region_of(user));
        let waiting = async {
            while !missing.is_empty() {
                let inbox = http.inbox().await?;
                missing.retain(|id| !inbox.iter().any(|entry| entry.conversation_id == *id));
                if !missing.is_empty() {
                    tokio::time::sleep(JOIN_POLL).await;
                }
            }
            Ok(())
        };
        tokio::time::timeout(JOIN_WAIT, waiting)
            .await
            .context("timed out waiting for a group to appear in a member's inbox")?
    }
}

fn http(trust: &Trust, Login { url, token }: Login) -> Http {
    let (edges, tokens) = (client::fixed(vec![url]), client::fixed_token(token));
    let options = client::Options::new(Arc::new(net::OsNet), edges, tokens);
    Http::new(&client::Options { trust: trust.clone(), ..options })
}
