//! Rebuilds the hashes of a conversation's requests from its changes, newest first (decision 0027).
//!
//! Every deduplication row comes from a change, and `ver` has no gaps. A page of changes therefore
//! proves its own completeness, and may be read from replicas that have missed writes.

use wire::change::Recorded;
use wire::limits::DEDUPE_MS;

use super::{Dedupe, KnownHashes, key_hash};

/// Pages start small, because most conversations have few recent changes.
const PAGE_MIN: usize = 32;
const PAGE_MAX: usize = 256;
/// Number of hashes at which a preload is abandoned. It leaves room for new sends.
const PRELOADED_MAX: usize = 8_000_000;
/// Number of new changes after which an unreadable page is tried again.
const RETRY_AFTER_CHANGES: u64 = 16;
/// The `paused_until_ver` of a preload that has reached [`PRELOADED_MAX`].
const ABANDONED: u64 = u64::MAX;
/// Extends the window, in case the owner's clock steps back.
const CLOCK_MARGIN_MS: u64 = 24 * 60 * 60 * 1_000;

/// The changes whose requests may be missing from the hashes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unread {
    last_ver: u64,
    /// Whether all of them are older than the deduplication window.
    pub(super) has_expired: bool,
    /// No page is read until this change is projected.
    paused_until_ver: u64,
}

impl Unread {
    pub(super) fn up_to(last_ver: u64) -> Self {
        // Until a change is projected, its row may be one that was lost with a region.
        Self { last_ver, has_expired: false, paused_until_ver: last_ver }
    }
}

/// A request to read a page of changes and their messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Preload {
    pub after_ver: u64,
    pub count: usize,
}

/// The requests in a complete page of changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreloadedPage {
    hashes: Vec<u64>,
    oldest_ts_ms: u64,
}

impl PreloadedPage {
    pub(crate) fn new(changes: &[&Recorded]) -> Self {
        let requests = changes.iter().filter_map(|change| change.event.request());
        Self {
            hashes: requests.map(|(sender, id)| key_hash(sender, id)).collect(),
            oldest_ts_ms: changes.first().map_or(u64::MAX, |change| change.ts_ms),
        }
    }
}

impl Dedupe {
    /// Returns the next page to read, if any. The changes up to `projected_ver` are projected.
    pub(crate) fn wants_preload(&self, projected_ver: u64) -> Option<Preload> {
        let unread =
            self.unread.filter(|it| !it.has_expired && it.paused_until_ver <= projected_ver)?;
        let remaining = usize::try_from(unread.last_ver).unwrap_or(usize::MAX);
        let count = self.known.len().clamp(PAGE_MIN, PAGE_MAX).min(remaining);
        Some(Preload { after_ver: unread.last_ver - count as u64, count })
    }

    /// Records the result of a read. `page` is `None` if it is unreadable.
    pub(crate) fn preload(
        &mut self,
        request: Preload,
        page: Option<PreloadedPage>,
        head_ver: u64,
        now_ms: u64,
    ) {
        let last_ver = request.after_ver + request.count as u64;
        // The hashes may have been dropped during the read, by an overflow or a reload.
        let Some(unread) = self.unread.as_mut().filter(|it| it.last_ver == last_ver) else {
            return;
        };
        let Some(page) = page else {
            unread.paused_until_ver = head_ver + RETRY_AFTER_CHANGES;
            return;
        };
        if self.known.len() >= PRELOADED_MAX {
            self.forget_hashes(head_ver).paused_until_ver = ABANDONED;
            return;
        }
        page.hashes.into_iter().for_each(|hash| self.known.insert(hash));
        unread.last_ver = request.after_ver;
        self.unread.take_if(|it| it.last_ver == 0);
        self.expire_unread(page.oldest_ts_ms, now_ms);
    }

    /// Ends the preload if `ts_ms` is before the window. It must be the time of the last unread
    /// change or of a later one.
    pub(crate) fn expire_unread(&mut self, ts_ms: u64, now_ms: u64) {
        if let Some(unread) = &mut self.unread {
            unread.has_expired |= now_ms.saturating_sub(ts_ms) > DEDUPE_MS + CLOCK_MARGIN_MS;
        }
    }

