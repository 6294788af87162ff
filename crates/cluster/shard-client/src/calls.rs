//! Calls a service on the nearest node of the tenant's zone that runs it. Each call uses its own
//! channel. A call that has been sent is never retried, because it may have taken effect.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use mesh::{Channel, Mesh, Receiver, Sender};
use tokio::time::{Instant, timeout};
use topology::World;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::stream::{CallFrame, Purpose};
use wire::{ErrorCode, NodeId, NodeRole, RegionId};

/// Maximum size of a body chunk in bytes.
pub const CHUNK_BYTES: usize = 256 * 1024;
/// Timeout for opening a channel, after which the next node is tried.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for finding a usable link. A call waits for one because this node may have only just
/// started.
const LINK_TIMEOUT: Duration = Duration::from_secs(3);
const LINK_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for sending or receiving one frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the reply to [`call_long`] and [`call_node`]. A lost link ends the wait earlier.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(12 * 3_600);

/// The streamed body of a call or reply. An error ends the stream early.
pub type Body = BoxStream<'static, Result<Bytes, Refusal>>;

/// Creates a body from bytes in memory.
pub fn body(bytes: impl Into<Bytes>) -> Body {
    stream::iter([Ok(bytes.into())]).boxed()
}

/// Reads a body into memory.
///
/// # Errors
/// Returns `too_large` if the body exceeds `bytes_max`, or the error of the body stream.
pub async fn read(body: &mut Body, bytes_max: usize) -> Result<Bytes, Refusal> {
    let mut buffer = BytesMut::new();
    while let Some(chunk) = body.try_next().await? {
        if buffer.len() + chunk.len() > bytes_max {
            let message = format!("the body exceeds {bytes_max} bytes");
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        buffer.extend_from_slice(&chunk);
    }
    Ok(buffer.freeze())
}

/// The response of a service.
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Body,
}

/// Returns whether any live node is known to run the service.
#[must_use]
pub fn is_offered(mesh: &Mesh, service: &str) -> bool {
    let members = mesh.membership().borrow().clone();
    // A link is more recent than gossip, but a node behind a relay has none.
    let mut nodes = members.nodes.iter();
    nodes.any(|(node, state)| {
        mesh.offers(node, service).unwrap_or_else(|| state.offers.has(service))
    })
}

/// Calls a service. The call may still take effect if the future is dropped.
///
/// # Errors
/// Returns the service's error, `not_found` if no node runs the service, or `home_unavailable` if
/// the outcome is unknown.
pub async fn call(
    world: &World,
    mesh: &Mesh,
    head: CallHead,
    body: Body,
) -> Result<Response, Refusal> {
    let mut chunks = Chunks::new(body);
    // Read the first chunk before opening the call, so that a client that sends a small body slowly
    // holds no resources at the service.
    let first = chunks.next_frame().await?;
    let channel = open(world, mesh, &head).await?;
    exchange(channel, head, (first, chunks), FRAME_TIMEOUT).await
}

/// Like [`call`], for maintenance work that may take hours.
///
/// # Errors
/// Same as [`call`].
pub async fn call_long(
    world: &World,
    mesh: &Mesh,
    head: CallHead,
    body: Body,
) -> Result<Response, Refusal> {
    let mut chunks = Chunks::new(body);
    let first = chunks.next_frame().await?;
    exchange(open(world, mesh, &head).await?, head, (first, chunks), MAINTENANCE_TIMEOUT).await
}

/// Like [`call_long`], but calls this particular node.
///
/// # Errors
/// Same as [`call`].
pub async fn call_node(
    mesh: &Mesh,
    node: &NodeId,
    head: CallHead,
    body: Body,
) -> Result<Response, Refusal> {
    let mut chunks = Chunks::new(body);
    let first = chunks.next_frame().await?;
    let opened = timeout(OPEN_TIMEOUT, mesh.open(node, Purpose::Service)).await;
    let channel = opened.ok().and_then(Result::ok).ok_or_else(unavailable)?;
    exchange(channel, head, (first, chunks), MAINTENANCE_TIMEOUT).await
}

async fn exchange(
    channel: Channel,
    head: CallHead,
    (first, mut chunks): (CallFrame, Chunks),
    reply_timeout: Duration,
) -> Result<Response, Refusal> {
    let (mut sender, mut receiver) = channel.split();
    send(&mut sender, &CallFrame::Call(Box::new(head))).await?;
    send(&mut sender, &first).await?;
    let mut frame =
        timeout(reply_timeout, next_frame(&mut receiver)).await.map_err(|_| unavailable())??;
    while frame == CallFrame::Next {
        send(&mut sender, &chunks.next_frame().await?).await?;
        frame = receive(&mut receiver).await?;
    }
    let CallFrame::Reply { status, headers } = frame else { return Err(unavailable()) };
    let (bytes, is_last) = receive_chunk(&mut receiver).await?;
    let rest = stream::try_unfold((!is_last).then_some((sender, receiver)), |open| async {
        let Some((mut sender, mut receiver)) = open else { return Ok(None) };
        send(&mut sender, &CallFrame::Next).await?;
        let (bytes, is_last) = receive_chunk(&mut receiver).await?;
        Ok(Some((bytes, (!is_last).then_some((sender, receiver)))))
    });
    Ok(Response { status, headers, body: self::body(bytes).chain(rest).boxed() })
}

