//! The bare server: the minimum work needed to handle the same frames as Hearth. It is one thread
//! on epoll, with no async runtime, authentication, membership or ordering.
//!
//! | frame | behaviour | control for |
//! |---|---|---|
//! | WebSocket upgrade | accepts, with TLS if enabled, and sends `hello` | storm, idle |
//! | `message.send` | appends the pending batch to one file, calls `fdatasync` once, acks | throughput |
//! | `message.send` to [`BROADCAST`] | writes once to every socket, without disk I/O | fanout |
//! | any other | responds immediately | storm, idle |

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use control_api::out;
use mio::net::TcpListener;
use mio::{Events, Interest, Poll, Token};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde::{Deserialize, Serialize};
use tokio_tungstenite::tungstenite::handshake::server::{NoCallback, ServerHandshake};
use tokio_tungstenite::tungstenite::handshake::{HandshakeError, MidHandshake};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{self, Message, WebSocket, accept_with_config};

use super::super::load::BODY;
use super::super::options::BareServerOptions;
use super::super::sessions::{Frame, READ_BUFFER_BYTES};
use super::replicas::Replicas;

/// ID of the conversation that includes every session.
pub(crate) const BROADCAST: &str = "everybody";
/// Padding that makes an event as long as Hearth's `message.new`.
const ENVELOPE_BYTES: usize = 250;
/// The same listen backlog as an edge.
const BACKLOG: i32 = 4_096;
const LISTENER: Token = Token(usize::MAX - 1);
const STDIN: Token = Token(usize::MAX - 2);

/// The first line that the server prints, once it is listening.
#[derive(Serialize, Deserialize)]
pub(super) struct Ready {
    pub(super) url: String,
    /// The self-signed certificate, in PEM format.
    pub(super) certificate: Option<String>,
}

trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

type Handshake = ServerHandshake<Box<dyn Stream>, NoCallback>;
type Socket = WebSocket<Box<dyn Stream>>;

enum Connection {
    Upgrading(Box<MidHandshake<Handshake>>),
    Open(Box<Socket>),
    Closed,
}

struct Server {
    poll: Poll,
    tls: Option<Arc<ServerConfig>>,
    connections: Vec<Connection>,
    log: File,
    /// Replaces `log`, and also stores broadcasts.
    replicas: Option<Replicas>,
    /// Bytes to write at the next sync. `acks` holds the matching acks and their connections.
    batch: Vec<u8>,
    acks: Vec<(usize, Message)>,
}

/// Runs the server until stdin closes.
pub(crate) fn run(options: &BareServerOptions) -> anyhow::Result<()> {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    let mut listener = TcpListener::from_std(socket.into());
    let (tls, certificate) = options.tls.then(self_signed).transpose()?.unzip();
    let (poll, log) = (Poll::new()?, tempfile::tempfile_in(&options.dir)?);
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
    poll.registry().register(&mut mio::unix::SourceFd(&0), STDIN, Interest::READABLE)?;
    let url = format!("http{}://{}", if options.tls { "s" } else { "" }, listener.local_addr()?);
    out::json(&Ready { url, certificate })?;
    let (connections, batch, acks) = Default::default();
    let replicas =
        options.replicas.map(|count| Replicas::start(&options.dir, count)).transpose()?;
    let mut server = Server { poll, tls, connections, log, replicas, batch, acks };
    let mut events = Events::with_capacity(1_024);
    loop {
        match server.poll.poll(&mut events, None) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            polled => polled?,
        }
        for event in &events {
            match event.token() {
                STDIN => return Ok(()),
                LISTENER => server.accept(&listener)?,
                Token(index) => server.serve(index),
            }
        }
        server.commit()?;
    }
}

/// Returns a TLS configuration and its self-signed certificate in PEM format. The key is P-256,
/// like that of a local edge.
pub(crate) fn self_signed() -> anyhow::Result<(Arc<ServerConfig>, String)> {
    let generated = rcgen::generate_simple_self_signed([Ipv4Addr::LOCALHOST.to_string()])?;
    let key = PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der());
    let config =
        ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![generated.cert.der().clone()], key.into())?;
    Ok((Arc::new(config), generated.cert.pem()))
}

