//! Derives the ID and initial shard of new conversations. IDs are permanent, so their inputs must
//! never change once a zone stores data. This is why a zone records its founding regions and shard
//! count.

use wire::directory::Catalog;
use wire::{
    ConversationId, ConversationKind, Durability, RegionId, ShardId, TenantId, UserId, ZoneId,
};

use super::{World, Zone};

/// The class of conversations whose ID is derived from names. Their home is arbitrary, so they must
/// stay available without it.
const DERIVED_CLASS: Durability = Durability::MultiRegion;

impl World {
    /// Returns the default home region of a new group: the tenant's configured home, or else the
    /// region of the tenant's zone that is nearest to `origin`, the region that received the
    /// request. Returns `None` if the tenant is unknown.
    #[must_use]
    pub fn default_home(&self, tenant: &TenantId, origin: RegionId) -> Option<RegionId> {
        let zone = self.zone_of(tenant)?;
        let configured = self.tenancy(tenant)?.home;
        let active: Vec<_> = zone.active_regions().collect();
        configured.or_else(|| self.nearest_first(origin, &active).first().copied())
    }

    /// Returns the ID of a new group. `random` must be 16 unpredictable bytes. Returns `None` if
    /// the tenant is unknown, or if its zone does not [accept](Zone::accepts) the home or
    /// [offer](Zone::offers) the durability.
    #[must_use]
    pub fn new_group_id(
        &self,
        tenant: &TenantId,
        home: RegionId,
        durability: Durability,
        random: [u8; 16],
    ) -> Option<ConversationId> {
        let zone = self.zone_of(tenant).filter(|zone| zone.accepts(home))?;
        let durability = zone.class_for(durability)?;
        let shard =
            ShardId { zone: zone.id, home, durability, n: remainder(&random[8..], zone.shards) };
        let id = ConversationId { kind: ConversationKind::Group, shard, unique: random };
        Some(id.with_external_marker(false))
    }

    /// Returns the ID of two users' pair record, which is the same in every region and for either
    /// order of the users. The record is their direct conversation, or names it. Returns `None` if
    /// the tenant is unknown.
    #[must_use]
    pub fn direct_id(&self, tenant: &TenantId, a: &UserId, b: &UserId) -> Option<ConversationId> {
        self.derived(ConversationKind::Direct, tenant, ConversationId::direct_key(tenant, a, b))
    }

    /// Returns the pair record of an unencrypted direct conversation.
    #[must_use]
    pub fn pair_record_of(&self, tenant: &TenantId, id: ConversationId) -> Option<ConversationId> {
        let is_plain_direct = id.kind == ConversationKind::Direct && !id.is_encrypted();
        self.derived(id.kind, tenant, id.unique).filter(|_| is_plain_direct)
    }

    /// Returns the shard of a direct conversation that is first opened in `origin`: the one that a
    /// group would get with the tenant's defaults.
    #[must_use]
    pub fn new_direct_shard(
        &self,
        tenant: &TenantId,
        origin: RegionId,
        record: ConversationId,
    ) -> Option<ShardId> {
        let (home, durability) =
            (self.default_home(tenant, origin)?, self.tenancy(tenant)?.durability);
        Some(self.new_group_id(tenant, home, durability, record.unique)?.shard)
    }

    /// Returns the ID of a user's stream, or `None` if the tenant is unknown.
    #[must_use]
    pub fn user_stream_id(&self, tenant: &TenantId, user: &UserId) -> Option<ConversationId> {
        self.derived(ConversationKind::User, tenant, ConversationId::user_key(tenant, user))
    }

    /// Returns the ID of the root under which a tenant's directory lists `user`, or `None` if the
    /// tenant is unknown.
    #[must_use]
    pub fn directory_id(&self, tenant: &TenantId, user: &UserId) -> Option<ConversationId> {
        self.catalog_id(tenant, Catalog::Users, user)
    }

    /// Like [`World::directory_id`], for an entry of any catalog.
    #[must_use]
    pub fn catalog_id(
        &self,
        tenant: &TenantId,
        catalog: Catalog,
        key: &UserId,
    ) -> Option<ConversationId> {
        self.directory_part_id(tenant, catalog.part_of(tenant, key))
    }

    /// Returns the IDs of all roots of a catalog. An unknown tenant has none.
    #[must_use]
    pub fn catalog_ids(&self, tenant: &TenantId, catalog: Catalog) -> Vec<ConversationId> {
        catalog.parts().filter_map(|part| self.directory_part_id(tenant, part)).collect()
    }

    /// Returns whether a conversation is a part of this tenant's directory.
    #[must_use]
    pub fn is_directory_of(&self, tenant: &TenantId, id: ConversationId) -> bool {
        let mut parts = Catalog::ALL.into_iter().flat_map(Catalog::parts);
        parts.any(|part| self.directory_part_id(tenant, part) == Some(id.root()))
    }

    /// Returns the ID of a tenant's default group, which need not exist.
    #[must_use]
    pub fn default_group_id(&self, tenant: &TenantId) -> Option<ConversationId> {
        self.derived(ConversationKind::Group, tenant, ConversationId::default_group_key(tenant))
    }

    fn directory_part_id(&self, tenant: &TenantId, part: u8) -> Option<ConversationId> {
        self.derived(ConversationKind::People, tenant, ConversationId::directory_key(tenant, part))
    }

    /// Returns the ID of the root of a tenant's table, or `None` if the tenant is unknown.
    #[must_use]
    pub fn table_id(&self, tenant: &TenantId, table: &str) -> Option<ConversationId> {
        self.derived(ConversationKind::Registry, tenant, ConversationId::table_key(tenant, table))
    }

    /// Returns the ID of the zone-wide table that belongs to no tenant, or `None` if the zone is
    /// unknown.
    #[must_use]
    pub fn zone_table_id(&self, zone: ZoneId) -> Option<ConversationId> {
        let zone = self.zone(zone)?;
        let home = *zone.founding_regions.first()?;
        let shard = ShardId { zone: zone.id, home, durability: DERIVED_CLASS, n: 0 };
        Some(ConversationId { kind: ConversationKind::Registry, shard, unique: [0; 16] })
    }

    fn derived(
        &self,
        kind: ConversationKind,
        tenant: &TenantId,
        unique: [u8; 16],
    ) -> Option<ConversationId> {
        let zone = self.zone_of(tenant)?;
        let home = initial_region(zone, &unique);
        let n = remainder(&unique[8..], zone.founding_shards);
        let shard = ShardId { zone: zone.id, home, durability: DERIVED_CLASS, n };
        Some(ConversationId { kind, shard, unique }.with_external_marker(false))
    }
}

fn initial_region(zone: &Zone, unique: &[u8; 16]) -> RegionId {
    let regions =
        u16::try_from(zone.founding_regions.len()).expect("a world has at most 64 regions");
    zone.founding_regions[usize::from(remainder(&unique[..8], regions))]
}

/// Maps 8 uniformly random bytes to `0..count`.
fn remainder(bytes: &[u8], count: u16) -> u16 {
    let word = u64::from_be_bytes(bytes.try_into().expect("8 bytes"));
    u16::try_from(word % u64::from(count.max(1))).expect("the remainder is less than a u16 divisor")
}
