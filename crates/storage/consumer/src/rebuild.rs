//! Rebuilds log frames from the projections after the log has been trimmed
//! ([`conversation::rebuild`]). A scan of all conversations finds those that may have a change in
//! the gap, and each of them is read from the start of the gap.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use conversation::log::LogFrame;
use conversation::rebuild::{FrameRebuilder, Gap};
use store::{ConversationRef, Store, StoreError};
use wire::{ConversationId, Position};

/// A committed row that is missing for this long is assumed to have been trimmed.
pub const REBUILD_AFTER: Duration = Duration::from_secs(5);
const CHANGES_PER_READ: usize = 256;

/// Produces the frames for one gap in the log, in the order in which the scan finds their
/// conversations.
pub struct Rebuild {
    store: Arc<dyn Store>,
    gap: Gap,
    candidates: VecDeque<ConversationRef>,
    scan: ScanState,
    /// The scanned conversations whose receipts are still to be read. Stored receipts have no log
    /// position, so those of every conversation are read.
    pending_receipts: VecDeque<ConversationId>,
    reading: Option<Reading>,
    frames: VecDeque<LogFrame>,
    /// The number of frames produced so far.
    count: u64,
}

#[derive(Clone, Copy)]
enum ScanState {
    NotStarted,
    ResumeAfter(ConversationId),
    Finished,
}

/// The state of the conversation that is being read.
struct Reading {
    conversation: ConversationId,
    rebuilder: FrameRebuilder,
    /// All changes up to this version have been read.
    ver: u64,
    /// The last version to read.
    head_ver: u64,
}

/// The reason why the next frame cannot be rebuilt now.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("change {ver} of {conversation} is missing")]
    Missing { conversation: ConversationId, ver: u64 },
}

impl Rebuild {
    /// Starts a rebuild from the projections in `store`.
    pub fn new(store: Arc<dyn Store>, gap: Gap) -> Self {
        tracing::warn!(
            shard = %gap.shard,
            from = gap.from.0,
            until = gap.until.0,
            "log rows were trimmed, rebuilding them from the projections"
        );
        metrics::counter!("hearth_consumer_rebuilds_total").increment(1);
        let (candidates, pending_receipts, frames) =
            (VecDeque::new(), VecDeque::new(), VecDeque::new());
        Self {
            store,
            gap,
            candidates,
            scan: ScanState::NotStarted,
            pending_receipts,
            reading: None,
            frames,
            count: 0,
        }
    }

    /// Returns the log position at which the consumer resumes after the last rebuilt frame.
    pub fn end(&self) -> Position {
        self.gap.end()
    }

    /// Returns the next frame, or `None` at the end. It can be called again after an error without
    /// skipping anything. Not cancel safe: dropping the future may lose frames, so start a new
    /// rebuild in that case.
    pub async fn next(&mut self) -> Result<Option<LogFrame>, RebuildError> {
        loop {
            if let Some(frame) = self.frames.pop_front() {
                self.count += 1;
                return Ok(Some(frame));
            }
            if self.reading.is_some() {
                self.read_next_page().await?;
            } else if let Some(&candidate) = self.candidates.front() {
                self.reading = Some(self.begin(candidate).await?);
                self.candidates.pop_front();
            } else if let Some(&id) = self.pending_receipts.front() {
                let mut receipts = self.store.reads(id, None).await?;
                receipts.extend(self.store.delivered(id, None).await?);
                self.frames.extend(self.gap.receipt_frames(receipts));
                self.pending_receipts.pop_front();
            } else if !self.scan_page().await? {
                tracing::info!(
                    shard = %self.gap.shard,
                    frames = self.count,
                    "finished rebuilding trimmed log rows"
                );
                return Ok(None);
            }
        }
    }

    /// Scans one page of conversations. Returns `false` if the scan is already complete.
    async fn scan_page(&mut self) -> Result<bool, StoreError> {
        let after = match self.scan {
            ScanState::NotStarted => None,
            ScanState::ResumeAfter(after) => Some(after),
            ScanState::Finished => return Ok(false),
        };
        let page = self.store.conversations(self.gap.shard, after).await?;
        self.scan = page.next.map_or(ScanState::Finished, ScanState::ResumeAfter);
        self.pending_receipts
            .extend(page.found.iter().map(|candidate| candidate.head.conversation));
        self.candidates.extend(
            page.found
                .into_iter()
                .filter(|candidate| candidate.moved || self.gap.may_contain(&candidate.head)),
        );
        Ok(true)
    }

    /// Finds the version at which to start reading a conversation. A moved conversation is read
    /// from its beginning. For others, it steps back page by page until a page begins before the
    /// gap. The messages before the gap are not read, because they may be in cold history.
    async fn begin(&self, candidate: ConversationRef) -> Result<Reading, StoreError> {
        let (conversation, head_ver) = (candidate.head.conversation, candidate.head.head_ver);
        let mut ver = if candidate.moved { 0 } else { head_ver };
        while ver > 0 {
            let count = ver.min(CHANGES_PER_READ as u64);
            ver -= count;
            let page = self.store.change_entries(conversation, ver, count as usize).await?;
            let earlier = page.iter().take_while(|entry| self.gap.is_before(entry.at)).count();
            if earlier > 0 {
                ver += earlier as u64;
                break;
            }
        }
        Ok(Reading { conversation, rebuilder: FrameRebuilder::new(conversation), ver, head_ver })
    }

    async fn read_next_page(&mut self) -> Result<(), RebuildError> {
        let Some(reading) = &mut self.reading else { return Ok(()) };
        let Reading { conversation, ver, head_ver, .. } = *reading;
        let remaining = usize::try_from(head_ver - ver).unwrap_or(usize::MAX);
        if remaining > 0 {
            let page = self
                .store
                .placed_changes(conversation, ver, remaining.min(CHANGES_PER_READ))
                .await?;
            if page.is_empty() {
                return Err(RebuildError::Missing { conversation, ver: ver + 1 });
            }
            for (at, change) in page {
                reading.ver = change.ver;
                self.frames.extend(reading.rebuilder.push(&self.gap, at, change));
            }
        }
        if reading.ver >= head_ver
            && let Some(reading) = self.reading.take()
        {
            self.frames.extend(reading.rebuilder.finish());
        }
        Ok(())
    }
}