impl Server {
    fn accept(&mut self, listener: &TcpListener) -> anyhow::Result<()> {
        loop {
            let mut stream = match listener.accept() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                accepted => accepted?.0,
            };
            stream.set_nodelay(true)?;
            let (index, interest) =
                (self.connections.len(), Interest::READABLE | Interest::WRITABLE);
            self.poll.registry().register(&mut stream, Token(index), interest)?;
            let stream: Box<dyn Stream> = match &self.tls {
                Some(tls) => {
                    Box::new(StreamOwned::new(ServerConnection::new(tls.clone())?, stream))
                }
                None => Box::new(stream),
            };
            let config = WebSocketConfig::default().read_buffer_size(READ_BUFFER_BYTES);
            self.connections.push(upgraded(accept_with_config(stream, Some(config))));
        }
    }

    fn serve(&mut self, index: usize) {
        let connection = match std::mem::replace(&mut self.connections[index], Connection::Closed) {
            Connection::Upgrading(handshake) => upgraded(handshake.handshake()),
            other @ (Connection::Open(_) | Connection::Closed) => other,
        };
        self.connections[index] = connection;
        while let Connection::Open(socket) = &mut self.connections[index] {
            match socket.read() {
                Ok(Message::Text(text)) => self.handle_frame(index, &text),
                Ok(_) => {}
                Err(tungstenite::Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => {
                    // Finish any write that found the socket full. The next read reports a failure.
                    let _ = socket.flush();
                    return;
                }
                Err(_) => self.connections[index] = Connection::Closed,
            }
        }
    }

    fn handle_frame(&mut self, index: usize, text: &str) {
        let Ok(frame) = serde_json::from_str::<Frame<'_>>(text) else { return };
        let id = frame.client_msg_id.or(frame.id).unwrap_or_default();
        let ack = Message::text(format!(r#"{{"type":"message.ack","re":"{id}"}}"#));
        match (frame.kind, frame.conversation_id) {
            ("message.send", Some(BROADCAST)) => {
                let event = Message::text(format!(
                    r#"{{"type":"message.new","client_msg_id":"{id}","payload":{{"body":"{BODY}{:ENVELOPE_BYTES$}"}}}}"#,
                    ""
                ));
                if self
                    .replicas
                    .as_ref()
                    .is_some_and(|it| it.commit(text.as_bytes().into()).is_err())
                {
                    self.connections[index] = Connection::Closed;
                    return;
                }
                self.connections[index].send(ack);
                self.connections.iter_mut().for_each(|connection| connection.send(event.clone()));
            }
            ("message.send", _) => {
                self.batch.extend(text.as_bytes());
                self.acks.push((index, ack));
            }
            _ => self.connections[index].send(ack),
        }
    }

    fn commit(&mut self) -> io::Result<()> {
        if !self.batch.is_empty() {
            if let Some(replicas) = &self.replicas {
                replicas.commit(self.batch[..].into())?;
            } else {
                self.log.write_all(&self.batch)?;
                self.log.sync_data()?;
            }
            self.batch.clear();
            self.acks.drain(..).for_each(|(index, ack)| self.connections[index].send(ack));
        }
        Ok(())
    }
}

impl Connection {
    fn send(&mut self, message: Message) {
        if let Self::Open(socket) = self {
            // Data that does not fit is buffered by the WebSocket. The next read reports a failure.
            let _ = socket.send(message);
        }
    }
}

fn upgraded(attempt: Result<Socket, HandshakeError<Handshake>>) -> Connection {
    match attempt {
        Ok(socket) => {
            let mut connection = Connection::Open(Box::new(socket));
            connection
                .send(r#"{"type":"hello","payload":{"region":"control","resume":""}}"#.into());
            connection
        }
        Err(HandshakeError::Interrupted(handshake)) => Connection::Upgrading(Box::new(handshake)),
        Err(HandshakeError::Failure(_)) => Connection::Closed,
    }
}
