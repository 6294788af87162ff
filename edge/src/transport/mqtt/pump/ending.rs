//! Ends a session: stores its final position, and sends the reason to a version 5 client.

use mqtt_protocol_core::mqtt::packet::ServerReference;
use mqtt_protocol_core::mqtt::result_code::DisconnectReasonCode as Reason;
use wire::ErrorCode;
use wire::client::close;
use wire::command::Refusal;

use super::{CLOSE_TIMEOUT, InputEnd, Pump, State, record};
use crate::admission::residency;
use crate::client::{DEVICE_REMOVED, RESUMED_ELSEWHERE};
use crate::outbox::Close;
use crate::transport::closing;
use crate::transport::mqtt::packet::encode::Properties;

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
        let Self { shared, mut link, state, out, .. } = self;
        let State { deliveries, checkpoints, .. } = state;
        // The session ends after its checkpoint, so that a drain waits for that too.
        let saved = async move {
            let Some(mut checkpoints) = checkpoints else { return drop(deliveries) };
            let record = record(&deliveries, &checkpoints, false);
            if let Err(refusal) = checkpoints.finish(record).await {
                tracing::debug!(code = %refusal.code, "failed to store an MQTT session");
            }
        };
        let closed = async move { link.close(out).await };
        tokio::select! {
            _ = async { tokio::join!(saved, closed) } => {}
            () = closing::deadline(&shared.env, CLOSE_TIMEOUT) => {}
        }
    }

    /// Returns the contents of DISCONNECT, unless the client has disconnected.
    fn disconnect(&self, end: End) -> Option<(Reason, Properties)> {
        let explain = |refusal: Refusal| Properties::error(Some(refusal.code), &refusal.message);
        let close = match end {
            End::Input(_) => return None,
            End::Rejected(reason, refusal) => {
                return Some((reason, refusal.map(explain).unwrap_or_default()));
            }
            End::Unsaved(refusal) if refusal.code == ErrorCode::Conflict => RESUMED_ELSEWHERE,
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
            _ if self.shared.admission.is_draining() => {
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
