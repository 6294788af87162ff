//! Judges the state of a zone's backup and of its drills.

use std::time::Duration;

use tasks::clock::unix_ms;
use topology::world::Zone;
use wire::client::http::BackupsResponse;

use super::Check;

const NAME: &str = "bucket";
/// A backup that is this far behind has stalled, even if it reports no error.
const LAG_MAX: Duration = Duration::from_secs(10 * 60);

/// Checks a zone that has a destination.
pub(crate) fn check_backup(zone: &Zone, status: &BackupsResponse) -> Vec<Check> {
    let failed =
        |detail: &str, hint| Check::failed(NAME, format!("zone {}: {detail}", zone.name), hint);
    let hint = "repair the backup destination, or correct the file that the error names; the \
                backup then catches up by itself";
    let lag = status.last_success_ms.map(|ms| Duration::from_millis(unix_ms().saturating_sub(ms)));
    let mut checks = vec![match (&status.error, lag) {
        (Some(error), _) => failed(error, hint),
        (None, None) => failed("the first backup has not finished", "wait, and watch the log"),
        (None, Some(lag)) if lag > LAG_MAX => {
            failed(&format!("the backup is {} minutes behind", lag.as_secs() / 60), hint)
        }
        (None, Some(_)) => {
            Check::passed(NAME, format!("the backup of zone {} is current", zone.name))
        }
    }];
    let hint = "allow the server to delete expired backups at the destination";
    checks.extend(status.prune_error.iter().map(|error| failed(error, hint)));
    let hint =
        "run `hearth backup drill` to see the error; the server repeats its own every 6 hours";
    checks.extend(status.drill_error.iter().map(|error| failed(error, hint)));
    checks
}
