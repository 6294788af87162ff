//! A proxy in front of an edge, which records a client's traffic and can falsify it.

use std::io;
use std::sync::Arc;

use futures_util::{SinkExt as _, StreamExt as _};
use hearth_stories::e2ee::{Offline, Online};
use hearth_stories::http::{self, HttpResponse};
use hearth_stories::mesh::Mesh;
use net::Net as _;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;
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
    _task: JoinSet<()>,
}

impl Proxy {
    /// Connects a new device of `user` through a new proxy.
    #[allow(clippy::disallowed_types, reason = "a real socket outside the product")]
    pub(super) async fn connect(mesh: &Mesh, user: &str) -> (Self, Online) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let edge = mesh.edge(&mesh.regions()[0]);
        let (state, mut task) = (Arc::<Mutex<State>>::default(), JoinSet::new());
        let shared = state.clone();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                stream.set_nodelay(true).unwrap();
                connections.spawn(Box::pin(serve(stream, edge.clone(), shared.clone())));
            }
        });
        let device = Offline::with_token(vec![url], user, mesh.token(user)).connect().await;
        (Self { state, _task: task }, device)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Passes the path and the response of every later HTTP request to `rewrite`.
    pub(super) fn rewrite(&self, rewrite: impl Fn(&str, &mut HttpResponse) + Send + 'static) {
        self.state().rewrite = Some(Box::new(rewrite));
    }
}

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await?.into());
    }
    Ok(head)
}

async fn serve(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    edge: String,
    state: Arc<Mutex<State>>,
) -> io::Result<()> {
    let head = read_head(&mut client).await?;
    if head.to_lowercase().contains("upgrade: websocket") {
        let address = edge.trim_start_matches("http://").parse().unwrap();
        let mut server = net::OsNet.connect(address).await?;
        server.write_all(head.as_bytes()).await?;
        client.write_all(read_head(&mut server).await?.as_bytes()).await?;
        return Box::pin(relay(client, server, &state)).await.map_err(io::Error::other);
    }
    let header = |prefix: &str| head.lines().find_map(|line| line.strip_prefix(prefix));
    let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
    client.read_exact(&mut body).await?;
    let [method, path] = [0, 1].map(|n| head.split(' ').nth(n).unwrap());
    state.lock().requests.push(path.to_owned());
    let response = http::request(method, &edge, path, header("authorization: Bearer "), body).await;
    let mut response = response.map_err(io::Error::other)?;
    if let Some(rewrite) = &state.lock().rewrite {
        rewrite(path, &mut response);
    }
    let body = if response.status == 204 { String::new() } else { response.body.to_string() };
    let reply = format!("HTTP/1.1 {} X\r\nconnection: close\r\n\r\n{body}", response.status);
    client.write_all(reply.as_bytes()).await
}

async fn relay(
    client: impl AsyncRead + AsyncWrite + Unpin,
    server: net::Stream,
    state: &Mutex<State>,
) -> tungstenite::Result<()> {
    let mut client = WebSocketStream::from_raw_socket(client, Role::Server, None).await;
    let mut server = WebSocketStream::from_raw_socket(server, Role::Client, None).await;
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
