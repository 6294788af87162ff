//! A client that writes its own bytes, for requests and frames that no library would send.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};

use hearth_stories::HANG_TIMEOUT;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpSocket;

pub(crate) const LOCALHOST: [u8; 4] = [127, 0, 0, 1];
/// The first bytes of WebSocket frames (RFC 6455, section 5.2).
pub(crate) const TEXT: u8 = 0x81;
pub(crate) const PING: u8 = 0x89;
pub(crate) const FIRST_FRAGMENT: u8 = 0x01;
pub(crate) const FRAGMENT: u8 = 0x00;
pub(crate) const LAST_FRAGMENT: u8 = 0x80;
const CLOSE: u8 = 0x88;

pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

pub(crate) struct Raw(pub(crate) BufReader<Box<dyn Io>>);

/// Returns a request head. Each of `headers` must end with CRLF.
pub(crate) fn head(method: &str, path: &str, token: &str, headers: &str) -> String {
    format!(
        "{method} {path} HTTP/1.1\r\nhost: edge\r\nauthorization: Bearer {token}\r\n{headers}\r\n"
    )
}

/// Returns a client frame, masked with zeros.
pub(crate) fn frame(first_byte: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = vec![first_byte];
    match u8::try_from(payload.len()) {
        Ok(len @ ..126) => frame.push(0x80 | len),
        _ => {
            frame.push(0x80 | 126);
            frame.extend(u16::try_from(payload.len()).unwrap().to_be_bytes());
        }
    }
    frame.extend([0; 4]);
    frame.extend(payload);
    frame
}

/// Returns a text message that is preceded by `count` empty fragments.
pub(crate) fn fragmented(count: usize, text: &str) -> Vec<u8> {
    let last = frame(LAST_FRAGMENT, text.as_bytes());
    [frame(FIRST_FRAGMENT, b""), frame(FRAGMENT, b"").repeat(count), last].concat()
}

/// Returns a device ID whose type differs for each `n`.
pub(crate) fn device_of_new_type(n: usize) -> String {
    n.to_string().bytes().map(|digit| char::from(digit - b'0' + b'a')).collect()
}

impl Raw {
    /// Connects to an edge from a loopback address.
    pub(crate) async fn connect(from: [u8; 4], edge: &str) -> Option<Self> {
        let edge: SocketAddr = edge.trim_start_matches("http://").parse().unwrap();
        let socket = TcpSocket::new_v4().ok()?;
        // Linux would grow the buffer to 4 MB. Filling those of many flooding sessions takes a core
        // from the mesh without sending it more, which a remote attacker cannot do.
        socket.set_send_buffer_size(32 * 1024).ok()?;
        socket.bind((Ipv4Addr::from(from), 0).into()).ok()?;
        let stream: Box<dyn Io> = Box::new(socket.connect(edge).await.ok()?);
        Some(Self(BufReader::new(stream)))
    }

    /// Connects and sends a request head. Returns the connection, the status and the response head.
    pub(crate) async fn request(
        from: [u8; 4],
        edge: &str,
        head: &str,
    ) -> Option<(Self, u16, String)> {
        let mut raw = Self::connect(from, edge).await?;
        raw.write(head.as_bytes()).await?;
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            let byte = tokio::time::timeout(HANG_TIMEOUT, raw.0.read_u8()).await;
            response.push(byte.expect("the edge responds").ok()?);
        }
        let response = String::from_utf8(response).unwrap();
        let status = response[9..12].parse().unwrap();
        Some((raw, status, response))
    }

    /// Starts a request with a large body. The status is 100 if the edge waits for the body.
    pub(crate) async fn slow_body(from: [u8; 4], edge: &str, token: &str) -> Option<(Self, u16)> {
        let headers = "content-length: 262000\r\nexpect: 100-continue\r\n";
        let request = head("POST", "/v1/messages", token, headers);
        Self::request(from, edge, &request).await.map(|(raw, status, _)| (raw, status))
    }

    /// Opens an event stream for a device.
    pub(crate) async fn events(
        from: [u8; 4],
        edge: &str,
        token: &str,
        device: &str,
    ) -> Option<(Self, u16)> {
        let request = head("GET", &format!("/v1/events?device_id={device}"), token, "");
        Self::request(from, edge, &request).await.map(|(raw, status, _)| (raw, status))
    }

    /// Opens a WebSocket. Returns `None` if the upgrade is rejected.
    pub(crate) async fn websocket(from: [u8; 4], edge: &str, token: &str) -> Option<Self> {
        let headers = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                       sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
        let request = head("GET", "/v1/stream", token, headers);
        let (raw, status, _) = Self::request(from, edge, &request).await?;
        (status == 101).then_some(raw)
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Option<()> {
        self.0.write_all(bytes).await.ok()
    }

    /// Reads and discards input until the connection closes.
    pub(crate) async fn until_closed(&mut self) {
        let _ = tokio::io::copy(&mut self.0, &mut tokio::io::sink()).await;
    }

    /// Repeats `frames` on a WebSocket as fast as the edge reads them, and reads all responses.
    /// Returns the number of responses and the close code.
    pub(crate) async fn flood(self, frames: &[u8]) -> (usize, Option<u16>) {
        let (mut reader, writer) = tokio::io::split(self.0);
        let mut responses = 0;
        let read = async {
            loop {
                let (first_byte, len) =
                    (reader.read_u8().await.ok()?, reader.read_u8().await.ok()?);
                let len = match len {
                    126 => reader.read_u16().await.ok()?.into(),
                    127 => usize::try_from(reader.read_u64().await.ok()?).unwrap(),
                    len => usize::from(len),
                };
                if first_byte == CLOSE {
                    return reader.read_u16().await.ok();
                }
                reader.read_exact(&mut vec![0; len]).await.ok()?;
                responses += 1;
            }
        };
        let code = tokio::select! {
            code = read => code,
            never = write_forever(writer, frames) => match never {},
        };
        (responses, code)
    }
}

/// Repeats `bytes` as fast as they are read. It stays pending after an error, so that the caller can
/// still read the last responses.
pub(crate) async fn write_forever(mut writer: impl AsyncWrite + Unpin, bytes: &[u8]) -> Infallible {
    let batch = bytes.repeat((16 * 1024 / bytes.len().max(1)).max(1));
    while !batch.is_empty() && writer.write_all(&batch).await.is_ok() {
        tokio::task::yield_now().await;
    }
    std::future::pending().await
}
