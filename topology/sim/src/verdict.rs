//! Checks the invariants of a run and computes its statistics.
//!
//! The shared checker covers acks, ordering, gaps and epochs. This module also checks that no user
//! received a message without permission, that the logs are complete, stored at quorum and
//! projected ([`durable`]), that no data is stored outside its zone, that service continued
//! (`liveness`), that no task panicked, and that the number of tasks stayed bounded.

mod agreements;
mod amendments;
pub mod durable;
pub mod figures;
mod liveness;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use topology::World;
use wire::change::{Change, Event, Recorded, Setting};
use wire::command::MessageAnnotations;
use wire::{ConversationId, ShardId, UserId};

use self::durable::Frames;
use crate::cluster::Cluster;
use crate::fault::Fault;
use crate::ledger::{GuestDelivery, Ledger};
use crate::machine;
use crate::observe::{OBSERVE_INTERVAL, Observer, millis, panicked};
use crate::outcome::Outcome;
use crate::panics;
use crate::salvage;
use crate::scenario::Scenario;
use crate::workload::operations::Invitations;
use crate::workload::{SimConversation, marker};

/// Maximum number of tasks on one node. Scenarios have few clients, so more indicates a leak.
const TASKS_MAX: usize = 4_000;
/// Maximum amount by which a message's timestamp may be ahead of the true time.
const FUTURE_MAX: Duration = Duration::from_secs(120);
/// Time allowed for reading the logs of all conversations.
const READ_LOGS_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of changes read per conversation.
const CHANGES_MAX: usize = 16_000;

/// Every change of every conversation, read from the store.
pub type Logs = BTreeMap<ConversationId, Vec<Change>>;

/// The reactions and threads that history shows in every conversation.
pub type Annotations = BTreeMap<ConversationId, Vec<MessageAnnotations>>;

/// The data from which the verdict is computed.
pub struct Evidence<'a> {
    pub scenario: &'a Scenario,
    /// The seed of the run.
    pub seed: u64,
    /// The cluster at the end of the run.
    pub cluster: &'a Cluster,
    /// The record of client activity.
    pub ledger: &'a Ledger,
    /// The recovery measurements.
    pub observer: &'a Observer,
    pub conversations: &'a [SimConversation],
    /// The history of each conversation, from the store.
    pub logs: &'a Logs,
    /// The rows of each shard log.
    pub frames: &'a Frames,
    pub annotations: &'a Annotations,
    /// The guests' invitations.
    pub invitations: &'a Invitations,
    /// Each fault with its start and end time, measured from the start of the run.
    pub spans: &'a [(Fault, Duration, Duration)],
    /// Start of the load, in virtual milliseconds since the start of the run.
    pub origin_ms: u64,
}

/// Reads the conversations and shard logs from the store in their home regions. Retries until the
/// two agree, because a read cursor may still be moving. Unreadable logs are omitted from the
/// result.
///
/// # Errors
/// Fails if the replicas' machine is not running.
pub fn read_logs(
    cluster: &mut Cluster,
    world: &World,
    conversations: &[SimConversation],
) -> anyhow::Result<(Logs, Frames, Annotations)> {
    let end = cluster.now() + READ_LOGS_TIMEOUT;
    loop {
        let (logs, frames, annotations) = read_logs_once(cluster, world, conversations)?;
        // A late reaction can be projected between the reads of the log and of the annotations.
        let is_settled = durable::check(&frames, &logs, &cluster.store, world).is_empty()
            && logs
                .iter()
                .all(|(id, log)| amendments::check_shown(log, &annotations[id]).is_none());
        if is_settled || cluster.now() >= end {
            return Ok((logs, frames, annotations));
        }
        let retry_at = cluster.now() + OBSERVE_INTERVAL;
        while cluster.now() < retry_at {
            cluster.step();
        }
    }
}

/// Returns the shards that a conversation may have been in.
fn possible_shards(world: &World, conversation: &SimConversation) -> Vec<ShardId> {
    let original = conversation.id.shard;
    let regions = world
        .zone(original.zone)
        .map_or_else(|| vec![original.home], |zone| zone.homes().collect());
    regions.into_iter().map(|home| ShardId { home, ..original }).collect()
}

