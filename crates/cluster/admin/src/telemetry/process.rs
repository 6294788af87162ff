//! The standard process metrics of Prometheus clients. They are rendered here because the `metrics`
//! facade has no fractional counters. Those that need `/proc` are omitted on other systems.

use std::fs;
use std::sync::LazyLock;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// Initialized together with the recorder.
pub(super) static STARTED: LazyLock<Duration> = LazyLock::new(tasks::clock::unix_time);

pub(super) fn render() -> String {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let bytes = |name: &str| field(&status, name).map(|kib| kib * 1024.0);
    let cpu = clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).ok().map(Duration::from);
    let fds = fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as f64);
    let all = [
        ("process_cpu_seconds_total", "User and system CPU time", cpu.map(|it| it.as_secs_f64())),
        ("process_max_fds", "Limit on open file descriptors", field(&limits, "Max open files")),
        ("process_open_fds", "Open file descriptors", fds),
        ("process_resident_memory_bytes", "Resident memory", bytes("VmRSS:")),
        ("process_start_time_seconds", "Unix time of the start", Some(STARTED.as_secs_f64())),
        ("process_threads", "Operating system threads", field(&status, "Threads:")),
        ("process_virtual_memory_bytes", "Virtual memory", bytes("VmSize:")),
    ];
    let families = all.into_iter().filter_map(|(name, help, value)| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        Some(format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {}\n\n", value?))
    });
    families.collect()
}

/// Returns the first number on the line that starts with `name`.
fn field(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}
