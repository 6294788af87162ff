//! Deterministic clocks and randomness, implemented by overriding libc's functions in this binary.
//!
//! Production code calls std, tokio, ring or rand, which all end up in `clock_gettime`, `getrandom`
//! or `syscall`. The linker prefers this module's definitions to libc's. On a thread that has not
//! called [`begin`], the calls are forwarded to the kernel.
//!
//! Because these symbols replace libc's, **this crate must never be linked into a production
//! binary**. A test in `tests/tidy` checks that no crate depends on it.
//!
//! | Caller | Overridden function |
//! |---|---|
//! | `std::time::{Instant, SystemTime}` | `clock_gettime` |
//! | `HashMap` keys, `rand::rng()`, `getrandom` | `getrandom` |
//! | ring | `syscall(SYS_getrandom, …)` |

#![allow(unsafe_code, reason = "overrides libc functions, which have a C interface")]

use std::cell::{Cell, RefCell};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngCore, SeedableRng};

/// Whether the hooks are compiled in, which is the case only on Linux on x86-64. Elsewhere runs
/// would not be reproducible, so the simulator exits with an error.
pub const SUPPORTED: bool = cfg!(all(target_os = "linux", target_arch = "x86_64"));

thread_local! {
    // These have no destructors, because the hooks can be called at any time, even during thread
    // exit.
    static ACTIVE: Cell<bool> = const { Cell::new(false) };
    static MONOTONIC: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static WALL: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static RNG: RefCell<Option<SmallRng>> = const { RefCell::new(None) };
}

/// Freezes this thread's clocks at the values given to [`set_clocks`] and seeds its randomness.
/// Call this first in a new thread, because earlier hash keys and random values are not
/// reproducible.
pub fn begin(seed: u64) {
    // A thread's first allocation seeds the allocator, which must not consume the run's randomness.
    drop(std::hint::black_box(Box::new(0_u8)));
    RNG.with(|rng| *rng.borrow_mut() = Some(SmallRng::seed_from_u64(seed)));
    ACTIVE.set(true);
}

/// Restores the kernel's clocks and randomness for this thread.
pub fn end() {
    ACTIVE.set(false);
}

/// Sets this thread's monotonic clock and its wall clock (time since the Unix epoch).
pub fn set_clocks(monotonic: Duration, wall: Duration) {
    MONOTONIC.set(monotonic);
    WALL.set(wall);
}

