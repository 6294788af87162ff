//! `/v1/legal-holds`

use std::collections::{BTreeMap, BTreeSet};

use conversation::rights;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use service::{Call, Reply, bad_request};
use tasks::clock::unix_ms;
use topology::World;
use wire::command::Refusal;
use wire::ids::is_unprintable;
use wire::{ConversationId, ErrorCode, Subject, TenantId, UserId};

use super::catalogue::Catalogue;
use super::{Action, Hold, Phase, Scope, find, key, ledger, live, not_found, repair, table, vault};
use crate::erasure_queue::require_tenant;
use crate::{Shared, unknown_users};

const IDS_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 255;
/// Each hold has its own copy, and a list of this many still fits into one response.
const HOLDS_MAX: usize = 100;
const LOST_OBJECTS_MAX: u16 = 20;

/// Body of `POST /v1/legal-holds`. It needs either `tenant`, or at least one user or conversation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct PlaceLegalHold {
    /// The name of the matter, 1 to 255 bytes.
    name: String,
    /// Up to 1,000 users, all of whose past, present and future conversations are copied.
    #[serde(default)]
    user_ids: Vec<String>,
    /// Up to 1,000 conversations.
    #[serde(default)]
    conversation_ids: Vec<String>,
    /// Whether to copy every present and future conversation of the tenant.
    #[serde(default)]
    tenant: bool,
    /// Whether the status of an erasure mentions this hold only to the role `compliance`.
    #[serde(default)]
    confidential: bool,
}

/// A legal hold.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct LegalHold {
    legal_hold_id: String,
    name: String,
    state: LegalHoldState,
    confidential: bool,
    /// When the hold was requested, in Unix milliseconds.
    placed_ms: u64,
    /// Whether the hold covers the whole tenant.
    tenant: bool,
    /// The subjects of the named users. Their ids are not stored.
    subjects: Vec<String>,
    /// The named conversations.
    conversation_ids: Vec<String>,
    /// Up to 20 files and record segments that are missing or damaged in every region. Absent unless
    /// the copy is known to be incomplete. The manifest of a takeout describes all of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    lost_objects: Option<Vec<String>>,
    /// The named ids of which the tenant has no trace. Only in the response to `POST`, and absent
    /// if an outage prevented the check.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<Vec<String>>"))]
    unknown_user_ids: Option<Vec<UserId>>,
}

/// A hold is `placing` until it has copied the existing content.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
enum LegalHoldState {
    Placing,
    Active,
}

/// Response to `GET /v1/legal-holds`.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct LegalHolds {
    /// The holds that have not been released, oldest first.
    legal_holds: Vec<LegalHold>,
}

pub(crate) async fn call(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    if call.head.caller.is_none() {
        if call.operation() == repair::CHECK {
            return Box::pin(repair::serve(shared, call)).await;
        }
        return Box::pin(vault::serve(shared, call)).await;
    }
    call.require(rights::Action::ManageHolds)?;
    let tenant = &call.head.tenant;
    match call.operation() {
        "holds.place" => Box::pin(place(shared, call)).await,
        "holds.release" => Box::pin(release(shared, call)).await,
        "holds.show" => {
            let id = call.path(0)?;
            let hold = find(shared, tenant, id).await?;
            Ok(Reply::json(200, &describe(shared, tenant, hold).await?))
        }
        "holds.list" => {
            let mut holds = live(shared, tenant).await?;
            holds.sort_by_key(|hold| hold.placed_ms);
            let described = holds.into_iter().map(|hold| describe(shared, tenant, hold));
            Ok(Reply::json(200, &LegalHolds { legal_holds: try_join_all(described).await? }))
        }
        _ => Err(call.unsupported()),
    }
}

async fn place(shared: &Shared, mut call: Call) -> Result<Reply, Refusal> {
    let (actor, request) = (call.actor()?, call.json::<PlaceLegalHold>().await?);
    let tenant = &actor.tenant;
    let scope = request.scope(&shared.context.world, tenant)?;
    Box::pin(require_tenant(shared, tenant)).await?;
    let named: Vec<_> = request.user_ids.iter().filter_map(|id| UserId::new(id).ok()).collect();
    service::naming::check_exist(&shared.context, tenant, &named).await?;
    let creation = call.creation()?;
    let (id, holds) = (format!("lgh_{}", creation.id_hex()), live(shared, tenant).await?);
    if holds.iter().all(|hold| hold.id != id) {
        creation.check_new()?;
        if holds.len() >= HOLDS_MAX {
            let message = format!("a tenant can have at most {HOLDS_MAX} legal holds");
            return Err(Refusal::new(ErrorCode::QuotaExceeded, message));
        }
    }
    Scope::table(shared, tenant, &id).put(Scope::KEY, &scope).await?;
    let ts_ms = unix_ms();
    let hold = Hold {
        id,
        name: request.name,
        is_confidential: request.confidential,
        is_whole_tenant: scope.is_whole_tenant,
        placed_ms: ts_ms,
        phase: Phase::Listing,
        index_version: 0,
        unaudited: vec![Action { name: "legal_hold.place".into(), by: actor.user, ts_ms }],
    };
    let keep_first = |earlier: Option<Hold>| Ok(Some(earlier.unwrap_or_else(|| hold.clone())));
    let stored = Box::pin(table(shared, tenant).update(&key(&hold.id), keep_first)).await?;
    let hold = stored.filter(|it| it.phase != Phase::Released).ok_or_else(not_found)?;
    // The erasure reads the holds after it has become due, so one of the two sees the other.
    if let Err(refusal) = Box::pin(require_tenant(shared, tenant)).await {
        let release = |it: Option<Hold>| Ok(it.map(|it| Hold { phase: Phase::Released, ..it }));
        Box::pin(table(shared, tenant).update(&key(&hold.id), release)).await?;
        return Err(refusal);
    }
    ledger::record(shared, tenant, &hold).await?;
    let unknown_user_ids = unknown_users::find(shared, tenant, named.into_iter().collect()).await;
    Ok(Reply::json(202, &LegalHold { unknown_user_ids, ..LegalHold::new(hold, &scope) }))
}

