//! Serves one link until it is lost: receives its streams, datagrams and notices, and reports this
//! node's links to the peer.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quinn::ConnectionError;
use tasks::clock;
use tokio::time::{Instant, MissedTickBehavior};
use wire::stream::{HEADER_BYTES_MAX, Notice};

use crate::channel::{Channel, Receiver, Sender};
use crate::codes;
use crate::context::NodeContext;
use crate::handshake;
use crate::link::Link;
use crate::link_health::URGENT_INTERVAL;
use crate::reroute::Rerouter;
use crate::streams;

/// A report that cannot be written within this time is skipped.
const REPORT_TIMEOUT: Duration = Duration::from_millis(250);
const PPM: f64 = 1e6;

/// Serves the link until it is lost.
pub(crate) async fn serve(ctx: Arc<NodeContext>, link: Arc<Link>, control: Channel) {
    let (mut sender, mut receiver) = control.split();
    let (mut changes, mut has_changed) = (ctx.peers.changes(), false);
    let mut world = ctx.world.subscribe();
    let mut ticks = ctx.timings.interval(ctx.timings.health_check);
    let mut reports = ctx.timings.heartbeats(&ctx.node, &link.peer, ctx.timings.link_report);
    let mut urgent = tokio::time::interval(URGENT_INTERVAL);
    urgent.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut activity, mut must_report) = (ctx.peers.activity.subscribe(), false);
    let mut rerouter = Rerouter::default();
    let connection = &link.connection;
    loop {
        let mut is_report_due = false;
        tokio::select! {
            stream = connection.accept_bi() => {
                let Ok((send, recv)) = stream else { break };
                ctx.spawn("stream", streams::serve(ctx.clone(), link.clone(), send, recv));
            }
            datagram = connection.read_datagram() => {
                let Ok(datagram) = datagram else { break };
                ctx.gossip.datagram(&link.peer, datagram);
            }
            received = recv_notice(&ctx, &link, &mut receiver) => {
                if !received {
                    connection.close(codes::PROTOCOL, b"control stream ended");
                    break;
                }
            }
            changed = world.changed() => {
                if changed.is_ok() {
                    let notice = Notice::World(world.borrow_and_update().clone()).to_bytes();
                    let _ = tokio::time::timeout(REPORT_TIMEOUT, sender.send(notice)).await;
                }
            }
            Ok(()) = activity.changed() => must_report = true,
            Ok(()) = changes.changed() => has_changed = true,
            _ = urgent.tick(), if must_report => is_report_due = true,
            _ = ticks.tick(), if has_changed => is_report_due = true,
            _ = reports.tick() => {
                rerouter.check(&ctx, &link.peer);
                is_report_due = true;
            }
        }
        if is_report_due {
            (must_report, has_changed) = (false, false);
            activity.mark_unchanged();
            changes.mark_unchanged();
            report(&ctx, &link, &mut sender).await;
        }
    }
    on_closed(&ctx, &link, &connection.closed().await);
}

fn on_closed(ctx: &NodeContext, link: &Arc<Link>, reason: &ConnectionError) {
    if matches!(reason, ConnectionError::ApplicationClosed(close) if close.error_code == codes::SHUTDOWN)
    {
        ctx.gossip.left(&link.peer, link.incarnation);
    }
    if ctx.peers.on_link_lost(link) {
        tracing::info!(node = %ctx.node, peer = %link.peer, %reason, "link lost");
    }
}

/// Receives and handles one notice. Returns `false` if the control stream has ended or failed.
async fn recv_notice(ctx: &NodeContext, link: &Link, receiver: &mut Receiver) -> bool {
    let Ok(Some(frame)) = receiver.recv_up_to(HEADER_BYTES_MAX).await else { return false };
    match Notice::from_bytes(&frame) {
        Ok(Notice::Links(links)) => {
            if ctx.peers.on_report(&link.peer, links) {
                ctx.gossip.link_withdrawn();
            }
        }
        Ok(Notice::Clock(unix_ms)) => link.set_clock(unix_ms),
        Ok(Notice::Datagrams { sent, lost_ppm }) => {
            let received = link.path.received.load(Relaxed);
            link.loss.lock().on_report(sent, received, f64::from(lost_ppm) / PPM, Instant::now());
        }
        Ok(Notice::World(world)) => {
            let checked = handshake::check_worlds(&ctx.world.borrow(), &world);
            link.set_world(world);
            if let Err(error) = checked {
                tracing::warn!(node = %ctx.node, peer = %link.peer, %error, "link closed");
                link.connection.close(codes::WORLD_MISMATCH, error.to_string().as_bytes());
                return false;
            }
        }
        // Ignore notices from later protocol versions and repeated hellos.
        Ok(_) => {}
        Err(error) => {
            tracing::warn!(node = %ctx.node, peer = %link.peer, %error, "malformed notice");
            return false;
        }
    }
    true
}

/// Sends our clock, our links and this link's loss to the peer. A peer that is not reading its control stream misses
/// the report.
async fn report(ctx: &NodeContext, link: &Link, sender: &mut Sender) {
    // Probes of the path MTU are expected to get lost.
    let probes = link.connection.stats().path.sent_plpmtud_probes;
    let sent = link.path.sent.load(Relaxed).saturating_sub(probes);
    let lost_ppm = (link.loss.lock().inbound() * PPM) as u32;
    let notices = [
        Notice::Datagrams { sent, lost_ppm },
        Notice::Clock(clock::unix_ms()),
        Notice::Links(ctx.peers.report(&link.peer)),
    ];
    for notice in notices {
        let _ = tokio::time::timeout(REPORT_TIMEOUT, sender.send(notice.to_bytes())).await;
    }
}
