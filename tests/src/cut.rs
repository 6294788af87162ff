//! Crash injection: kills a process immediately before its n-th file system modification.
//!
//! The process is traced with ptrace at every system call, so every point between two modifications
//! can be tested. SIGKILL is sent when the process has entered the n-th modifying system call,
//! before the kernel executes it. Writes to sockets and standard output are not counted.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;

use nix::errno::Errno;
use nix::libc;
use nix::sys::ptrace::{self, Options};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

/// The result of a traced run.
pub struct Outcome {
    /// Number of completed file system modifications.
    pub changes: u64,
    /// The exit status, or `None` if the process was killed before a modification.
    pub status: Option<ExitStatus>,
    /// The complete lines that the process wrote to stdout.
    pub stdout: Vec<String>,
}

/// Returns whether tracing is supported on this platform.
#[must_use]
pub fn is_supported() -> bool {
    cfg!(all(target_os = "linux", target_arch = "x86_64"))
}

/// Runs a program until its `kill_at`-th modification in `dir` (starting at 1), or until it exits.
/// Sends SIGTERM when the program prints a line for which `is_last` returns true.
#[must_use]
pub fn run(program: &Command, dir: &Path, kill_at: u64, is_last: fn(&str) -> bool) -> Outcome {
    let (mut child, lines) = spawn_waiting(program);
    let pid = pid_of(child.id());
    let options = Options::PTRACE_O_TRACESYSGOOD
        | Options::PTRACE_O_TRACECLONE
        | Options::PTRACE_O_TRACEFORK
        | Options::PTRACE_O_TRACEVFORK
        | Options::PTRACE_O_TRACEEXEC
        | Options::PTRACE_O_EXITKILL;
    ptrace::seize(pid, options).expect("a child can be traced");
    ptrace::interrupt(pid).expect("the process is running");
    child
        .stdin
        .take()
        .expect("the stream is piped")
        .write_all(b"go\n")
        .expect("the shell reads its input");
    let mut stdout = Vec::new();
    let mut changes = 0;
    let status = loop {
        stdout.extend(lines.try_iter().inspect(|line| {
            if is_last(line) {
                _ = kill(pid, Signal::SIGTERM);
            }
        }));
        // Wait only for this thread's children, because other tests have their own.
        let flags = WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD;
        match waitpid(None, Some(flags)).expect("failed to wait for the traced process") {
            WaitStatus::PtraceSyscall(thread) => {
                if is_change(thread, pid, dir) {
                    if changes + 1 == kill_at {
                        kill(pid, Signal::SIGKILL).expect("the process is running");
                        break None;
                    }
                    changes += 1;
                }
                resume(thread, None);
            }
            WaitStatus::PtraceEvent(thread, ..) => resume(thread, None),
            WaitStatus::Stopped(thread, signal) => resume(thread, Some(signal)),
            WaitStatus::Exited(status, code) if status == pid => {
                break Some(ExitStatus::from_raw(code << 8));
            }
            WaitStatus::Signaled(status, signal, _) if status == pid => {
                break Some(ExitStatus::from_raw(signal as i32));
            }
            WaitStatus::Exited(..)
            | WaitStatus::Signaled(..)
            | WaitStatus::Continued(_)
            | WaitStatus::StillAlive => {}
        }
    };
    if status.is_none() {
        // Every thread must have exited before another process opens the files.
        while !matches!(
            waitpid(None, Some(WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD)),
            Err(Errno::ECHILD)
        ) {}
    }
    stdout.extend(lines.iter());
    Outcome { changes, status, stdout }
}

/// Starts the program through a shell that first waits for a line on stdin.
fn spawn_waiting(program: &Command) -> (Child, mpsc::Receiver<String>) {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", "read go; exec \"$@\"", "sh"]);
    shell.arg(program.get_program()).args(program.get_args());
    for (name, value) in program.get_envs() {
        shell.env(name, value.unwrap_or_default());
    }
    let mut child =
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a shell starts");
    let stdout = BufReader::new(child.stdout.take().expect("the stream is piped"));
    let (send, lines) = mpsc::sync_channel(65_536);
    std::thread::spawn(move || {
        for line in stdout.lines().map_while(Result::ok) {
            if send.send(line).is_err() {
                return;
            }
        }
    });
    (child, lines)
}

fn pid_of(id: u32) -> Pid {
    Pid::from_raw(i32::try_from(id).expect("a process id"))
}

/// Resumes a thread until its next system call. Ignores threads that have exited.
fn resume(thread: Pid, signal: Option<Signal>) {
    match ptrace::syscall(thread, signal) {
        Ok(()) | Err(Errno::ESRCH) => {}
        Err(error) => panic!("tracing: {error}"),
    }
}

/// Returns whether a thread is entering a system call that modifies a file.
#[cfg(target_arch = "x86_64")]
fn is_change(thread: Pid, process: Pid, dir: &Path) -> bool {
    let is_entry =
        ptrace::syscall_info(thread).is_ok_and(|info| info.op == libc::PTRACE_SYSCALL_INFO_ENTRY);
    let Some(regs) = is_entry.then(|| ptrace::getregs(thread).ok()).flatten() else { return false };
    let creates = |flags: u64| flags & u64::from(libc::O_CREAT.cast_unsigned()) != 0;
    match i64::from_ne_bytes(regs.orig_rax.to_ne_bytes()) {
        libc::SYS_mkdir
        | libc::SYS_mkdirat
        | libc::SYS_rename
        | libc::SYS_renameat
        | libc::SYS_renameat2
        | libc::SYS_unlink
        | libc::SYS_unlinkat
        | libc::SYS_link
        | libc::SYS_linkat
        | libc::SYS_rmdir => true,
        libc::SYS_open => creates(regs.rsi),
        libc::SYS_openat => creates(regs.rdx),
        libc::SYS_write
        | libc::SYS_writev
        | libc::SYS_pwrite64
        | libc::SYS_ftruncate
        | libc::SYS_fallocate => {
            let file = fs::read_link(format!("/proc/{process}/fd/{}", regs.rdi));
            file.is_ok_and(|file| file.starts_with(dir))
        }
        _ => false,
    }
}

#[cfg(not(target_arch = "x86_64"))]
fn is_change(_: Pid, _: Pid, _: &Path) -> bool {
    false
}