async fn release(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    let (actor, id) = (call.actor()?, call.path(0)?);
    let action = Action { name: ledger::RELEASE_ACTION.into(), by: actor.user, ts_ms: unix_ms() };
    let release = |hold: Option<Hold>| {
        let mut hold = hold.filter(|it| it.phase != Phase::Released).ok_or_else(not_found)?;
        hold.unaudited.push(action.clone());
        Ok(Some(Hold { name: String::new(), phase: Phase::Released, ..hold }))
    };
    table(shared, &actor.tenant).update(&key(id), release).await?;
    ledger::record_release(shared, &actor.tenant, id, action.ts_ms).await;
    Ok(Reply::empty())
}

async fn describe(shared: &Shared, tenant: &TenantId, hold: Hold) -> Result<LegalHold, Refusal> {
    let scope = Scope::of(shared, tenant, &hold.id).await?;
    let lost = Catalogue::new(shared, tenant, &hold.id).lost(LOST_OBJECTS_MAX).await?;
    let lost_objects = (!lost.is_empty()).then(|| Vec::from_iter(lost));
    Ok(LegalHold { lost_objects, ..LegalHold::new(hold, &scope) })
}

impl LegalHold {
    fn new(hold: Hold, scope: &Scope) -> Self {
        Self {
            state: if hold.is_placing() { LegalHoldState::Placing } else { LegalHoldState::Active },
            legal_hold_id: hold.id,
            name: hold.name,
            confidential: hold.is_confidential,
            placed_ms: hold.placed_ms,
            tenant: hold.is_whole_tenant,
            subjects: scope.users.keys().map(ToString::to_string).collect(),
            conversation_ids: scope.conversations.iter().map(ToString::to_string).collect(),
            lost_objects: None,
            unknown_user_ids: None,
        }
    }
}

impl PlaceLegalHold {
    /// Validates the request. The job skips conversations that belong to another tenant.
    fn scope(&self, world: &World, tenant: &TenantId) -> Result<Scope, Refusal> {
        let Self { name, user_ids, conversation_ids, .. } = self;
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.chars().any(is_unprintable) {
            return Err(bad_request("name: 1..255 bytes, without control characters"));
        }
        let has_ids = !user_ids.is_empty() || !conversation_ids.is_empty();
        if self.tenant && has_ids {
            return Err(bad_request(
                "tenant: cannot be combined with user_ids or conversation_ids",
            ));
        }
        if !self.tenant && !has_ids {
            return Err(bad_request(
                "user_ids, conversation_ids or tenant: one of them is required",
            ));
        }
        let user = |text: &String| {
            let user = UserId::new(text).ok().filter(|user| !user.is_erased())?;
            Some((Subject::of(tenant, &user), world.user_stream_id(tenant, &user)?))
        };
        let zone = world.zone_of(tenant).map(|zone| zone.id);
        let conversation = |text: &String| {
            let id = text.parse::<ConversationId>().ok()?;
            (id.kind.is_chat() && Some(id.shard.zone) == zone && world.has_shard(&id.shard))
                .then_some(id)
        };
        let invalid = |field| bad_request(format!("{field}: expected at most {IDS_MAX} valid ids"));
        let users: Option<BTreeMap<_, _>> = user_ids.iter().map(user).collect();
        let conversations: Option<BTreeSet<_>> =
            conversation_ids.iter().map(conversation).collect();
        Ok(Scope {
            users: users
                .filter(|_| user_ids.len() <= IDS_MAX)
                .ok_or_else(|| invalid("user_ids"))?,
            conversations: conversations
                .filter(|_| conversation_ids.len() <= IDS_MAX)
                .ok_or_else(|| invalid("conversation_ids"))?,
            is_whole_tenant: self.tenant,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_scope_fits_into_a_table_entry_and_a_larger_one_is_rejected() {
        let (world, tenant) = (World::default_world(), TenantId::new("demo").unwrap());
        let user = |n| UserId::new(format!("user-{n}")).unwrap();
        let direct = |n| world.direct_id(&tenant, &user(0), &user(n)).unwrap().to_string();
        let scope = |users, conversations| {
            let request = PlaceLegalHold {
                name: "matter".into(),
                user_ids: (1..=users).map(|n| user(n).to_string()).collect(),
                conversation_ids: (1..=conversations).map(direct).collect(),
                tenant: false,
                confidential: false,
            };
            request.scope(&world, &tenant).map(|scope| serde_json::to_string(&scope).unwrap())
        };
        let largest = scope(IDS_MAX, IDS_MAX).unwrap();
        assert!(largest.len() <= 128 << 10 && !largest.contains("user-"));
        assert!(scope(IDS_MAX + 1, 0).unwrap_err().message.starts_with("user_ids:"));
        assert!(scope(0, IDS_MAX + 1).unwrap_err().message.starts_with("conversation_ids:"));
    }
}
