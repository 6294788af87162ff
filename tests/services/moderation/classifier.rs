//! A stub for a tenant's classifier. It classifies messages that contain `toxic` as toxic, and
//! returns an error for those that contain `breaks`. It stops when its test ends.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use net::{Net as _, OsNet};
use serde_json::{Value, json};

pub(super) const TOKEN: &str = "s3cret";

#[derive(Default)]
pub(super) struct Classifier {
    pub(super) url: String,
    seen: Mutex<Vec<String>>,
    hangs: AtomicBool,
}

impl Classifier {
    pub(super) async fn start() -> Arc<Self> {
        let mut listener = OsNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let url = format!("http://{}/score", listener.local_addr().unwrap());
        let this = Arc::new(Self { url, ..Self::default() });
        let served = this.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let served = served.clone();
                let service = service_fn(move |request| served.clone().handle(request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        this
    }

    /// While set, the classifier does not respond to requests.
    pub(super) fn hang(&self, hangs: bool) {
        self.hangs.store(hangs, Ordering::SeqCst);
    }

    pub(super) fn has_seen(&self, body: &str) -> bool {
        self.seen.lock().unwrap().iter().any(|seen| seen == body)
    }

    async fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> hyper::Result<Response<String>> {
        assert_eq!(request.headers()["authorization"], format!("Bearer {TOKEN}"));
        let request: Value = serde_json::from_slice(&request.collect().await?.to_bytes()).unwrap();
        let body = super::text(&request["body"]);
        self.seen.lock().unwrap().push(body.clone());
        if self.hangs.load(Ordering::SeqCst) {
            std::future::pending::<()>().await;
        }
        let (status, score) = match (body.contains("breaks"), body.contains("toxic")) {
            (true, _) => (500, 1.0),
            (false, true) => (200, 0.9),
            (false, false) => (200, 0.1),
        };
        Ok(Response::builder().status(status).body(json!({"score": score}).to_string()).unwrap())
    }
}
