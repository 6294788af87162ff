//! Reports readiness to systemd, so that `systemctl start` returns when `/readyz` succeeds. See
//! <https://www.freedesktop.org/software/systemd/man/sd_notify.html>.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use admin::Readiness;

const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Sets the line that `systemctl status` shows.
pub(crate) fn set_status(status: &str) {
    notify(&format!("STATUS={}", status.replace('\n', " ")));
}

/// Shows the reasons why the process is not ready, and ends the unit's start when it is.
pub(crate) async fn report_start(readiness: impl Fn() -> Readiness) {
    if std::env::var_os(SOCKET_VARIABLE).is_none() {
        return;
    }
    loop {
        let Readiness { ready, reasons } = readiness();
        if ready {
            return notify("READY=1\nSTATUS=");
        }
        set_status(&reasons.join(", "));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn notify(message: &str) {
    let Some(path) = std::env::var_os(SOCKET_VARIABLE) else { return };
    let sent = UnixDatagram::unbound().and_then(|socket| socket.send_to(message.as_bytes(), path));
    if let Err(error) = sent {
        tracing::warn!(%error, "cannot notify systemd");
    }
}
