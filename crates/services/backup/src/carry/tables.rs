//! The rule for the tables of services, and for the entries in users' streams. Every key gets its
//! last value, unless it is listed here.

use std::collections::{BTreeMap, BTreeSet};

use conversation::sequencer::Conversation;
use service::staff::{self, Staff};
use service::{legal_holds, revocations, table};
use wire::change::{Change, Stored, StreamPosition};
use wire::command::{Actor, MeshCommand, TableWrite};
use wire::{ConversationId, ConversationKind, Era};

use super::tally::{Effect, Tally};
use super::writer::Writer;
use crate::zone::retry;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Every key gets its last value, or is deleted.
    Carried,
    /// A new key is new content. The others get their last value, unless they were deleted.
    Content,
    /// The values refer to the lost history, so only deletions are carried.
    Deletions,
    /// The table follows the log or runs a job, and continues from the restored point.
    Progress,
}

/// The exceptions, by the start of a table's name, or of a key in a user's stream.
const RULES: [(Rule, &[&str]); 4] = [
    (Rule::Content, &["accounts/users/", "reports", "evidence"]),
    (Rule::Deletions, &["accounts/names/", "takeouts", "hooks/dead/", wire::mqtt::SESSION_PREFIX]),
    (
        Rule::Progress,
        &[
            "audit",
            "chats/",
            "decision-outbox",
            "erasure",
            "external-ids/",
            "hooks/aliases",
            "hooks/cursors",
            "hooks/digests",
            "hooks/erasures",
            "hooks/errors",
            "hooks/resends",
            "kept-reports/",
            "losses",
            "media/",
            "pending-evidence",
            "restore",
            "retention-dates",
            "search/",
            "uncompacted",
            conversation::scrub::ZONE_TABLE,
        ],
    ),
    (
        Rule::Progress,
        &[
            "sign-in/complete",
            conversation::inbox::NEW_GROUP_PREFIX,
            wire::mqtt::CLAIM_KEY,
            "push/digest",
            "push/retries",
            "push/state",
        ],
    ),
];

impl Rule {
    pub(super) fn of(id: ConversationId, stored: &Stored) -> Self {
        // The entry in a direct conversation names a new one.
        if id.kind.is_chat() {
            return Self::Progress;
        }
        let name = name_of(stored);
        let listed = RULES.iter().find(|(_, starts)| starts.iter().any(|it| name.starts_with(it)));
        listed.map_or(Self::Carried, |(rule, _)| *rule)
    }
}

fn name_of(stored: &Stored) -> &str {
    if stored.table.is_empty() { &stored.key } else { &stored.table }
}

/// Returns the name under which a restore counts a write, or `None` if it only accompanies others.
pub(super) fn kind(stored: &Stored) -> Option<&'static str> {
    match name_of(stored).split('/').next()? {
        legal_holds::TABLE => {
            let is_hold = stored.key.starts_with(legal_holds::HOLD_PREFIX);
            (is_hold && compliance::later::protects(stored)).then_some("holds")
        }
        revocations::INDEX => (stored.table != revocations::INDEX).then_some("token_revocations"),
        service::suspensions::TABLE => stored.key.contains('/').then_some("suspensions"),
        "attestation-keys" => None,
        "retention" => Some("retention_policies"),
        _ => Some("other_records"),
    }
}

/// The last later write of a key.
pub(super) struct Write {
    pub(super) stored: Stored,
    /// A key moves only to a deeper part of its table.
    order: (Era, u32, StreamPosition),
    ts_ms: u64,
    was_deleted: bool,
}

impl Write {
    pub(super) fn new(change: &Change, stored: Stored) -> Self {
        let order = (Era::of(change.epoch), change.conversation.part().depth(), stored.since);
        Self { was_deleted: stored.value.is_none(), stored, order, ts_ms: change.ts_ms }
    }

    pub(super) fn merge(self, other: Self) -> Self {
        let was_deleted = self.was_deleted || other.was_deleted;
        Self { was_deleted, ..if other.order > self.order { other } else { self } }
    }
}

/// Carries the writes of a table or a user's stream. `root` is its state.
pub(super) async fn carry(
    writer: &Writer<'_>,
    root: &mut Conversation,
    actor: &Actor,
    writes: BTreeMap<String, Write>,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    let (id, mut writes) = (root.id(), Vec::from_iter(writes.into_values()));
    let mut present = BTreeSet::new();
    if id.kind == ConversationKind::Registry
        && writes.first().is_some_and(|it| Rule::of(id, &it.stored) == Rule::Content)
    {
        let entries = retry(|| table::stored_entries(&*writer.store, id)).await?;
        present.extend(entries.into_iter().map(|stored| stored.key));
    }
    writes.sort_by_key(|write| write.order);
    let mut parts = BTreeMap::new();
    for Write { mut stored, ts_ms, was_deleted, .. } in writes {
        match Rule::of(id, &stored) {
            Rule::Content | Rule::Deletions if was_deleted => stored.value = None,
            Rule::Content if present.contains(&stored.key) => {}
            Rule::Carried => {}
            Rule::Content | Rule::Deletions | Rule::Progress => continue,
        }
        if stored.table == staff::TABLE {
            Box::pin(drop_lost_admins(writer, &mut stored)).await?;
        }
        let kind = kind(&stored);
        let Stored { table, key, value, expires_ms, .. } = stored;
        let etag = rand::random::<u64>() | 1;
        let write =
            TableWrite { table, key, value, etag, if_match: None, expires_ms, may_split: true };
        let command = MeshCommand::Write(write);
        let mut effect = writer.decide(root, actor, command.clone(), ts_ms).await?;
        while let Effect::Redirected(child) = effect {
            let mut state = match parts.remove(&child) {
                Some(state) => state,
                None => Box::pin(writer.load(child)).await?,
            };
            effect = writer.decide(&mut state, actor, command.clone(), ts_ms).await?;
            parts.insert(child, state);
        }
        tally.count(kind, effect);
    }
    Ok(())
}

/// An admin whose account is lost must not keep the operator from appointing another.
async fn drop_lost_admins(writer: &Writer<'_>, stored: &mut Stored) -> anyhow::Result<()> {
    let Some(value) = &stored.value else { return Ok(()) };
    let mut staff: Staff = serde_json::from_slice(value)?;
    for admin in Vec::from_iter(staff.admins().cloned()) {
        if writer.is_lost_account(&stored.tenant, &admin).await? {
            staff.assign(&admin, &[], 0)?;
        }
    }
    stored.value = Some(serde_json::to_vec(&staff)?.into());
    Ok(())
}
