//! Full-text search over the messages that the user may read.

use serde::Deserialize;
use wire::ConversationId;

use super::{Http, HttpError, encode};

/// A search query. A message must match every field that is set.
#[derive(Clone, Debug, Default)]
pub struct Search {
    /// Words, `"phrases"` and `prefixes*`.
    pub text: String,
    /// Restricts the search to this conversation.
    pub conversation: Option<ConversationId>,
    /// Restricts the search to messages from this user.
    pub sender: Option<String>,
    /// Exclusive upper bound on the message time, in milliseconds since the Unix epoch.
    pub before_ms: Option<u64>,
    /// Exclusive lower bound on the message time, in milliseconds since the Unix epoch.
    pub after_ms: Option<u64>,
    /// Number of hits per page, at most 100.
    pub limit: Option<u16>,
    /// The [`SearchPage::next`] cursor from the previous page.
    pub cursor: Option<String>,
}

/// One page of results for a [`Search`].
#[derive(Clone, Debug, Deserialize)]
pub struct SearchPage {
    /// The matching messages, newest first.
    pub hits: Vec<Hit>,
    /// The cursor of the next page, or `None` on the last page.
    pub next: Option<String>,
    /// False when hits may be missing.
    pub complete: bool,
}

/// A message that matches the query.
#[derive(Clone, Debug, Deserialize)]
pub struct Hit {
    /// The conversation that contains the message.
    pub conversation_id: ConversationId,
    /// The message's sequence number.
    pub seq: u64,
    /// The sender's user id.
    pub sender: String,
    /// The message time, in milliseconds since the Unix epoch.
    pub ts_ms: u64,
    /// The text around the matches.
    pub snippet: String,
    /// Start and exclusive end of each match, in UTF-16 code units.
    pub highlights: Vec<(usize, usize)>,
}

impl Hit {
    /// Returns the snippet with each match wrapped in `open` and `close`.
    #[must_use]
    pub fn marked(&self, open: &str, close: &str) -> String {
        let (mut text, mut offset) = (String::new(), 0);
        for character in self.snippet.chars() {
            text.extend(self.highlights.iter().any(|(from, _)| *from == offset).then_some(open));
            text.push(character);
            offset += character.len_utf16();
            text.extend(self.highlights.iter().any(|(_, to)| *to == offset).then_some(close));
        }
        text
    }
}

impl Http {
    /// Fetches one page of search results.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn search(&self, search: &Search) -> Result<SearchPage, HttpError> {
        let mut path = format!("/v1/search?q={}", encode(&search.text));
        for (name, value) in [
            ("conversation_id", search.conversation.map(|id| id.to_string())),
            ("sender", search.sender.clone()),
            ("before_ms", search.before_ms.map(|ms| ms.to_string())),
            ("after_ms", search.after_ms.map(|ms| ms.to_string())),
            ("limit", search.limit.map(|limit| limit.to_string())),
            ("cursor", search.cursor.clone()),
        ] {
            path.extend(value.map(|value| format!("&{name}={}", encode(&value))));
        }
        let mut page: SearchPage = self.get(&path).await?;
        // The server cannot read these, so it would have made up the text.
        page.hits.retain(|hit| !hit.conversation_id.is_encrypted());
        Ok(page)
    }
}
