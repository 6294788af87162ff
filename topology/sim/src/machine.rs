//! A simulated machine, with an address, clocks and at most one process. The process is a separate
//! tokio runtime with paused time, so it can be killed at any await point, be suspended while other
//! machines run, and have inaccurate clocks.

use std::future::Future;
use std::net::IpAddr;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::runtime::{Builder, Handle, RngSeed, Runtime, UnhandledPanic};
use tokio::time::Instant;
use turmoil_net::HostId;

use crate::fabric::Fabric;
use crate::hooks;

/// The wall-clock time at the start of every run: 1 January 2026.
pub const EPOCH: Duration = Duration::from_secs(1_767_225_600);
/// Initial value of the monotonic clocks. It is nonzero so that code can subtract from an
/// `Instant`.
const UPTIME: Duration = Duration::from_secs(100_000);

pub struct Machine {
    /// The machine's name in the timeline.
    pub name: String,
    pub ip: IpAddr,
    host: HostId,
    process: Option<Process>,
    is_paused: bool,
    /// Clock seconds per true second.
    rate: f64,
    /// Time elapsed on the machine's monotonic clock.
    elapsed: Duration,
    /// Offset of the wall clock in milliseconds.
    offset_ms: i64,
    rng: SmallRng,
}

struct Process {
    runtime: Runtime,
    /// Start time of the process on the runtime's clock. `started_elapsed` is the same time on the
    /// machine's clock.
    started: Instant,
    started_elapsed: Duration,
}

impl Machine {
    /// Creates a machine without a process.
    pub fn new(name: String, ip: IpAddr, host: HostId, seed: u64) -> Self {
        let rng = SmallRng::seed_from_u64(seed);
        Self {
            name,
            ip,
            host,
            process: None,
            is_paused: false,
            rate: 1.0,
            elapsed: Duration::ZERO,
            offset_ms: 0,
            rng,
        }
    }

    /// Returns whether the machine has a process, running or paused.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.process.is_some()
    }

    /// Returns whether the machine has a process that is not paused.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.process.is_some() && !self.is_paused
    }

    /// Starts a process with `main` as its first task.
    ///
    /// # Errors
    /// Fails if the runtime cannot be created.
    pub fn start(
        &mut self,
        fabric: &Fabric,
        main: impl Future<Output = ()> + Send + 'static,
    ) -> std::io::Result<()> {
        self.enter(fabric);
        let seed = RngSeed::from_bytes(&self.rng.random::<[u8; 32]>());
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(seed)
            .unhandled_panic(UnhandledPanic::Ignore)
            .build()?;
        let started = runtime.block_on(async {
            // Timers have millisecond resolution, so align the start to a millisecond.
            tokio::time::sleep(Duration::from_millis(1)).await;
            Instant::now()
        });
        runtime.spawn(main);
        self.is_paused = false;
        self.process = Some(Process { runtime, started, started_elapsed: self.elapsed });
        Ok(())
    }

    /// Kills the process. The machine's kernel closes its sockets.
    pub fn kill(&mut self, fabric: &Fabric) {
        self.enter(fabric);
        self.process = None;
        self.is_paused = false;
    }

    /// Pauses or resumes the process.
    pub fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Sets the rate of the clocks and shifts the wall clock by `jump_ms`.
    pub fn set_clock(&mut self, rate: f64, jump_ms: i64) {
        self.rate = rate;
        self.offset_ms += jump_ms;
    }

    /// Returns a handle to the process's runtime.
    #[must_use]
    pub fn handle(&self) -> Option<Handle> {
        self.process.as_ref().map(|process| process.runtime.handle().clone())
    }

    /// Returns the number of live tasks.
    #[must_use]
    pub fn tasks(&self) -> usize {
        self.process.as_ref().map_or(0, |process| process.runtime.metrics().num_alive_tasks())
    }

    /// Runs the machine for one tick of virtual time.
    pub fn run(&mut self, fabric: &Fabric, tick: Duration) {
        self.enter(fabric);
        self.elapsed += tick.mul_f64(self.rate);
        let Some(process) = self.process.as_ref().filter(|_| !self.is_paused) else { return };
        let until = process.started + (self.elapsed - process.started_elapsed);
        process.runtime.block_on(async {
            let lag = until.saturating_duration_since(Instant::now());
            if lag > 2 * tick.mul_f64(self.rate) {
                // The process was paused, so all of that time elapses at once.
                tokio::time::advance(lag - tick.mul_f64(self.rate)).await;
            }
            tokio::time::sleep_until(until).await;
        });
    }

    /// Makes this thread use this machine's clocks and sockets.
    fn enter(&self, fabric: &Fabric) {
        fabric.set_current(self.host);
        let offset = Duration::from_millis(self.offset_ms.unsigned_abs());
        let wall = EPOCH + self.elapsed;
        let wall = if self.offset_ms < 0 { wall.saturating_sub(offset) } else { wall + offset };
        hooks::set_clocks(UPTIME + self.elapsed, wall);
    }
}
