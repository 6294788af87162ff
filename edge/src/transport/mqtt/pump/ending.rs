//! Ends a session: stores its final position, and sends the reason to a version 5 client.

use std::time::Duration;

use mqtt_protocol_core::mqtt::packet::ServerReference;
use mqtt_protocol_core::mqtt::result_code::DisconnectReasonCode as Reason;
use wire::ErrorCode;
use wire::client::close;
use wire::command::Refusal;

use super::{CLOSE_TIMEOUT, InputEnd, Pump, record};
use crate::admission::residency;
use crate::client::{DEVICE_REMOVED, RESUMED_ELSEWHERE};
use crate::outbox::Close;
use crate::transport::closing;
use crate::transport::mqtt::packet::encode::Properties;
use crate::transport::mqtt::stored::Checkpoints;

/// Maximum time for which a replaced connection is read, if its input never pauses.
const REPLACED_READ_MAX: Duration = Duration::from_secs(60);

/// Why a session ended.
pub(super) enum End {
    Input(InputEnd),
    /// The session layer closed it.
    Closed(Close),
    /// The client sent a packet that cannot be answered otherwise.
    Rejected(Reason, Option<Refusal>),
    /// A checkpoint failed.
    Unsaved(Refusal),
}

impl Pump {
    /// Releases the stored session to the connection that has replaced this one.
    pub(super) fn hand_over(&mut self) {
        self.is_replaced = true;
        self.change = None;
        let is_kept =
            self.state.checkpoints.as_deref().is_some_and(Checkpoints::outlives_connection);
        let has_disconnected =
            matches!(self.input_end.as_deref(), Some(End::Input(InputEnd::Disconnect)));
        if is_kept && self.session.mqtt.is_resumed() && !has_disconnected {
            self.state.publishes.expect_retransmission();
        }
        self.response_wait.set(self.input_end.is_none().then_some(REPLACED_READ_MAX));
        let saved = Box::pin(self.last_checkpoint());
        self.shared.env.tasks.spawn_unboxed("mqtt handover", async move {
            _ = tokio::time::timeout(CLOSE_TIMEOUT, saved).await;
        });
    }

    /// Stores the final position of a persistent session.
    fn last_checkpoint(&mut self) -> impl Future<Output = ()> + Send + use<> {
        let checkpoints = self.state.checkpoints.take();
        let last = checkpoints.map(|it| (record(&self.state.deliveries, &it, false), it));
        async move {
            let Some((record, mut checkpoints)) = last else { return };
            if let Err(refusal) = checkpoints.finish(record).await {
                tracing::debug!(code = %refusal.code, "failed to store an MQTT session");
            }
        }
    }

    pub(super) async fn close(mut self, end: End) {
        let label = match end {
            End::Input(InputEnd::Disconnect) => "client",
            End::Input(InputEnd::Lost) => "lost",
            End::Closed(_) | End::Rejected(..) | End::Unsaved(_) => "server",
        };
        metrics::counter!("hearth_disconnects_total", "reason" => label).increment(1);
        tracing::debug!(session = self.session.number, reason = label, "session ended");
        // An edge that was cut off during the removal may have stored the session again.
        if let Some(checkpoints) = &mut self.state.checkpoints
            && self.session.outbox.closing() == Some(DEVICE_REMOVED)
        {
            checkpoints.set_expiry(0);
        }
        if let Some((reason, properties)) = self.disconnect(end) {
            let build = |properties| self.decoder.version().disconnect(reason, properties);
            self.out.extend(properties.fit(self.state.deliveries.packet_bytes_max, build));
        }
        let checkpoint = self.last_checkpoint();
        let Self { shared, mut link, state, out, .. } = self;
        // The session ends after its checkpoint, so that a drain waits for that too.
        let saved = async move {
            checkpoint.await;
            drop(state);
        };
        let closed = async move { link.close(out).await };
        tokio::select! {
            _ = async { tokio::join!(saved, closed) } => {}
            () = closing::deadline(&shared.env, CLOSE_TIMEOUT) => {}
        }
    }

    /// Returns the contents of DISCONNECT, if the client needs one.
    fn disconnect(&self, end: End) -> Option<(Reason, Properties)> {
        let explain = |refusal: Refusal| Properties::error(Some(refusal.code), &refusal.message);
        let close = match end {
            End::Input(_) => return None,
            End::Rejected(reason, refusal) => {
                return Some((reason, refusal.map(explain).unwrap_or_default()));
            }
            End::Unsaved(refusal) if refusal.code == ErrorCode::Conflict => RESUMED_ELSEWHERE,
            // Before version 2.0.15 it would drop its remaining input, and exit with code 0. Without
            // the packet it reconnects, and fails if that is rejected. MQTT requires the packet only
            // for a takeover (section 3.1.4).
            End::Unsaved(_) | End::Closed(_)
                if self.state.deliveries.is_mosquitto_pub()
                    && !matches!(&end, End::Closed(close) if *close == RESUMED_ELSEWHERE) =>
            {
                return None;
            }
            End::Unsaved(refusal) => return Some((Reason::QuotaExceeded, explain(refusal))),
            End::Closed(close) => close,
        };
        let mut properties = Properties::error(None, close.reason);
        let reason = match close.code {
            _ if close == RESUMED_ELSEWHERE => Reason::SessionTakenOver,
            close::SESSION_MOVED => Reason::AdministrativeAction,
            close::TOKEN_EXPIRED => Reason::NotAuthorized,
            close::HEARTBEAT_MISSED => Reason::KeepAliveTimeout,
            close::POLICY => Reason::MessageRateTooHigh,
            close::TOO_SLOW => Reason::QuotaExceeded,
            _ if self.shared.admission.is_draining() || self.shared.env.is_isolated() => {
                let urls = residency::alternatives(&self.shared.env, &self.session.actor.tenant);
                match self.link.reference(&urls) {
                    Some(reference) => {
                        properties.add(ServerReference::new(reference));
                        Reason::UseAnotherServer
                    }
                    None => Reason::ServerShuttingDown,
                }
            }
            _ => Reason::ServerBusy,
        };
        Some((reason, properties))
    }
}
