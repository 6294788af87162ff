//! The log keeps text that has since been deleted, replaced, expired or erased. Changes from before
//! the start of an export are therefore replaced with their current form from the projections.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use service::pools::WeightedLru;
use store::{Store, StoreError};
use wire::change::{Change, Event, Recorded, Setting};
use wire::{ConversationId, Durability, ShardId, UserId};

const PAGE_CHANGES: usize = 256;
/// Maximum number of pages and their events that one shard's reader caches.
const CACHED_MAX: usize = 16_384;

/// The current form of a change is unavailable. Nothing was exported for it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BacklogError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("change {1} of {0} is not projected")]
    Missing(ConversationId, u64),
}

pub(crate) struct Backlog {
    store: Arc<dyn Store>,
    shard: ShardId,
    /// The store of the region that serves the shard. Other regions may lack a recent deletion.
    source: Option<Arc<dyn Store>>,
    pages: WeightedLru<ConversationId, Page>,
}

struct Page {
    vers: Range<u64>,
    /// The current events by `ver`, without the messages that are the same as in the log.
    events: BTreeMap<u64, Event>,
    is_closed: bool,
}

impl Backlog {
    pub(crate) fn new(store: Arc<dyn Store>, shard: ShardId) -> Self {
        Self { store, shard, source: None, pages: WeightedLru::new(CACHED_MAX) }
    }

    pub(crate) fn clear(&mut self) {
        self.pages.clear();
        self.source = None;
    }

    /// Returns the change to export instead of this one, if any.
    pub(crate) async fn current(
        &mut self,
        change: &Change,
    ) -> Result<Option<Change>, BacklogError> {
        let Change { conversation, ver, epoch, ts_ms, .. } = *change;
        let cached = self.pages.pop(&conversation);
        let page = match cached.filter(|page| page.vers.contains(&ver)) {
            Some(page) => page,
            None => Box::pin(Page::read(&*self.source().await?, conversation, ver)).await?,
        };
        let event =
            if page.is_closed { Some(Event::hidden()) } else { page.events.get(&ver).cloned() };
        let weight = page.events.len() + 1;
        self.pages.put(conversation, page, weight);
        Ok(event.map(|event| Change { conversation, ver, epoch, ts_ms, event }))
    }

    async fn source(&mut self) -> Result<Arc<dyn Store>, StoreError> {
        if self.source.is_none() && self.shard.durability == Durability::Region {
            let acting = self.store.lease(self.shard).await?.acting;
            self.source = acting.map(|acting| self.store.at(acting.region));
        }
        Ok(self.source.as_ref().unwrap_or(&self.store).clone())
    }
}

impl Page {
    async fn read(store: &dyn Store, id: ConversationId, ver: u64) -> Result<Self, BacklogError> {
        let (rows, changes) =
            tokio::try_join!(store.conversation(id), store.changes(id, ver - 1, PAGE_CHANGES))?;
        let rows = rows.unwrap_or_default();
        if rows.closed.is_some() {
            return Ok(Self { vers: 0..u64::MAX, events: BTreeMap::new(), is_closed: true });
        }
        let end = changes.last().ok_or(BacklogError::Missing(id, ver))?.ver + 1;
        let settings: Vec<Setting> = rows.settings.into_iter().map(|row| row.setting).collect();
        let visible = visible_targets(store, id, &changes).await?;
        let events = changes.into_iter().map(Recorded::into_change).filter_map(|change| {
            Some((change.ver, current_event(change.event, &settings, &visible)?))
        });
        Ok(Self { vers: ver..end, events: events.collect(), is_closed: false })
    }
}

/// Returns the seqs of the messages that these changes react to and that are not deleted.
async fn visible_targets(
    store: &dyn Store,
    id: ConversationId,
    changes: &[Recorded],
) -> Result<Vec<u64>, StoreError> {
    let target =
        |it: &Recorded| if let Event::Reacted(it) = &it.event { Some(it.seq) } else { None };
    let mut seqs: Vec<u64> = changes.iter().filter_map(target).collect();
    seqs.sort_unstable();
    seqs.dedup();
    let targets = store.messages_at(id, &seqs).await?;
    let messages = targets.iter().filter_map(|change| change.event.message());
    Ok(messages.filter(|message| !message.is_deleted()).map(|message| message.seq).collect())
}

/// Removes the outdated content that a projected event has until it is scrubbed. Returns `None` for
/// a message that has never changed.
fn current_event(mut event: Event, settings: &[Setting], visible: &[u64]) -> Option<Event> {
    if let Event::Message(message) = &event {
        let has_changed =
            message.revision.is_some() || message.draft.mentions.iter().any(UserId::is_erased);
        return has_changed.then_some(event);
    }
    if matches!(&event, Event::Reacted(reacted) if !visible.contains(&reacted.seq)) {
        return Some(Event::hidden());
    }
    for current in settings.iter().filter(|setting| setting.is_content()) {
        if let (Event::Created(created), Setting::Name(name)) = (&mut event, current) {
            created.name = Some(name.clone());
        } else if let Event::SettingsChanged(changed) = &mut event {
            let former = changed.settings.iter_mut().filter(|it| it.kind() == current.kind());
            former.for_each(|setting| setting.clone_from(current));
        }
    }
    Some(event)
}
