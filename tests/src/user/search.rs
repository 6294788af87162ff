//! Search requests.

use serde_json::{Value, json};

use super::User;
use crate::eventually;
use crate::http::{self, HttpResponse};

impl User {
    /// Sends a message and returns its ack. Waits for the clock to advance, so that the next
    /// message has a later timestamp.
    pub async fn send_spaced(&self, to: &str, text: &str) -> Value {
        let now_ms = || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
        let ack = self.send_fields(to, json!({"body": text})).await;
        let sent_ms = u128::from(ack["ts_ms"].as_u64().unwrap());
        eventually("the next millisecond", || async { (now_ms() > sent_ms + 1).then_some(()) })
            .await;
        ack
    }

    /// Searches for `q`. Anything after the first `&` is passed as additional query parameters.
    pub async fn search(&self, q: &str) -> HttpResponse {
        let (q, rest) = q.split_at(q.find('&').unwrap_or(q.len()));
        let q: String = q.bytes().map(|byte| format!("%{byte:02X}")).collect();
        http::get(&self.edge, &format!("/v1/search?q={q}{rest}"), &self.token).await
    }

    /// Repeats a search until the response is marked complete.
    pub async fn search_page(&self, q: &str) -> Value {
        eventually(&format!("a complete response for {q}"), || async {
            let response = self.search(q).await;
            assert!([200, 503].contains(&response.status), "{q}: {}", response.body);
            (response.body["complete"] == true).then_some(response.body)
        })
        .await
    }

    /// Waits until a search returns exactly `expected`, in this order. Fails immediately on any
    /// other hit.
    pub async fn expect_hits(&self, q: &str, expected: &[&str]) -> Value {
        eventually(&format!("{expected:?} for {q}"), || async {
            let page = self.search_page(q).await;
            assert!(snippets(&page).iter().all(|it| expected.contains(it)), "{q}: {page}");
            assert!(page["next"].is_null(), "{q}: {page}");
            (snippets(&page) == expected).then_some(page)
        })
        .await
    }
}

pub fn snippets(page: &Value) -> Vec<&str> {
    let hits = page["hits"].as_array().into_iter().flatten();
    hits.map(|hit| hit["snippet"].as_str().unwrap()).collect()
}
