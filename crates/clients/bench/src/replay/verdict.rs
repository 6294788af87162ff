//! Reads the history from an edge in every region, checks the invariants over all observations, and
//! builds the summary.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use checker::Report;
use client::Http;
use control_api::RegionState;
use control_api::access::Access;
use control_api::client::Control;
use control_api::out;
use serde::Serialize;
use wire::{ConversationId, DeviceId, UserId};

use super::driver::Driver;
use super::log::Skipped;
use crate::samples::Samples;

/// Maximum number of findings in the summary.
const FINDINGS_SHOWN: usize = 20;

/// The summary that `--json` prints.
#[derive(Debug, Serialize)]
pub(super) struct Summary {
    files: Vec<FileSummary>,
    sent: u64,
    acked: u64,
    lost: u64,
    duplicated: u64,
    reordered: u64,
    gaps: u64,
    seconds: f64,
    ack_ms: Percentiles,
    deliver_ms: Percentiles,
    tenant: String,
    /// Regions from which the history was read. Regions that are not up are skipped.
    pub(super) history_read_from: Vec<String>,
    skipped: Skipped,
    reconnects: u64,
    findings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct FileSummary {
    file: String,
    conversation_id: ConversationId,
    observer: UserId,
}

#[derive(Debug, Serialize)]
struct Percentiles {
    p50: f64,
    p99: f64,
}

impl Percentiles {
    fn of(latencies: impl IntoIterator<Item = Duration>) -> Self {
        let mut samples = Samples::default();
        latencies.into_iter().for_each(|latency| samples.record(latency));
        Self { p50: samples.p50().unwrap_or(0.0), p99: samples.p99().unwrap_or(0.0) }
    }
}

pub(super) struct Verdict {
    pub(super) summary: Summary,
    is_clean: bool,
}

/// Reads the history in every region and checks the invariants.
///
/// # Errors
/// Fails if the history cannot be read from a region that is up.
pub(super) async fn verify(
    access: &Access,
    dir: &Path,
    driver: &Driver,
    seconds: f64,
) -> anyhow::Result<Verdict> {
    let mut regions = Vec::new();
    for region in access.regions() {
        if !is_up(dir, region).await {
            out::note(format_args!("{region} is not up; skipping its history check"));
            continue;
        }
        match read_history(access, region, driver).await {
            Ok(()) => {}
            // The region failed during the read. The messages received so far are checked, but they
            // may be incomplete.
            Err(error) if !is_up(dir, region).await => {
                out::note(format_args!("{region} is no longer up: {error}"));
                continue;
            }
            Err(error) => return Err(error),
        }
        regions.push(region.clone());
    }
    let report = driver.ledger.report();
    Ok(Verdict {
        is_clean: report.is_clean(),
        summary: summarise(access, driver, seconds, regions, &report),
    })
}

/// Returns whether the region's edge is expected to respond. Assumes that it is if the mesh does
/// not report region states.
async fn is_up(dir: &Path, name: &str) -> bool {
    let Ok(control) = Control::open(dir) else { return true };
    let states = control.regions().await.unwrap_or_default();
    states.iter().all(|state| state.name != name || state.state == RegionState::Up)
}

async fn read_history(access: &Access, region: &str, driver: &Driver) -> anyhow::Result<()> {
    let device = DeviceId::new("reader")?;
    let quiet_timeout = driver.quiet_timeout.min(Duration::from_secs(60));
    let options = client::Options {
        http_timeout: quiet_timeout,
        ..access.options(&driver.plan.observer, Some(&device), region)
    };
    let http = Http::new(&options).at(access.edges_of(region));
    let read = driver.ledger.read_history(region, &http).await;
    read.map_err(|error| anyhow::anyhow!("failed to read the history at {region}: {error}"))
}

fn summarise(
    access: &Access,
    driver: &Driver,
    seconds: f64,
    history_read_from: Vec<String>,
    report: &Report,
) -> Summary {
    let Driver { plan, ledger, .. } = driver;
    let ack_ms = Percentiles::of(ledger.acks().iter().map(|ack| ack.acked - ack.sent));
    let deliver_ms = Percentiles::of(ledger.delivery_latencies());
    let files = plan.files.iter().filter_map(|file| {
        let conversation_id = file.conversation?;
        Some(FileSummary {
            file: file.file.clone(),
            conversation_id,
            observer: plan.observer.clone(),
        })
    });
    let found = report
        .findings
        .iter()
        .map(|(conversation, finding)| format!("{conversation}: {finding:?}"));
    let unacked = if report.acked < report.sent { ledger.errors() } else { Vec::new() };
    Summary {
        files: files.collect(),
        sent: report.sent,
        acked: report.acked,
        lost: report.lost,
        duplicated: report.duplicated,
        reordered: report.reordered,
        gaps: report.gaps,
        seconds: (seconds * 1000.0).round() / 1000.0,
        ack_ms,
        deliver_ms,
        tenant: access.tenant().to_string(),
        history_read_from,
        skipped: plan.skipped,
        reconnects: ledger.counts().reconnects,
        findings: found.chain(unacked).take(FINDINGS_SHOWN).collect(),
    }
}

impl Verdict {
    /// Formats the summary as human-readable text.
    pub(super) fn to_text(&self) -> String {
        let s = &self.summary;
        let mut text = String::new();
        let mut print_line =
            |line: String| writeln!(text, "{line}").expect("writing to a String cannot fail");
        for file in &s.files {
            print_line(format!("{}  {}", file.conversation_id, file.file));
        }
        let Skipped { events, actions, empty } = s.skipped;
        print_line(format!(
            "{} of {} messages acknowledged in {:.1} s ({:.0} per second); skipped: \
             {events} events, {actions} actions, {empty} empty lines",
            s.acked,
            s.sent,
            s.seconds,
            s.acked as f64 / s.seconds.max(0.001)
        ));
        print_line(format!("ack      p50 {:>9.2} ms   p99 {:>9.2} ms", s.ack_ms.p50, s.ack_ms.p99));
        print_line(format!(
            "deliver  p50 {:>9.2} ms   p99 {:>9.2} ms",
            s.deliver_ms.p50, s.deliver_ms.p99
        ));
        print_line(format!(
            "{} lost, {} duplicated, {} reordered, {} gaps, checked against live delivery \
             in every region and the history in {}; {} reconnects",
            s.lost,
            s.duplicated,
            s.reordered,
            s.gaps,
            s.history_read_from.join(", "),
            s.reconnects
        ));
        s.findings.iter().for_each(|finding| print_line(format!("  {finding}")));
        text.trim_end().to_owned()
    }

    /// Checks that every message was acknowledged and no invariant was violated.
    ///
    /// # Errors
    /// Fails with the counts of violations or of unacknowledged messages.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let Summary { sent, acked, lost, duplicated, reordered, gaps, .. } = self.summary;
        if !self.is_clean {
            anyhow::bail!(
                "verification failed: {lost} lost, {duplicated} duplicated, {reordered} \
                 reordered, {gaps} gaps"
            );
        }
        if acked < sent {
            anyhow::bail!("{} of {sent} messages were not acknowledged", sent - acked);
        }
        Ok(())
    }
}
