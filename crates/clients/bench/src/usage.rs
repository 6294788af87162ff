//! Reads CPU and memory use from Linux's `/proc`. On other systems, every reading is `None`.

use std::collections::HashMap;
use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The mesh component and the CPU time so far, in nanoseconds, of each thread in a process.
struct Threads(HashMap<PathBuf, (Component, u64)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Component {
    Edge,
    Core,
    Store,
    Other,
}

impl Threads {
    fn read(pid: Option<u32>) -> Option<Self> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", pid?)).ok()?.flatten();
        let used = threads.filter_map(|thread| {
            let name = read_to_string(thread.path().join("comm")).ok()?;
            Some((thread.path(), (classify(&name), cpu_ns(&thread.path())?)))
        });
        Some(Self(used.collect())).filter(|threads| !threads.0.is_empty())
    }

    /// Returns the CPU time in microseconds since `before`, for one component or for all. Threads
    /// that have exited are not counted.
    fn micros_since(&self, before: &Self, only: Option<Component>) -> f64 {
        let threads =
            self.0.iter().filter(|(_, (component, _))| only.is_none_or(|only| only == *component));
        let since = |(thread, (_, ns)): (_, &(Component, u64))| {
            ns.saturating_sub(before.0.get::<PathBuf>(thread).map_or(0, |(_, ns)| *ns))
        };
        threads.map(since).sum::<u64>() as f64 / 1e3
    }
}

/// Measures the CPU time that a process uses during an interval.
pub(super) struct Meter {
    pid: Option<u32>,
    before: Option<Threads>,
}

impl Meter {
    pub(super) fn start(pid: Option<u32>) -> Self {
        Self { pid, before: Threads::read(pid) }
    }

    /// Returns the CPU time per operation in microseconds, as `[total, edges, cores, store]`.
    pub(super) fn micros_per_op(self, operations: u64) -> [Option<f64>; 4] {
        let snapshots = Threads::read(self.pid).zip(self.before).filter(|_| operations > 0);
        [None, Some(Component::Edge), Some(Component::Core), Some(Component::Store)].map(|only| {
            let (now, before) = snapshots.as_ref()?;
            Some(now.micros_since(before, only) / operations as f64)
        })
    }
}

/// Classifies a thread by its name. `hearth up` names threads after their node.
fn classify(thread: &str) -> Component {
    if thread.contains("/edge/") {
        Component::Edge
    } else if thread.contains("/core/") {
        Component::Core
    } else if thread.starts_with("commit-") || thread.starts_with("fjall") {
        Component::Store
    } else {
        Component::Other
    }
}

fn cpu_ns(thread: &Path) -> Option<u64> {
    read_to_string(thread.join("schedstat")).ok()?.split(' ').next()?.parse().ok()
}

/// Returns the CPU time of the calling thread.
pub(super) fn own_cpu() -> Option<Duration> {
    cpu_ns("/proc/thread-self".as_ref()).map(Duration::from_nanos)
}

/// Cumulative clock ticks of all CPUs.
#[derive(Clone, Copy)]
pub(super) struct CpuTicks {
    all: f64,
    /// Ticks used by anything other than this process, its exited children and the mesh. Includes
    /// hypervisor steal time.
    foreign: f64,
}

impl CpuTicks {
    pub(super) fn now(mesh: Option<u32>) -> Option<Self> {
        let machine: Vec<f64> = numbers(read_to_string("/proc/stat").ok()?.lines().next()?);
        let (all, idle) = (machine.get(..8)?.iter().sum(), machine[3] + machine[4]);
        Some(Self {
            all,
            foreign: all
                - idle
                - process_ticks(std::process::id())?
                - mesh.and_then(process_ticks).unwrap_or(0.0),
        })
    }

    /// Returns the fraction of the machine's CPU time that other programs have used since `before`.
    pub(super) fn foreign_share(self, before: Self) -> f64 {
        ((self.foreign - before.foreign) / (self.all - before.all).max(1.0)).max(0.0)
    }
}

/// Returns the CPU time of a process in hundredths of a second, including threads that have exited.
pub(super) fn process_ticks(pid: u32) -> Option<f64> {
    let text = read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields: Vec<f64> = numbers(text.rsplit_once(')')?.1);
    // utime, stime, cutime, cstime of proc_pid_stat(5).
    Some(fields.get(10..14)?.iter().sum::<f64>())
}

fn numbers(text: &str) -> Vec<f64> {
    text.split(' ').filter_map(|it| it.parse().ok()).collect()
}

pub(crate) fn resident_kib(pid: u32) -> Option<f64> {
    kib(&format!("/proc/{pid}/status"), "VmRSS")
}

/// Returns the machine-wide kernel slab memory, which includes sockets.
pub(super) fn kernel_kib() -> Option<f64> {
    kib("/proc/meminfo", "Slab")
}

/// Returns the load generator's peak memory use and the machine's total memory, in KiB.
pub(super) fn machine_memory() -> Option<(f64, f64)> {
    kib("/proc/self/status", "VmHWM").zip(kib("/proc/meminfo", "MemTotal"))
}

/// Returns the value after `name:` in a `/proc` file.
pub(super) fn field(file: &str, name: &str) -> Option<String> {
    let text = read_to_string(file).ok()?;
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    Some(fields.find(|(key, _)| key.trim() == name)?.1.trim().to_owned())
}

pub(super) fn kib(file: &str, name: &str) -> Option<f64> {
    field(file, name)?.trim_end_matches(" kB").parse().ok()
}
