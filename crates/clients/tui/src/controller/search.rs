//! Commands that search and jump to a result. Like opening a room, both delay later input, which
//! may depend on their outcome.

use client::HttpError;
use client::http::{Search, SearchPage};
use wire::ConversationId;
use wire::client::event::MessagePayload;

use super::{Controller, Outcome, PAGE};

/// Maximum number of results, chosen to fit a small screen.
const HITS_MAX: u16 = 10;
/// Number of messages shown before and after a result.
const CONTEXT_MESSAGES: u16 = 4;

/// A search result with its surrounding messages.
pub(in super::super) struct Context {
    hit: (ConversationId, u64),
    around: Vec<MessagePayload>,
    /// The room's newest messages. They are added first, because adding them later would push the
    /// result off the screen.
    newest: Vec<MessagePayload>,
}

impl Controller {
    pub(super) fn search(&mut self, text: String) {
        self.opening += 1;
        self.hits.clear();
        // The server cannot search encrypted rooms, and must not learn the words either.
        if let Some(device) = self.model.room().and_then(|room| self.device_for(room.id)) {
            return self.spawn_request(|_| async move {
                let hits = device.search(&text, HITS_MAX.into()).await.map_err(HttpError::from);
                Outcome::SearchResults(hits.map(|hits| SearchPage {
                    hits,
                    next: None,
                    complete: true,
                }))
            });
        }
        let search = Search { text, limit: Some(HITS_MAX), ..Search::default() };
        self.spawn_request(
            |http| async move { Outcome::SearchResults(http.search(&search).await) },
        );
    }

    pub(super) fn on_search_results(&mut self, page: Result<SearchPage, HttpError>) {
        self.opening -= 1;
        match page {
            Ok(page) => {
                self.hits = page.hits.iter().map(|hit| (hit.conversation_id, hit.seq)).collect();
                self.model.show_hits(&page);
            }
            Err(error) => self.fail(format!("the search failed: {error}")),
        }
    }

    pub(super) fn jump(&mut self, number: usize) {
        let hit = number.checked_sub(1).and_then(|index| self.hits.get(index));
        let found = hit.and_then(|&(id, seq)| Some((self.model.find(&id.to_string())?, id, seq)));
        let Some((room, id, seq)) = found else {
            return self
                .fail(format!("there is no result {number}; use /search WORDS to list results"));
        };
        self.switch_room(room);
        self.opening += 1;
        self.spawn_request(move |http| async move {
            let after = seq.saturating_sub(u64::from(CONTEXT_MESSAGES) + 1);
            let around = http.history(id, None, Some(after), 2 * CONTEXT_MESSAGES + 1);
            let pages = tokio::try_join!(around, http.history(id, None, None, PAGE));
            Outcome::Jumped(pages.map(|(around, newest)| Context {
                hit: (id, seq),
                around: around.messages,
                newest: newest.messages,
            }))
        });
    }

    pub(super) fn on_jump(&mut self, context: Result<Context, HttpError>) {
        self.opening -= 1;
        match context {
            Ok(Context { hit: (id, seq), around, newest }) => {
                for message in &newest {
                    self.model.add_message(id, message, false);
                }
                self.model.show_context(seq, &around);
            }
            Err(error) => self.fail(format!("failed to load the history: {error}")),
        }
    }
}