/// Splits a body into chunks. The first chunk is sent immediately, and each further chunk in
/// response to a [`CallFrame::Next`].
pub struct Chunks {
    body: stream::Fuse<Body>,
    buffer: BytesMut,
}

impl Chunks {
    #[must_use]
    pub fn new(body: Body) -> Self {
        Self { body: body.fuse(), buffer: BytesMut::new() }
    }

    /// Returns the next chunk as a frame. Cancel safe.
    ///
    /// # Errors
    /// Returns the error of the body stream.
    pub async fn next_frame(&mut self) -> Result<CallFrame, Refusal> {
        while self.buffer.len() <= CHUNK_BYTES
            && let Some(bytes) = self.body.try_next().await?
        {
            self.buffer.extend_from_slice(&bytes);
        }
        let bytes = self.buffer.split_to(self.buffer.len().min(CHUNK_BYTES)).freeze();
        Ok(CallFrame::Chunk { bytes, is_last: self.buffer.is_empty() })
    }
}

async fn open(world: &World, mesh: &Mesh, head: &CallHead) -> Result<Channel, Refusal> {
    let zone = world.zone_of(&head.tenant).map(|zone| &zone.regions[..]).unwrap_or_default();
    let mut regions = world.nearest_first(mesh.node().region, zone);
    // A joining region has no indexes yet, and a leaving one must not store new files.
    let standby = world.zone_of(&head.tenant).and_then(|zone| zone.standby);
    regions.retain(|it| head.region.map_or(Some(*it) != standby, |required| required == *it));
    let deadline = Instant::now() + LINK_TIMEOUT;
    while Instant::now() < deadline {
        let Some(nodes) = candidates(mesh, &regions, &head.service) else {
            let message = format!("no node in this tenant's zone runs \"{}\"", head.service);
            return Err(Refusal::new(ErrorCode::NotFound, message));
        };
        for node in &nodes {
            if let Ok(Ok(channel)) = timeout(OPEN_TIMEOUT, mesh.open(node, Purpose::Service)).await
            {
                return Ok(channel);
            }
        }
        tokio::time::sleep(LINK_POLL_INTERVAL).await;
    }
    Err(unavailable())
}

/// Returns the nodes to try: those with a healthy link first, then by distance, and a draining
/// one last in its region. Returns `None` if every node in these regions has announced that it does
/// not run the service.
#[must_use]
pub fn candidates(mesh: &Mesh, regions: &[RegionId], service: &str) -> Option<Vec<NodeId>> {
    let peers = mesh.links().into_iter().map(|it| (it.peer, it.up, it.relayed_via.is_some()));
    let (mut nodes, mut may_run) = (Vec::new(), false);
    for (node, is_up, is_relayed) in peers.chain([(mesh.node().clone(), true, false)]) {
        let Some(distance) = regions.iter().position(|it| *it == node.region) else { continue };
        if node.role == NodeRole::Edge || mesh.offers(&node, service) == Some(false) {
            continue;
        }
        may_run = true;
        if is_up || is_relayed {
            let is_draining = !mesh.membership().borrow().is_serving(&node);
            nodes.push((!is_up, distance, is_draining, node));
        }
    }
    nodes.sort();
    may_run.then(|| nodes.into_iter().map(|(.., node)| node).collect())
}

/// Sends a frame of a call.
///
/// # Errors
/// Returns `home_unavailable` if the channel is broken or stalled.
pub async fn send(sender: &mut Sender, frame: &CallFrame) -> Result<(), Refusal> {
    let sent = timeout(FRAME_TIMEOUT, sender.send(frame.to_bytes())).await;
    sent.ok().and_then(Result::ok).ok_or_else(unavailable)
}

/// Receives the next frame of a call. Cancel safe.
///
/// # Errors
/// Returns the peer's error, or `home_unavailable` if the channel is broken or times out.
pub async fn receive(receiver: &mut Receiver) -> Result<CallFrame, Refusal> {
    timeout(FRAME_TIMEOUT, next_frame(receiver)).await.map_err(|_| unavailable())?
}

/// Receives the next chunk and returns it with whether it is the last. Cancel safe.
///
/// # Errors
/// Same as [`receive`].
pub async fn receive_chunk(receiver: &mut Receiver) -> Result<(Bytes, bool), Refusal> {
    let CallFrame::Chunk { bytes, is_last } = receive(receiver).await? else {
        return Err(unavailable());
    };
    Ok((bytes, is_last))
}

async fn next_frame(receiver: &mut Receiver) -> Result<CallFrame, Refusal> {
    loop {
        let bytes = receiver.recv().await.ok().flatten().ok_or_else(unavailable)?;
        match CallFrame::from_bytes(&bytes).map_err(|_| unavailable())? {
            CallFrame::Unknown(unknown) if unknown.is_skippable() => {}
            CallFrame::Refused(refusal) => return Err(refusal),
            frame => return Ok(frame),
        }
    }
}

fn unavailable() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "the service is not responding; try again")
}
