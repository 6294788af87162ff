//! A stub for a tenant's classifier. It classifies messages that contain `toxic` as toxic, and
//! returns an error for those that contain `breaks`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hearth_stories::stub::{Request, Stub};
use serde_json::{Value, json};

pub(super) const TOKEN: &str = "s3cret";

#[derive(Default)]
pub(super) struct Classifier {
    seen: Mutex<Vec<String>>,
    hangs: AtomicBool,
}

impl Classifier {
    pub(super) async fn start() -> (Arc<Self>, Stub) {
        let this = Arc::new(Self::default());
        let server = Stub::http(this.clone(), Self::handle).await;
        (this, server)
    }

    /// While set, the classifier does not respond to requests.
    pub(super) fn hang(&self, hangs: bool) {
        self.hangs.store(hangs, Ordering::SeqCst);
    }

    pub(super) fn has_seen(&self, body: &str) -> bool {
        self.seen.lock().unwrap().iter().any(|seen| seen == body)
    }

    async fn handle(self: Arc<Self>, request: Request) -> (u16, String) {
        assert_eq!(request.headers()["authorization"], format!("Bearer {TOKEN}"));
        let request: Value = serde_json::from_slice(request.body()).unwrap();
        let body = super::text(&request["body"]);
        self.seen.lock().unwrap().push(body.clone());
        while self.hangs.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let (status, score) = match (body.contains("breaks"), body.contains("toxic")) {
            (true, _) => (500, 1.0),
            (false, true) => (200, 0.9),
            (false, false) => (200, 0.1),
        };
        (status, json!({"score": score}).to_string())
    }
}
