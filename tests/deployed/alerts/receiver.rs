//! The webhook receiver that takes the place of a pager and a ticket system.

use std::collections::BTreeMap;
use std::sync::Arc;

use hearth_stories::stub::{Request, Stub};
use parking_lot::Mutex;
use serde_json::Value;

/// Maps each alert that has arrived, in the form of [`describe`] followed by the name of its
/// receiver, to whether it is still firing.
type Alerts = BTreeMap<String, bool>;

pub(super) struct Receiver {
    pub(super) address: String,
    alerts: Arc<Mutex<Alerts>>,
    _server: Stub,
}

impl Receiver {
    pub(super) async fn start() -> Self {
        let alerts = Arc::new(Mutex::new(Alerts::new()));
        let server = Stub::http(alerts.clone(), record).await;
        Self { address: server.address.to_string(), alerts, _server: server }
    }

    pub(super) fn alerts(&self) -> Alerts {
        self.alerts.lock().clone()
    }
}

async fn record(alerts: Arc<Mutex<Alerts>>, request: Request) -> (u16, String) {
    let body: Value = serde_json::from_slice(request.body()).unwrap();
    for alert in body["alerts"].as_array().unwrap() {
        let name = format!("{} {}", describe(&alert["labels"]), body["receiver"].as_str().unwrap());
        let is_firing = alert["status"] == "firing";
        if alerts.lock().insert(name.clone(), is_firing) != Some(is_firing) {
            println!("{}: {name}", if is_firing { "firing" } else { "resolved" });
        }
    }
    (200, String::new())
}

/// Joins the values of an alert's labels with spaces.
pub(super) fn describe(labels: &Value) -> String {
    let values = labels.as_object().unwrap().values().filter_map(Value::as_str);
    values.collect::<Vec<_>>().join(" ")
}
