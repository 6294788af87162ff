//! An application's endpoint for send checks and webhooks. The message's body selects the response:
//!
//! | prefix | response |
//! |---|---|
//! | `refuse` | a refusal with the reason `no phone numbers` |
//! | `slow` | an approval after 300 ms |
//! | `hang` | none |
//! | `garbage` | 200 without a verdict |
//! | `status N` | that status |
//! | any other | an approval |

use std::sync::Arc;
use std::time::Duration;

use hyper::HeaderMap;
use hyper::body::Bytes;
use parking_lot::Mutex;
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::stub::{Request, Stub};

/// The initial content of the secret file.
pub const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

/// The endpoint. It stops when dropped.
pub struct Checker {
    pub url: String,
    pub secret_file: NamedTempFile,
    state: Arc<Mutex<State>>,
    server: Stub,
}

#[derive(Default)]
struct State {
    requests: Vec<Seen>,
    forced: Option<&'static str>,
}

/// A request that the endpoint has received.
#[derive(Clone, Debug)]
pub struct Seen {
    pub headers: HeaderMap,
    pub raw: Bytes,
    pub json: Value,
}

impl Checker {
    pub async fn start() -> Self {
        let secret_file = NamedTempFile::new().unwrap();
        std::fs::write(&secret_file, format!("{SECRET}\n")).unwrap();
        let state = Arc::<Mutex<State>>::default();
        let server = Stub::http(state.clone(), respond).await;
        Self { url: server.url("/check"), secret_file, state, server }
    }

    /// Returns the lines for a `[[tenant]]` section.
    #[must_use]
    pub fn settings(&self) -> String {
        let file = self.secret_file.path().display();
        format!("check_url = '{}'\ncheck_secret_file = '{file}'\n", self.url)
    }

    /// Responds as if every message had this body.
    pub fn force(&self, body: Option<&'static str>) {
        self.state.lock().forced = body;
    }

    /// Returns the requests about a conversation.
    #[must_use]
    pub fn seen(&self, conversation: &str) -> Vec<Seen> {
        let state = self.state.lock();
        state
            .requests
            .iter()
            .filter(|it| it.json["conversation_id"] == conversation)
            .cloned()
            .collect()
    }

    #[must_use]
    pub fn connections(&self) -> usize {
        self.server.accepted()
    }
}

async fn respond(state: Arc<Mutex<State>>, request: Request) -> (u16, String) {
    let (head, raw) = request.into_parts();
    let json: Value = serde_json::from_slice(&raw).unwrap_or_default();
    let text = state.lock().forced.or(json["payload"]["body"].as_str()).unwrap_or("").to_owned();
    state.lock().requests.push(Seen { headers: head.headers, raw, json });
    let mut status = 200;
    let mut verdict = r#"{"allow":true}"#;
    match text.split_once(' ').unwrap_or((&text, "")) {
        ("refuse", _) => verdict = r#"{"allow":false,"reason":"no phone numbers"}"#,
        ("slow", _) => tokio::time::sleep(Duration::from_millis(300)).await,
        ("hang", _) => std::future::pending().await,
        ("garbage", _) => verdict = "ok",
        ("status", code) => status = code.parse().unwrap(),
        _ => {}
    }
    (status, verdict.to_owned())
}
