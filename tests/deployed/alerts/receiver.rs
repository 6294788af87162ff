//! The webhook receiver that takes the place of a pager and a ticket system.

use std::collections::BTreeMap;
use std::sync::Arc;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::task::JoinSet;

/// Maps each alert that has arrived, in the form of [`describe`] followed by the name of its
/// receiver, to whether it is still firing.
type Alerts = BTreeMap<String, bool>;

pub(super) struct Receiver {
    pub(super) address: String,
    alerts: Arc<Mutex<Alerts>>,
    _task: JoinSet<()>,
}

impl Receiver {
    #[allow(clippy::disallowed_types, reason = "a real socket outside the product")]
    pub(super) async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (alerts, mut task) = (Arc::new(Mutex::new(Alerts::new())), JoinSet::new());
        let shared = alerts.clone();
        task.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = service_fn(|request| record(request, shared.clone()));
                let mut server = http1::Builder::new();
                _ = server.keep_alive(false).serve_connection(TokioIo::new(stream), service).await;
            }
        });
        Self { address, alerts, _task: task }
    }

    pub(super) fn alerts(&self) -> Alerts {
        self.alerts.lock().clone()
    }
}

async fn record(
    request: Request<Incoming>,
    alerts: Arc<Mutex<Alerts>>,
) -> hyper::Result<Response<String>> {
    let body = request.into_body().collect().await?.to_bytes();
    let body: Value = serde_json::from_slice(&body).unwrap();
    for alert in body["alerts"].as_array().unwrap() {
        let name = format!("{} {}", describe(&alert["labels"]), body["receiver"].as_str().unwrap());
        let is_firing = alert["status"] == "firing";
        if alerts.lock().insert(name.clone(), is_firing) != Some(is_firing) {
            println!("{}: {name}", if is_firing { "firing" } else { "resolved" });
        }
    }
    Ok(Response::default())
}

/// Joins the values of an alert's labels with spaces.
pub(super) fn describe(labels: &Value) -> String {
    let values = labels.as_object().unwrap().values().filter_map(Value::as_str);
    values.collect::<Vec<_>>().join(" ")
}
