//! Serves one link until it is lost: receives its streams, datagrams and notices, and monitors its
//! health.

use std::sync::Arc;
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
use crate::streams;

/// Interval between checks of a silent link, so that a peer that resumes can use its whole grace
/// period. Also the minimum interval between reports that a link's activity has changed.
const URGENT_INTERVAL: Duration = Duration::from_millis(25);
/// A gap of more than this many check intervals means that this node was suspended, not that the
/// peer was silent.
const SUSPENDED_CHECKS: u32 = 3;
/// A report that cannot be written within this time is skipped.
const REPORT_TIMEOUT: Duration = Duration::from_millis(250);

/// Measures how long a peer has been silent.
struct SilenceClock {
    datagrams: u64,
    received: Instant,
    checked: Instant,
    check_interval: Duration,
}

impl SilenceClock {
    /// Returns how long the peer has been silent, excluding time in which this node was suspended.
    fn silence(&mut self, datagrams: u64, now: Instant) -> Duration {
        let since = now - self.checked;
        if datagrams != self.datagrams {
            (self.datagrams, self.received) = (datagrams, now);
        } else if since > self.check_interval * SUSPENDED_CHECKS {
            self.received = (self.received + since).min(now);
        }
        self.checked = now;
        now - self.received
    }
}

/// Serves the link until it is lost.
pub(crate) async fn serve(ctx: Arc<NodeContext>, link: Arc<Link>, control: Channel) {
    let (mut sender, mut receiver) = control.split();
    let mut silence = SilenceClock {
        datagrams: 0,
        received: Instant::now(),
        checked: Instant::now(),
        check_interval: ctx.timings.health_check,
    };
    let mut changes = ctx.peers.changes();
    let mut world = ctx.world.subscribe();
    let mut ticks = ctx.timings.interval(ctx.timings.health_check);
    let mut reports = ctx.timings.heartbeats(&ctx.node, &link.peer, ctx.timings.link_report);
    let mut urgent = tokio::time::interval(URGENT_INTERVAL);
    urgent.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut activity, mut must_report) = (ctx.peers.activity.subscribe(), false);
    let connection = &link.connection;
    let to = if link.peer.region == ctx.node.region { "own-region" } else { "other-region" };
    let sent = metrics::counter!("hearth_mesh_sent_bytes_total", "destination" => to);
    let mut counted = 0;
    loop {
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
            _ = urgent.tick(), if must_report || !link.is_healthy() => {
                if link.is_healthy() {
                    must_report = false;
                    changes.mark_unchanged();
                    report(&ctx, &link, &mut sender).await;
                } else {
                    let datagrams = connection.stats().udp_rx.datagrams;
                    check_health(&ctx, &link, silence.silence(datagrams, Instant::now()));
                }
            }
            _ = ticks.tick() => {
                let stats = connection.stats();
                sent.increment(stats.udp_tx.bytes - counted);
                counted = stats.udp_tx.bytes;
                check_health(&ctx, &link, silence.silence(stats.udp_rx.datagrams, Instant::now()));
                if changes.has_changed().unwrap_or(false) {
                    changes.mark_unchanged();
                    report(&ctx, &link, &mut sender).await;
                }
            }
            _ = reports.tick() => report(&ctx, &link, &mut sender).await,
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

fn check_health(ctx: &NodeContext, link: &Link, silence: Duration) {
    // Expire one check early, so that the peers' reports have arrived by the time a node finds its
    // own link silent.
    let is_active = silence + ctx.timings.health_check < ctx.timings.link_silent;
    if link.set_recently_active(is_active) != is_active {
        ctx.peers.activity.send_replace(());
        ctx.peers.notify_change();
    }
    let healthy = silence < ctx.timings.link_silent;
    if link.set_healthy(healthy) != healthy {
        tracing::info!(node = %ctx.node, peer = %link.peer, healthy, "link");
        ctx.peers.notify_change();
    }
}

/// Sends our clock and our links to the peer. A peer that is not reading its control stream misses
/// the report.
async fn report(ctx: &NodeContext, link: &Link, sender: &mut Sender) {
    let notices = [Notice::Clock(clock::unix_ms()), Notice::Links(ctx.peers.report(&link.peer))];
    for notice in notices {
        let _ = tokio::time::timeout(REPORT_TIMEOUT, sender.send(notice.to_bytes())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_not_counted_while_this_node_is_suspended() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut silence = SilenceClock {
            datagrams: 0,
            received: start,
            checked: start,
            check_interval: Duration::from_millis(200),
        };
        assert_eq!(silence.silence(0, at(100)), Duration::from_millis(100));
        assert_eq!(silence.silence(0, at(200)), Duration::from_millis(200));
        // The node was suspended for ten seconds.
        assert_eq!(silence.silence(0, at(10_200)), Duration::from_millis(200));
        assert_eq!(silence.silence(0, at(10_300)), Duration::from_millis(300));
        assert_eq!(silence.silence(1, at(10_400)), Duration::ZERO);
    }
}