/// Returns the real CPU time of this thread, bypassing the hooks.
#[must_use]
pub fn thread_cpu_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    // SAFETY: the kernel writes one `timespec` to `time`, which is a valid local variable.
    unsafe {
        kernel::call(
            libc::SYS_clock_gettime,
            [libc::CLOCK_THREAD_CPUTIME_ID as i64, (&raw mut time) as i64, 0, 0, 0, 0],
        );
    }
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Fills `bytes` from the seeded generator. Returns `false` if this thread is not simulating.
fn fill_seeded(bytes: &mut [u8]) -> bool {
    // The generator may already be destroyed during thread exit. The caller then uses the kernel.
    let fill = |rng: &RefCell<Option<SmallRng>>| match rng.try_borrow_mut() {
        Ok(mut rng) => rng.as_mut().map(|rng| rng.fill_bytes(bytes)).is_some(),
        Err(_) => false,
    };
    ACTIVE.try_with(Cell::get).unwrap_or(false) && RNG.try_with(fill).unwrap_or(false)
}

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod kernel {
    use std::slice;

    use libc::{c_int, c_long, c_uint, c_void, clockid_t, size_t, ssize_t, timespec};

    use super::{ACTIVE, Cell, MONOTONIC, WALL, fill_seeded};

    /// Makes a raw system call. Returns a negative error number on failure.
    ///
    /// # Safety
    /// The arguments must meet the requirements of the system call.
    pub(super) unsafe fn call(number: c_long, args: [c_long; 6]) -> c_long {
        let result;
        // SAFETY: this follows the x86-64 system call convention, which preserves all registers
        // except rax, rcx and r11.
        unsafe {
            std::arch::asm!(
                "syscall",
                inlateout("rax") number => result,
                in("rdi") args[0], in("rsi") args[1], in("rdx") args[2],
                in("r10") args[3], in("r8") args[4], in("r9") args[5],
                lateout("rcx") _, lateout("r11") _,
            );
        }
        result
    }

    /// Converts a raw result to libc's convention: on failure, sets `errno` and returns -1.
    fn to_libc_result(result: c_long) -> c_long {
        if (-4095..0).contains(&result) {
            // SAFETY: `__errno_location` returns a valid pointer to this thread's `errno`.
            unsafe { *libc::__errno_location() = c_int::try_from(-result).unwrap_or(libc::EIO) };
            return -1;
        }
        result
    }

    #[unsafe(no_mangle)]
    unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        let simulated = match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => WALL.try_with(Cell::get),
            libc::CLOCK_MONOTONIC
            | libc::CLOCK_MONOTONIC_COARSE
            | libc::CLOCK_MONOTONIC_RAW
            | libc::CLOCK_BOOTTIME => MONOTONIC.try_with(Cell::get),
            _ => return real_clock_gettime(clock, time),
        };
        match (ACTIVE.try_with(Cell::get), simulated) {
            (Ok(true), Ok(simulated)) => {
                let nanos = i64::from(simulated.subsec_nanos());
                // SAFETY: the caller passes a valid pointer to a `timespec`.
                unsafe {
                    *time = timespec { tv_sec: simulated.as_secs().cast_signed(), tv_nsec: nanos }
                };
                0
            }
            _ => real_clock_gettime(clock, time),
        }
    }

    fn real_clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        // SAFETY: the caller's arguments are forwarded unchanged.
        let result =
            unsafe { call(libc::SYS_clock_gettime, [clock.into(), time as c_long, 0, 0, 0, 0]) };
        c_int::try_from(to_libc_result(result)).unwrap_or(-1)
    }

    #[unsafe(no_mangle)]
    unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
        // SAFETY: the caller passes a buffer of `length` bytes.
        if !buffer.is_null()
            && fill_seeded(unsafe { slice::from_raw_parts_mut(buffer.cast(), length) })
        {
            return length.cast_signed();
        }
        // SAFETY: the caller's arguments are forwarded unchanged.
        let result = unsafe {
            call(
                libc::SYS_getrandom,
                [buffer as c_long, length.cast_signed() as c_long, flags.into(), 0, 0, 0],
            )
        };
        to_libc_result(result) as ssize_t
    }

    /// libc's `syscall` is variadic, but on x86-64 integer arguments are passed the same way as
    /// here.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn syscall(
        number: c_long,
        a: c_long,
        b: c_long,
        c: c_long,
        d: c_long,
        e: c_long,
        f: c_long,
    ) -> c_long {
        if number == libc::SYS_getrandom {
            // SAFETY: for this system call number, the caller passes the arguments of `getrandom`.
            return unsafe {
                getrandom(a as *mut c_void, b.cast_unsigned() as size_t, c as c_uint) as c_long
            };
        }
        // SAFETY: the caller's arguments are forwarded unchanged.
        to_libc_result(unsafe { call(number, [a, b, c, d, e, f]) })
    }
}

#[cfg(all(test, target_os = "linux", target_arch = "x86_64"))]
mod tests {
    use std::collections::HashMap;
    use std::time::{Instant, SystemTime, UNIX_EPOCH};

    use rand::Rng as _;

    use super::*;

    fn random_values_in_new_thread(seed: u64) -> (u64, Vec<u32>, Vec<u8>) {
        let thread = std::thread::Builder::new().spawn(move || {
            begin(seed);
            let map: HashMap<u32, ()> = (0..50).map(|n| (n, ())).collect();
            let mut ring = vec![0; 24];
            assert_eq!(
                unsafe { libc::syscall(libc::SYS_getrandom, ring.as_mut_ptr(), ring.len(), 0) },
                24
            );
            (rand::rng().random(), map.into_keys().collect(), ring)
        });
        thread.unwrap().join().unwrap()
    }

    #[test]
    fn the_seed_determines_all_randomness_of_a_thread() {
        let first = random_values_in_new_thread(7);
        assert_eq!(first, random_values_in_new_thread(7));
        assert_ne!(first, random_values_in_new_thread(8));
    }

    #[test]
    fn clocks_are_frozen_only_in_a_simulating_thread() {
        let before = Instant::now();
        let thread = std::thread::Builder::new().spawn(|| {
            begin(1);
            set_clocks(Duration::from_secs(5), Duration::from_secs(1_800_000_000));
            let (now, wall) = (Instant::now(), SystemTime::now());
            set_clocks(Duration::from_millis(5_250), Duration::from_secs(1_800_000_001));
            assert_eq!(now.elapsed(), Duration::from_millis(250));
            assert_eq!(
                wall.duration_since(UNIX_EPOCH).unwrap(),
                Duration::from_secs(1_800_000_000)
            );
        });
        thread.unwrap().join().unwrap();
        assert!(before.elapsed() < Duration::from_secs(600));
        assert!(thread_cpu_time() > Duration::ZERO);
    }
}
