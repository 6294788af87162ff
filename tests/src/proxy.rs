//! The HTTP and WebSocket transport of the proxies that tests put in front of an edge. Each proxy
//! decides what to record or falsify. A function returns `None` if either side has disconnected.

use net::Net as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;

type Stream = BufReader<net::Stream>;
pub type Socket = WebSocketStream<Stream>;

/// An HTTP request or response, and the connection that it arrived on.
pub struct Received {
    /// The start line and the headers, without the final empty line.
    pub head: String,
    pub body: Vec<u8>,
    stream: Stream,
}

impl Received {
    /// Reads one message. Chunked bodies are not supported.
    pub async fn read(stream: net::Stream) -> Option<Self> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            stream.read_line(&mut head).await.ok().filter(|bytes| *bytes > 0)?;
        }
        head.truncate(head.len() - "\r\n".len());
        let mut body = vec![0; head.lines().find_map(content_length).unwrap_or(0)];
        stream.read_exact(&mut body).await.ok()?;
        Some(Self { head, body, stream })
    }

    /// Returns the method and the path of a request, or the version and the status of a response.
    #[must_use]
    pub fn start_line(&self) -> [&str; 2] {
        [0, 1].map(|n| self.head.split(' ').nth(n).expect("a start line has three parts"))
    }

    /// Sends this request to the edge with this URL, and returns the response.
    pub async fn forward(&self, edge: &str) -> Option<Self> {
        let address = edge.trim_start_matches("http://").parse().unwrap();
        let mut edge = net::OsNet.connect(address).await.ok()?;
        edge.write_all(&[self.head.as_bytes(), b"\r\n", &self.body].concat()).await.ok()?;
        Self::read(edge).await
    }

    /// Responds to this request and closes the connection. Replaces the `content-length` in `head`
    /// with the length of `body`.
    pub async fn respond(mut self, head: &str, body: &str) -> Option<()> {
        let head: String =
            head.split_inclusive('\n').filter(|it| content_length(it).is_none()).collect();
        let length = body.len();
        let text = format!("{head}content-length: {length}\r\nconnection: close\r\n\r\n{body}");
        self.stream.write_all(text.as_bytes()).await.ok()
    }

    /// Passes on the edge's response to this WebSocket upgrade. Returns the sockets to the client
    /// and to the edge.
    pub async fn upgrade(mut self, response: Self) -> Option<(Socket, Socket)> {
        self.stream.write_all(format!("{}\r\n", response.head).as_bytes()).await.ok()?;
        let client = Socket::from_raw_socket(self.stream, Role::Server, None).await;
        let edge = Socket::from_raw_socket(response.stream, Role::Client, None).await;
        Some((client, edge))
    }
}

fn content_length(line: &str) -> Option<usize> {
    line.to_ascii_lowercase().strip_prefix("content-length:")?.trim().parse().ok()
}
