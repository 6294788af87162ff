//! Search in the messages that the user may read.

use serde::Deserialize;
use wire::ConversationId;

use super::{Http, HttpError, encode};

/// A message must match every field that is set.
#[derive(Clone, Debug, Default)]
pub struct Search {
    /// Words, `"phrases"` and `prefixes*`.
    pub text: String,
    /// Only there.
    pub conversation: Option<ConversationId>,
    /// Only theirs.
    pub sender: Option<String>,
    /// Exclusive, milliseconds since 1970.
    pub before_ms: Option<u64>,
    /// Exclusive, milliseconds since 1970.
    pub after_ms: Option<u64>,
    /// Hits a page, 100 at most.
    pub limit: Option<u16>,
    /// [`SearchPage::next`] of the page before.
    pub cursor: Option<String>,
}

/// The answer to a [`Search`].
#[derive(Clone, Debug, Deserialize)]
pub struct SearchPage {
    /// Newest first.
    pub hits: Vec<Hit>,
    /// None on the last page.
    pub next: Option<String>,
    /// False when hits may be missing.
    pub complete: bool,
}

/// A message that matches.
#[derive(Clone, Debug, Deserialize)]
pub struct Hit {
    /// Where it stands.
    pub conversation_id: ConversationId,
    /// Its place there.
    pub seq: u64,
    /// A user id.
    pub sender: String,
    /// Milliseconds since 1970.
    pub ts_ms: u64,
    /// The text around the matches.
    pub snippet: String,
    /// Start and exclusive end of each match, in UTF-16 code units.
    pub highlights: Vec<(usize, usize)>,
}

impl Hit {
    /// The snippet, with each match between `open` and `close`.
    #[must_use]
    pub fn marked(&self, open: &str, close: &str) -> String {
        let (mut text, mut at) = (String::new(), 0);
        for character in self.snippet.chars() {
            text.extend(self.highlights.iter().any(|(from, _)| *from == at).then_some(open));
            text.push(character);
            at += character.len_utf16();
            text.extend(self.highlights.iter().any(|(_, to)| *to == at).then_some(close));
        }
        text
    }
}

impl Http {
    /// One page of hits.
    ///
    /// # Errors
    /// [`HttpError`].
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
        self.get(&path).await
    }
}