fn read_logs_once(
    cluster: &mut Cluster,
    world: &World,
    conversations: &[SimConversation],
) -> anyhow::Result<(Logs, Frames, Annotations)> {
    let runtime = cluster.store_runtime().context("the replicas are not running")?;
    let shards: BTreeSet<ShardId> = conversations
        .iter()
        .flat_map(|conversation| possible_shards(world, conversation))
        .collect();
    let read: Arc<Mutex<(Logs, Frames, Annotations)>> = Arc::default();
    for conversation in conversations {
        let (store, read, id) = (
            cluster.store.store(world.serving_home(&conversation.id.shard)),
            Arc::clone(&read),
            conversation.id,
        );
        runtime.spawn(async move {
            let reader = UserId::new("checker").expect("the ID is short and ASCII");
            if let Ok(changes) = store.changes(id, 0, CHANGES_MAX).await
                && let Ok(notes) = store.notes(id, 1, changes.len() as u64, &reader).await
            {
                read.lock().2.insert(id, notes);
                let changes = changes.into_iter().map(Recorded::into_change).collect();
                read.lock().0.insert(id, changes);
            }
        });
    }
    for shard in shards.iter().copied() {
        let (replicas, read) = (Arc::clone(&cluster.store), Arc::clone(&read));
        let home = world.serving_home(&shard);
        runtime.spawn(async move {
            if let Ok(frames) = durable::read(replicas, shard, home).await {
                read.lock().1.insert(shard, frames);
            }
        });
    }
    let end = cluster.now() + READ_LOGS_TIMEOUT;
    let is_read = |(logs, frames, _): &(Logs, Frames, Annotations)| {
        logs.len() == conversations.len() && frames.len() == shards.len()
    };
    while cluster.now() < end && !is_read(&read.lock()) {
        cluster.step();
    }
    let read = read.lock();
    Ok(read.clone())
}

/// Checks all invariants and returns the outcome, which lists the violations.
#[must_use]
pub fn evaluate(evidence: &Evidence<'_>) -> Outcome {
    let now_ms = millis(evidence.cluster.now());
    let broken = |invariant: &str, detail: String| {
        evidence.ledger.record_violation(invariant, now_ms, detail)
    };
    for conversation in evidence.conversations {
        if !evidence.logs.contains_key(&conversation.id) {
            broken("unreadable", format!("the log of {} could not be read", conversation.id));
        }
    }
    for log in evidence.logs.values() {
        check_contiguous(log).into_iter().for_each(|detail| broken("dense", detail));
        check_pin(log).into_iter().for_each(|detail| broken("pinned", detail));
    }
    let renames = evidence.ledger.renames();
    for (id, log) in evidence.logs {
        let renamed = renames.get(id).cloned().unwrap_or_default();
        agreements::check(log, &renamed).into_iter().for_each(|detail| broken("agreed", detail));
        salvage::check(log).into_iter().for_each(|detail| broken("overwritten", detail));
        let shown = evidence.annotations.get(id).map_or(&[][..], Vec::as_slice);
        amendments::check_shown(log, shown).into_iter().for_each(|it| broken("amended", it));
        let false_answers = evidence.ledger.false_answers(*id, log);
        false_answers.into_iter().for_each(|detail| broken("answered", detail));
    }
    let latest = machine::EPOCH.saturating_add(evidence.cluster.now()) + FUTURE_MAX;
    for change in evidence
        .logs
        .values()
        .filter_map(|changes| changes.iter().max_by_key(|change| change.ts_ms))
    {
        if u128::from(change.ts_ms) > latest.as_millis() {
            broken(
                "future",
                format!(
                    "{} at ver {} has a timestamp in the future",
                    change.conversation, change.ver
                ),
            );
        }
    }
    for conversation in evidence
        .conversations
        .iter()
        .filter(|conversation| !evidence.frames.contains_key(&conversation.id.shard))
    {
        broken("unreadable", format!("the log of {} could not be read", conversation.id.shard));
    }
    let world = &evidence.cluster.world;
    for (invariant, detail) in
        durable::check(evidence.frames, evidence.logs, &evidence.cluster.store, world)
    {
        broken(invariant, detail);
    }
    check_permissions(evidence).into_iter().for_each(|detail| broken("seen-by-a-stranger", detail));
    check_residency(evidence).into_iter().for_each(|detail| broken("residency", detail));
    for panic in panics::recorded().into_iter().chain(panicked(evidence.cluster)) {
        broken("panic", panic);
    }
    // With other faults, the owner may really have failed.
    if evidence.scenario.faults.iter().all(|planned| planned.fault.is_membership_fault()) {
        evidence
            .observer
            .illegitimate_takeovers
            .iter()
            .for_each(|detail| broken("usurped", detail.clone()));
    }
    liveness::check_takeovers(evidence).into_iter().for_each(|detail| broken("usurped", detail));
    liveness::check_waits(evidence).into_iter().for_each(|detail| broken("stalled", detail));
    let (tasks, node) = &evidence.observer.peak_tasks;
    if *tasks > TASKS_MAX {
        broken("unbounded", format!("{tasks} concurrent tasks on {node}"));
    }
    let (broken, counts) = evidence.ledger.close(now_ms);
    figures::outcome(evidence, broken, counts)
}

