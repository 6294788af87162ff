//! Shares recent history pages between sessions. When an edge fails, its clients reconnect together
//! and are all missing the same messages.
//!
//! The home is queried once per page. Concurrent requests wait for that response. Later requests,
//! at any edge of the region, find the page in the [region cache](region_cache). Pages start at
//! multiples of [`PAGE_ALIGNMENT`] so that nearby positions map to the same page.
//!
//! A page contains the text as of its version. It is used only if this edge knows of no later edit
//! or deletion in the conversation.

use std::sync::Arc;

use region_cache::PageKey;
use tokio::sync::watch;
use wire::change::{Change, Event};
use wire::command::{Answer, Query, Refusal};
use wire::stream::FromOwner;
use wire::version::STAMP;
use wire::{ConversationId, ConversationKind, TenantId, codec};

use super::Backfills;
use super::flights::{Flight, Key, Page};
use super::gap::{Gap, Part};
use super::job::PAGE_SIZE;
use crate::admission::page_memory::Reservation;

/// Half a page, so that at least half of each page is new to the session.
const PAGE_ALIGNMENT: u64 = PAGE_SIZE as u64 / 2;
/// Maximum number of attempts. A shared page may be too old, in which case it is fetched again.
const ATTEMPTS_MAX: usize = 3;

/// Fetches up to `limit` entries of the gap from a shared page. Returns `None` if no shared page
/// fits, and the caller must query the home itself. The session that starts a fetch is charged for
/// the whole page. The result includes [`Page::text_ver`].
pub(super) async fn fetch(
    backfills: &Arc<Backfills>,
    tenant: &TenantId,
    conversation: ConversationId,
    gap: Gap,
    limit: u16,
    reservation: Option<&Reservation>,
) -> Option<Result<(Answer, Option<u64>), Refusal>> {
    let (epoch, min_ver) = backfills.route.interest(&conversation, |interest| {
        interest.epoch(&conversation).zip(interest.oldest_current_ver(&conversation))
    })?;
    let (has_changes, after) = match gap {
        Gap::Messages { after, .. } => (false, after),
        Gap::Changes { after } => (true, after),
    };
    let key =
        Key { conversation, epoch, has_changes, from: after / PAGE_ALIGNMENT * PAGE_ALIGNMENT };
    for _ in 0..ATTEMPTS_MAX {
        let (Flight { number, mut page }, sender) = backfills.pages.join(&key);
        let payer = reservation.filter(|_| sender.is_some());
        match sender {
            // Fetch in a separate task, so that a slow session cannot delay the others.
            Some(sender) => {
                let flight = run_flight(
                    backfills.clone(),
                    tenant.clone(),
                    key.clone(),
                    number,
                    gap,
                    min_ver,
                    sender,
                );
                backfills.env.tasks.spawn_until_stop("page", flight);
            }
            None => count_source("shared"),
        }
        let page = page.wait_for(Option::is_some).await.ok()?.clone()?;
        if let (Some(payer), Ok(answer)) = (payer, &page.answer) {
            payer.charge(size_of_page(answer));
        }
        match &page.answer {
            Err(refusal) => return Some(Err(refusal.clone())),
            Ok(answer) if is_older_than(answer, min_ver) => backfills.pages.remove(&key, number),
            Ok(answer) => match gap.extract(answer, limit, page.is_fresh) {
                Part::Found(part) => return Some(Ok((part, page.text_ver))),
                Part::OutOfRange => return None,
                Part::Stale => backfills.pages.remove(&key, number),
            },
        }
    }
    None
}

fn is_older_than(page: &Answer, ver: u64) -> bool {
    matches!(page, Answer::History { head_ver, .. } | Answer::Changes { head_ver, .. } if *head_ver < ver)
}

/// Loads a page, passes it to all waiters, and stores it in the region cache.
async fn run_flight(
    backfills: Arc<Backfills>,
    tenant: TenantId,
    key: Key,
    number: u64,
    gap: Gap,
    min_ver: u64,
    sender: watch::Sender<Option<Arc<Page>>>,
) {
    let page = Arc::new(load_page(&backfills, &tenant, &key, gap, min_ver).await);
    sender.send_replace(Some(page.clone()));
    if page.is_fresh
        && let Ok(answer) = &page.answer
    {
        // The flight stays joinable until the page is in the region cache.
        cache_put(&backfills, &tenant, &key, answer, page.text_ver).await;
    }
    backfills.pages.remove(&key, number);
}

/// Counts the source of a page.
pub(super) fn count_source(from: &'static str) {
    metrics::counter!("hearth_edge_pages_total", "source" => from).increment(1);
}

