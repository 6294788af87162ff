//! The WebSocket transport.

pub(super) mod framing;
pub(crate) mod handshake;
mod pump;
pub(crate) mod socket;
pub(super) mod upgrade;

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};

use super::closing;
use super::flood::FLOOD;
use crate::admission::pacing::{INBOUND_WEIGHT, LARGE_FRAME_BYTES, Paced, RequestWeight};
use crate::client::Session;
use crate::session::Starting;
use crate::shared::Shared;
use socket::Socket;

/// The timeout of the closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a session until it ends.
#[expect(
    clippy::manual_async_fn,
    reason = "an async fn would store the socket twice, as an argument and as a local"
)]
fn run<S: AsyncRead + AsyncWrite + Unpin + Send>(
    shared: Arc<Shared>,
    session: Arc<Session>,
    mut socket: Socket<S>,
    starting: Box<Starting>,
) -> impl Future<Output = ()> + Send {
    async move {
        Box::pin(shared.sessions.begin(&session, starting, None)).await;
        metrics::counter!("hearth_sessions_started_total").increment(1);
        let end = pump::pump(&shared, &session, &mut socket).await;
        shared.sessions.end(&session);
        tracing::debug!(session = session.number, ?end, "session ended");
        Box::pin(close(&shared, &session, &mut socket, end)).await;
    }
}

async fn close<S: AsyncRead + AsyncWrite + Unpin>(
    shared: &Shared,
    session: &Session,
    socket: &mut Socket<S>,
    end: pump::End,
) {
    let reason = match end {
        pump::End::Close(_) => "server",
        pump::End::ClientClosed => "client",
        pump::End::Disconnected => "lost",
    };
    metrics::counter!("hearth_disconnects_total", "reason" => reason).increment(1);
    let closed = async {
        match end {
            pump::End::Close(close) => {
                metrics::counter!("hearth_edge_closes_total", "code" => close.code.to_string())
                    .increment(1);
                if close == FLOOD {
                    // A user's floods are detected together, and would all reconnect at once.
                    let weight = RequestWeight::FLOODING_SESSION.0;
                    shared.admission.pace(&session.actor, Paced::Requests, weight).await;
                }
                socket.close(Some(close)).await?;
            }
            pump::End::ClientClosed => socket.close(None).await?,
            pump::End::Disconnected => return Ok(()),
        }
        let charged = |bytes: usize| (bytes * INBOUND_WEIGHT).max(LARGE_FRAME_BYTES);
        let pace = |bytes| shared.admission.pace(&session.actor, Paced::FrameBytes, charged(bytes));
        socket.linger(pace).await
    };
    // Drop the connection if the client does not complete the close.
    tokio::select! {
        _ = closed => {}
        () = closing::deadline(&shared.env, CLOSE_TIMEOUT) => {}
    }
}