    pub(super) fn forget_hashes(&mut self, head_ver: u64) -> &mut Unread {
        self.known = KnownHashes::Exact(self.order.iter().copied().collect());
        let is_abandoned = self.unread.is_some_and(|it| it.paused_until_ver == ABANDONED);
        let paused_until_ver = if is_abandoned { ABANDONED } else { head_ver };
        self.unread.insert(Unread { paused_until_ver, ..Unread::up_to(head_ver) })
    }
}

#[cfg(test)]
mod tests {
    use wire::{ClientMsgId, UserId};
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    const NOW: u64 = 2 * DEDUPE_MS;

    fn page(request: Preload, oldest_ts_ms: u64) -> PreloadedPage {
        let vers = (request.after_ver..).take(request.count);
        PreloadedPage {
            hashes: vers.map(|ver| xxh3_64(&ver.to_le_bytes())).collect(),
            oldest_ts_ms,
        }
    }

    /// Returns whether a new send, and a salvaged one, can do without a lookup.
    fn skips_lookups(dedupe: &Dedupe) -> (bool, bool) {
        let (ann, id) = (UserId::new("ann").unwrap(), ClientMsgId::new("new").unwrap());
        (dedupe.is_surely_new(&ann, &id), dedupe.was_never_used(&ann, &id))
    }

    #[test]
    fn a_preload_ends_at_the_first_change_at_the_end_of_the_window_or_at_its_limit() {
        for (head_ver, ts_ms, expected_pages, expected) in [
            (5_000, NOW - DEDUPE_MS, 23, (true, true)),
            (5_000, 1, 1, (true, false)),
            (1 << 30, NOW, 4, (false, false)),
        ] {
            let (mut dedupe, mut pages) = (Dedupe::partial(head_ver), 0);
            if head_ver > PRELOADED_MAX as u64 {
                dedupe.known = KnownHashes::empty_filter(PRELOADED_MAX - 3 * PAGE_MAX);
            }
            while let Some(request) = dedupe.wants_preload(head_ver) {
                assert_eq!(skips_lookups(&dedupe), (false, false));
                dedupe.preload(request, Some(page(request, ts_ms)), head_ver, NOW);
                pages += 1;
            }
            assert_eq!((pages, skips_lookups(&dedupe)), (expected_pages, expected));
            assert!(dedupe.known.len() <= 5_000, "an abandoned preload frees its memory");
            dedupe.forget_hashes(head_ver + 1);
            let restarts = dedupe.wants_preload(head_ver + 1).is_some();
            assert_eq!(restarts, expected.0, "an overflow does not repeat an abandoned preload");
        }
    }

    #[test]
    fn after_a_million_requests_every_retry_and_hardly_any_new_send_needs_a_lookup() {
        const HEAD_VER: u64 = 1_000_000;
        let mut dedupe = Dedupe::partial(HEAD_VER);
        while let Some(request) = dedupe.wants_preload(HEAD_VER) {
            dedupe.preload(request, Some(page(request, NOW)), HEAD_VER, NOW);
        }
        assert_eq!(skips_lookups(&dedupe), (true, true));
        let needs_lookup = |ver: u64| dedupe.known.may_contain(xxh3_64(&ver.to_le_bytes()));
        assert!((0..HEAD_VER).all(needs_lookup));
        let lookups = (HEAD_VER..).take(100_000).filter(|ver| needs_lookup(*ver)).count();
        assert!(lookups < 50, "{lookups}");
        assert_eq!(dedupe.estimated_bytes(), 8 << 20);
    }

    #[test]
    fn an_overflow_voids_a_read_and_the_next_one_waits_for_the_projection() {
        let mut dedupe = Dedupe::partial(5);
        let stale = dedupe.wants_preload(5).unwrap();
        dedupe.forget_hashes(9);
        dedupe.preload(stale, Some(page(stale, NOW)), 9, NOW);
        assert_eq!((skips_lookups(&dedupe), dedupe.wants_preload(8)), ((false, false), None));
        assert_eq!(dedupe.wants_preload(9), Some(Preload { after_ver: 0, count: 9 }));
    }

    #[test]
    fn an_unreadable_page_is_not_retried_for_every_send() {
        let mut dedupe = Dedupe::partial(5);
        let request = dedupe.wants_preload(5).unwrap();
        dedupe.preload(request, None, 5, NOW);
        assert_eq!((skips_lookups(&dedupe), dedupe.wants_preload(6)), ((false, false), None));
        assert_eq!(dedupe.wants_preload(5 + RETRY_AFTER_CHANGES), Some(request));
    }
}