/// Reads a page from the region cache, or else from the home.
async fn load_page(
    backfills: &Arc<Backfills>,
    tenant: &TenantId,
    key: &Key,
    gap: Gap,
    min_ver: u64,
) -> Page {
    if let Some((answer, text_ver)) = cache_get(backfills, tenant, key).await
        && !is_older_than(&answer, min_ver)
        && matches!(gap.extract(&answer, 1, false), Part::Found(_))
    {
        count_source("region");
        return Page { answer: Ok(answer), is_fresh: false, text_ver };
    }
    count_source("home");
    let query = match gap {
        Gap::Messages { .. } => {
            Query::History { before: None, after: Some(key.from), limit: PAGE_SIZE, notes: false }
        }
        Gap::Changes { .. } => Query::Changes { after_ver: key.from, limit: PAGE_SIZE },
    };
    // Query on the edge's own behalf. The session is attached, so the owner has already confirmed
    // its membership.
    let answer = backfills.route.query(key.conversation, None, query).await;
    let text_ver = match &answer {
        Ok(page) => find_text_ver(backfills, key.conversation, page).await,
        Err(_) => None,
    };
    Page { answer, is_fresh: true, text_ver }
}

/// Returns [`Page::text_ver`] for a group or channel. The owner takes a page's head before it reads
/// the messages, so an edit can be newer.
async fn find_text_ver(backfills: &Backfills, id: ConversationId, page: &Answer) -> Option<u64> {
    if !matches!(id.kind, ConversationKind::Group | ConversationKind::Channel) {
        return None;
    }
    let (head_ver, has_edits) = match page {
        Answer::History { messages, head_ver, .. } => {
            (*head_ver, messages.iter().any(|it| is_edited(it)))
        }
        Answer::Changes { changes, head_ver } => {
            (*head_ver, changes.iter().any(|it| is_edited(&it.change)))
        }
        _ => return None,
    };
    if !has_edits {
        return Some(head_ver);
    }
    let answer = backfills.route.query(id, None, Query::confirmed_heads()).await;
    let Ok(Answer::History { head_ver: later_ver, .. }) = answer else { return None };
    Some(head_ver.max(later_ver))
}

fn is_edited(change: &Change) -> bool {
    if let Event::Revised(revised) = &change.event {
        return !revised.message.is_deleted();
    }
    change.event.message().is_some_and(|it| it.revision.is_some() && !it.is_deleted())
}

/// Returns the page's key in the region cache. It includes the stamp, because the cache may
/// outlive an upgrade.
fn cache_key(backfills: &Backfills, tenant: &TenantId, key: &Key) -> PageKey {
    let Key { conversation, epoch, has_changes, from } = key;
    let kind = if *has_changes { "changes" } else { "messages" };
    // The cache may outlive a restore, and have changes from after the backup in the same epoch.
    let era = backfills.env.restore_of(tenant).unwrap_or_default().era;
    let page = format!("{kind}/{from}/{}/{STAMP}", epoch.0.max(era.floor().0));
    PageKey { tenant: tenant.clone(), conversation: *conversation, page }
}

/// Returns whether this region is in the conversation's zone. User content must not be stored
/// elsewhere.
fn may_store_here(backfills: &Backfills, key: &Key) -> bool {
    let zone = backfills.env.world.zone(key.conversation.shard.zone);
    zone.is_some_and(|zone| zone.regions.contains(&backfills.env.node.region))
}

async fn cache_get(
    backfills: &Backfills,
    tenant: &TenantId,
    key: &Key,
) -> Option<(Answer, Option<u64>)> {
    if !may_store_here(backfills, key) {
        return None;
    }
    let state = backfills.region.state(tenant)?;
    let page = state.page(&cache_key(backfills, tenant, key)).await.ok()??;
    match FromOwner::from_bytes(&page) {
        Ok(FromOwner::Reply { rid, result: Ok(answer) }) => {
            Some((answer, (rid > 0).then_some(rid)))
        }
        _ => None,
    }
}

async fn cache_put(
    backfills: &Backfills,
    tenant: &TenantId,
    key: &Key,
    answer: &Answer,
    text_ver: Option<u64>,
) {
    let is_empty = match answer {
        Answer::History { messages, .. } => messages.is_empty(),
        Answer::Changes { changes, .. } => changes.is_empty(),
        _ => true,
    };
    let state =
        backfills.region.state(tenant).filter(|_| !is_empty && may_store_here(backfills, key));
    if let Some(state) = state {
        // A cached reply needs no request ID, so that field carries `text_ver`.
        let rid = text_ver.unwrap_or(0);
        let bytes = FromOwner::Reply { rid, result: Ok(answer.clone()) }.to_bytes();
        // If this fails, other edges query the home.
        _ = state.put_page(&cache_key(backfills, tenant, key), bytes).await;
    }
}

/// Returns the encoded size of a page in bytes.
pub(super) fn size_of_page(answer: &Answer) -> usize {
    match answer {
        Answer::History { messages, notes, .. } => codec::size(&(messages, notes)),
        Answer::Changes { changes, .. } => codec::size(changes),
        _ => 0,
    }
}
