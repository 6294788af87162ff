//! A proxy in front of an edge, which records a client's traffic and can falsify it.

use std::sync::Arc;

use futures_util::{SinkExt as _, StreamExt as _};
use hearth_stories::e2ee::{Offline, Online};
use hearth_stories::http::{self, HttpResponse};
use hearth_stories::mesh::Mesh;
use hearth_stories::proxy::{Received, Socket};
use hearth_stories::stub::Stub;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{self, Message};

type Rewrite = Box<dyn Fn(&str, &mut HttpResponse) + Send>;

#[derive(Default)]
pub(super) struct State {
    /// The paths of the HTTP requests.
    pub(super) requests: Vec<String>,
    /// The number of `message.send` frames.
    pub(super) sends: usize,
    /// Frames for the client are withheld while `sends` is in this range.
    pub(super) withheld_during: std::ops::Range<usize>,
    /// The value of `sends` at which the frame is answered with `overloaded` and not forwarded.
    pub(super) reject_at: usize,
    /// The value of `sends` at which the connection is cut.
    pub(super) cut_at: usize,
    /// Whether to drop all frames for the client except responses and messages.
    pub(super) drops_changes: bool,
    rewrite: Option<Rewrite>,
}

pub(super) struct Proxy {
    state: Arc<Mutex<State>>,
    _server: Stub,
}

impl Proxy {
    /// Connects a new device of `user` through a new proxy.
    pub(super) async fn connect(mesh: &Mesh, user: &str) -> (Self, Online) {
        let edge = mesh.edge(&mesh.regions()[0]);
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        let server =
            Stub::tcp(move |client| Box::pin(serve(client, edge.clone(), shared.clone()))).await;
        let device =
            Offline::with_token(vec![server.url("")], user, mesh.token(user)).connect().await;
        (Self { state, _server: server }, device)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Passes the path and the response of every later HTTP request to `rewrite`.
    pub(super) fn rewrite(&self, rewrite: impl Fn(&str, &mut HttpResponse) + Send + 'static) {
        self.state().rewrite = Some(Box::new(rewrite));
    }
}

async fn serve(client: net::Stream, edge: String, state: Arc<Mutex<State>>) -> Option<()> {
    let request = Received::read(client).await?;
    if request.head.to_lowercase().contains("upgrade: websocket") {
        let response = request.forward(&edge).await?;
        let (client, server) = request.upgrade(response).await?;
        return Box::pin(relay(client, server, &state)).await.ok();
    }
    let [method, path] = request.start_line();
    let token = request.head.lines().find_map(|line| line.strip_prefix("authorization: Bearer "));
    state.lock().requests.push(path.to_owned());
    let mut response =
        http::request(method, &edge, path, token, request.body.clone()).await.ok()?;
    if let Some(rewrite) = &state.lock().rewrite {
        rewrite(path, &mut response);
    }
    let body = if response.status == 204 { String::new() } else { response.body.to_string() };
    request.respond(&format!("HTTP/1.1 {} X\r\n", response.status), &body).await
}

async fn relay(
    mut client: Socket,
    mut server: Socket,
    state: &Mutex<State>,
) -> tungstenite::Result<()> {
    let mut for_client = Vec::new();
    loop {
        let (message, is_from_client) = tokio::select! {
            message = client.next() => (message, true),
            message = server.next() => (message, false),
        };
        let Some(message) = message.transpose()? else { return Ok(()) };
        let frame: Value = serde_json::from_slice(&message.clone().into_data()).unwrap_or_default();
        let is_send = frame["type"] == "message.send";
        state.lock().sends += usize::from(is_send);
        let State { sends, reject_at, cut_at, drops_changes, .. } = *state.lock();
        if is_send && sends == cut_at {
            return Ok(());
        } else if is_send && sends == reject_at {
            let payload = json!({"code": "overloaded", "message": "injected"});
            let error = json!({"type": "error", "re": frame["id"], "payload": payload});
            for_client.push(Message::text(error.to_string()));
        } else if is_from_client {
            server.send(message).await?;
        } else if !drops_changes || frame["re"].is_string() || frame["type"] == "message.new" {
            for_client.push(message);
        }
        if !state.lock().withheld_during.contains(&sends) {
            for message in std::mem::take(&mut for_client) {
                client.send(message).await?;
            }
        }
    }
}
