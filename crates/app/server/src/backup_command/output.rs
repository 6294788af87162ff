//! The line that describes a backup.

use backup::Summary;
use control_api::out;

pub(super) const GUIDE: &str = "docs/guides/backup.md#incomplete-backups";

pub(super) fn print(verb: &str, summary: &Summary, json: bool) -> anyhow::Result<()> {
    let Summary { backup_id, zone, bytes, .. } = summary;
    for warning in &summary.warnings {
        out::note(format_args!("warning: backup {backup_id} of zone {zone}: {warning}"));
    }
    if json {
        return Ok(out::json(summary)?);
    }
    let size = if summary.incremental {
        format!("incremental: the earlier backups and {bytes} more bytes")
    } else {
        format!("full: {bytes} bytes")
    };
    let kind = if summary.complete { "backup" } else { "incomplete backup" };
    Ok(out::line(format!("{verb} {kind} {backup_id} of zone {zone} ({size})"))?)
}