/// Checks that `ver` and `seq` increase by one and that epochs never decrease.
fn check_contiguous(changes: &[Change]) -> Option<String> {
    let (mut ver, mut seq, mut epoch) = (0, 0, wire::Epoch(0));
    for change in changes {
        let location = || format!("in {} at ver {}", change.conversation, change.ver);
        if change.ver != ver + 1 {
            return Some(format!("ver {ver} is followed by {} {}", change.ver, location()));
        }
        if change.epoch < epoch {
            return Some(format!(
                "epoch {} is followed by {} {}",
                epoch.0,
                change.epoch.0,
                location()
            ));
        }
        if let Event::Message(message) = &change.event {
            if message.seq != seq + 1 {
                return Some(format!("seq {seq} is followed by {} {}", message.seq, location()));
            }
            seq = message.seq;
        }
        (ver, epoch) = (change.ver, change.epoch);
    }
    None
}

/// Checks that a conversation does not move automatically once somebody has chosen its home.
fn check_pin(changes: &[Change]) -> Option<String> {
    let chooses_home = |change: &Change| match &change.event {
        Event::Created(created) => change.conversation.kind.has_roles() && !created.follows_members,
        Event::MovedOut(out) => out.followed_ms.is_none(),
        Event::SettingsChanged(changed) => {
            matches!(changed.settings[..], [Setting::HomePin { is_pinned: true, .. }])
        }
        _ => false,
    };
    let moved =
        changes.iter().skip_while(|it| !chooses_home(it)).find(|it| is_automatic_move(it))?;
    Some(format!("{} left its chosen home at ver {}", moved.conversation, moved.ver))
}

fn is_automatic_move(change: &Change) -> bool {
    matches!(&change.event, Event::MovedOut(out) if out.followed_ms.is_some())
}

/// Checks that guests received only messages from their memberships, or earlier history after an
/// invitation.
fn check_permissions(evidence: &Evidence<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for GuestDelivery { user, conversation, ver, epoch, at_ms } in
        evidence.ledger.guest_deliveries()
    {
        let Some(log) = evidence.logs.get(&conversation) else { continue };
        // If the change was lost with its region, the log no longer shows the membership at that
        // time.
        let is_lost = log.iter().any(|change| change.ver <= ver && change.epoch > epoch);
        if is_lost || is_member_at(log, &user, ver) {
            continue;
        }
        // A member may read the history from before they joined.
        if !evidence.invitations.was_invited(&user, conversation, 0..=at_ms)
            || !joins_after(log, &user, ver)
        {
            violations.push(format!("{user} received ver {ver} of {conversation} as a non-member"));
        }
    }
    violations
}

fn is_member_at(log: &[Change], user: &UserId, ver: u64) -> bool {
    let mut is_member = false;
    for change in log.iter().take_while(|change| change.ver <= ver) {
        match &change.event {
            Event::Created(created) => {
                is_member = created.members.iter().any(|(member, _)| member == user)
            }
            Event::MembersChanged(changed) => {
                is_member |= changed.added.iter().any(|(member, _)| member == user);
                is_member &= !changed.removed.contains(user);
            }
            _ => {}
        }
    }
    is_member
}

fn joins_after(log: &[Change], user: &UserId, ver: u64) -> bool {
    let later = log.iter().filter(|change| change.ver > ver);
    let joins = |change: &Change| match &change.event {
        Event::MembersChanged(changed) => changed.added.iter().any(|(member, _)| member == user),
        _ => false,
    };
    later.into_iter().any(joins)
}

/// Checks that no replica outside a zone contains the marker of the zone's messages.
fn check_residency(evidence: &Evidence<'_>) -> Vec<String> {
    let world = &evidence.scenario.world;
    let mut outside = Vec::new();
    for tenant in &world.tenants {
        let Some(zone) = world.zone(tenant.zone) else { continue };
        let needle = marker(world, &tenant.id);
        for region in world.regions.iter().filter(|region| !zone.regions.contains(&region.id)) {
            if evidence.cluster.store.contains_bytes(region.id, needle.as_bytes()) {
                outside.push(format!("data of zone {} is stored in {}", zone.name, region.name));
            }
        }
    }
    outside
}
