//! A fault-injecting proxy between one client and all edges. It records frames, and applies faults
//! to those that a scenario selects. It rewrites the edge URLs in every response, so that the
//! client cannot bypass it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

use futures_util::{SinkExt as _, StreamExt as _};
use hearth_stories::mesh::Mesh;
use hearth_stories::proxy::{Received, Socket};
use hearth_stories::stub::Stub;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_tungstenite::tungstenite::Message;

use crate::trace::{Trace, fits};

/// The retry delay in an injected `rate_limited` error.
const RETRY_AFTER_MS: u64 = 200;

/// The state of the network between the client and all edges.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NetworkState {
    #[default]
    Whole,
    /// Existing and new connections are closed.
    Cut,
    /// The proxy stops reading from the edge.
    Slow,
}

/// A fault to apply to the next records that match a pattern. `{"request": "POST"}` matches HTTP
/// requests.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Fault {
    on: Value,
    #[serde(rename = "do")]
    action: Action,
    times: usize,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
enum Action {
    Drop,
    Duplicate,
    /// Drops the frame and closes the connection.
    Cut,
    /// Keeps the connection open at both ends, but stops forwarding.
    HalfOpen,
    /// Responds with `rate_limited` instead of forwarding to the edge.
    Refuse,
}

/// A running proxy. Dropping it closes its sockets.
pub(crate) struct Proxy {
    shared: Arc<Shared>,
    _listeners: Vec<Stub>,
}

struct Shared {
    trace: Trace,
    /// The edge's URL and the proxy's URL, by region.
    urls: OnceLock<BTreeMap<String, (String, String)>>,
    line: watch::Sender<NetworkState>,
    faults: Mutex<Vec<Fault>>,
}

impl Proxy {
    pub(crate) async fn start(mesh: &Mesh, trace: Trace) -> Self {
        let shared = Arc::new(Shared {
            trace,
            urls: OnceLock::new(),
            line: watch::Sender::default(),
            faults: Mutex::default(),
        });
        let mut urls = BTreeMap::new();
        let mut listeners = Vec::new();
        for region in mesh.regions() {
            let edge = mesh.edge(&region);
            let served = shared.clone();
            let listener =
                Stub::tcp(move |client| served.clone().serve(client, edge.clone())).await;
            urls.insert(region.clone(), (mesh.edge(&region), listener.url("")));
            listeners.push(listener);
        }
        shared.urls.get_or_init(|| urls);
        Self { shared, _listeners: listeners }
    }

    pub(crate) fn url(&self, region: &str) -> &str {
        &self.shared.urls()[region].1
    }

    /// Sets the network state. For [`NetworkState::Cut`], waits until every connection is closed.
    pub(crate) async fn set(&self, line: NetworkState) {
        self.shared.line.send_replace(line);
        if line == NetworkState::Cut {
            self.shared.line.closed().await;
        }
    }

    pub(crate) fn add(&self, fault: Fault) {
        self.shared.faults.lock().unwrap().push(fault);
    }
}

impl Shared {
    async fn serve(self: Arc<Self>, client: net::Stream, edge: String) {
        // Read the request even if the line is cut, because Node 20's first `fetch` does not notice
        // an earlier close.
        let Some(request) = Received::read(client).await else { return };
        let mut line = self.line.subscribe();
        tokio::select! {
            biased;
            _ = line.wait_for(|line| *line == NetworkState::Cut) => {}
            _ = self.exchange(request, &edge) => {}
        }
    }

    /// Serves one request, which may be a WebSocket upgrade. Returns `None` if either side
    /// disconnects.
    async fn exchange(&self, request: Received, edge: &str) -> Option<()> {
        let [method, path] = request.start_line();
        if self.record(json!({"request": method, "path": path})) == Some(Action::Refuse) {
            let head = "HTTP/1.1 429 Too Many Requests\r\naccess-control-allow-origin: *\r\n";
            let problem = json!({
                "type": "about:blank", "title": "Rate limited", "status": 429,
                "code": "rate_limited", "detail": "injected", "retry_after_ms": RETRY_AFTER_MS,
            });
            return request.respond(head, &problem.to_string()).await;
        }
        let response = request.forward(edge).await?;
        let status: u16 = response.start_line()[1].parse().ok()?;
        self.record(json!({"status": status}));
        if status != 101 {
            let body = self.rewrite_urls(str::from_utf8(&response.body).ok()?);
            return request.respond(&response.head, &body).await;
        }
        let (client, edge) = request.upgrade(response).await?;
        self.relay(client, edge).await
    }

    async fn relay(&self, mut client: Socket, mut edge: Socket) -> Option<()> {
        let mut line = self.line.subscribe();
        loop {
            let is_slow = *line.borrow_and_update() == NetworkState::Slow;
            tokio::select! {
                message = client.next() => self.forward("up", message?.ok()?, &mut client, &mut edge).await?,
                message = edge.next(), if !is_slow => {
                    self.forward("down", message?.ok()?, &mut edge, &mut client).await?;
                }
                _ = line.changed() => {}
            }
        }
    }

    async fn forward(
        &self,
        direction: &str,
        message: Message,
        from: &mut Socket,
        to: &mut Socket,
    ) -> Option<()> {
        let Message::Text(text) = &message else { return to.send(message).await.ok() };
        let frame: Value = serde_json::from_str(text).expect("frames are JSON");
        let message =
            if frame["type"] == "goaway" { self.rewrite_urls(text).into() } else { message };
        match self.record(json!({direction: frame})) {
            None => to.send(message).await.ok(),
            Some(Action::Drop) => Some(()),
            Some(Action::Duplicate) => {
                to.send(message.clone()).await.and(to.send(message).await).ok()
            }
            Some(Action::Cut) => None,
            Some(Action::HalfOpen) => std::future::pending().await,
            Some(Action::Refuse) => {
                let payload = json!({
                    "code": "rate_limited", "message": "injected", "retry_after_ms": RETRY_AFTER_MS,
                });
                let error = json!({"type": "error", "re": frame["id"], "payload": payload});
                from.send(error.to_string().into()).await.ok()
            }
        }
    }

    /// Adds a record to the trace, and returns the fault that applies to it, if any.
    fn record(&self, mut record: Value) -> Option<Action> {
        let mut faults = self.faults.lock().unwrap();
        let fault = faults.iter_mut().find(|fault| fault.times > 0 && fits(&record, &fault.on));
        let action = fault.map(|fault| {
            fault.times -= 1;
            record["fault"] = true.into();
            fault.action
        });
        self.trace.push(record);
        action
    }

    fn urls(&self) -> &BTreeMap<String, (String, String)> {
        self.urls.get().expect("no client knows the proxy before it has started")
    }

    fn rewrite_urls(&self, text: &str) -> String {
        self.urls()
            .values()
            .fold(text.to_owned(), |text, (edge, proxy_url)| text.replace(edge, proxy_url))
    }
}
