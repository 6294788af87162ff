//! Cleans up after the test process, even if it is killed.
//!
//! A shell process reads the processes, network devices and directories to clean up from a pipe,
//! and removes them when the pipe closes.

use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use parking_lot::Mutex;

/// Reads one command per line, and cleans up at the end of the input.
const SCRIPT: &str = r#"
trap '' INT TERM HUP
pids=' ' spaces='' links='' folders=''
while read -r order name; do
    case $order in
        process) pids="$pids$name " ;;
        gone) pids="${pids%% $name *} ${pids#* $name }" ;;
        namespace) spaces="$spaces $name" ;;
        link) links="$links $name" ;;
        folder) folders="$folders$name
" ;;
    esac
done
[ "$pids" = ' ' ] || kill -KILL $pids
for link in $links; do ip link del "$link"; done
for space in $spaces; do ip netns del "$space"; done
sleep 0.2
printf %s "$folders" | while read -r folder; do rm -rf "$folder"; done
"#;

/// Handle to the cleanup shell. Dropping it runs the cleanup and waits for it to finish.
#[derive(Debug)]
pub struct Reaper(Mutex<Child>);

impl Default for Reaper {
    fn default() -> Self {
        Self::start()
    }
}

impl Reaper {
    /// Starts a reaper with nothing registered.
    #[must_use]
    pub fn start() -> Self {
        let shell = Command::new("sh")
            .args(["-c", SCRIPT, "reaper"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Self(Mutex::new(shell.expect("sh runs")))
    }

    /// Registers a process to kill.
    pub fn add_process(&self, pid: u32) {
        self.send("process", pid);
    }

    /// Unregisters a process that has exited and been waited for, because its id may be reused.
    pub fn remove_process(&self, pid: u32) {
        self.send("gone", pid);
    }

    /// Registers a network namespace to delete.
    pub fn add_namespace(&self, name: &str) {
        self.send("namespace", name);
    }

    /// Registers a network link to delete.
    pub fn add_link(&self, name: &str) {
        self.send("link", name);
    }

    /// Registers a directory to delete.
    pub fn add_dir(&self, path: &Path) {
        self.send("folder", path.display());
    }

    fn send(&self, command: &str, name: impl std::fmt::Display) {
        let mut shell = self.0.lock();
        let pipe = shell.stdin.as_mut().expect("stdin stays open until the reaper is dropped");
        writeln!(pipe, "{command} {name}").expect("the reaper reads until its pipe is closed");
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        let shell = self.0.get_mut();
        drop(shell.stdin.take());
        _ = shell.wait();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn sleeper() -> Child {
        Command::new("sleep").arg("600").spawn().expect("sleep runs")
    }

    #[test]
    fn dropping_the_reaper_removes_registered_resources_and_spares_unregistered_processes() {
        let dir = std::env::temp_dir().join(format!("hearth-reaper-{}", std::process::id()));
        std::fs::create_dir_all(dir.join("deep")).expect("failed to create the directory");
        let (mut first, mut spared, mut last) = (sleeper(), sleeper(), sleeper());
        let reaper = Reaper::start();
        reaper.add_dir(&dir);
        for child in [&first, &spared, &last] {
            reaper.add_process(child.id());
        }
        reaper.remove_process(spared.id());
        drop(reaper);
        for child in [&mut first, &mut last] {
            assert!(!child.wait().expect("failed to wait for the process").success());
        }
        assert!(!dir.exists());
        std::thread::sleep(Duration::from_millis(50));
        assert!(
            spared.try_wait().expect("failed to query the process status").is_none(),
            "an unregistered process must not be killed"
        );
        spared.kill().expect("failed to kill the process");
        spared.wait().expect("failed to wait for the process");
    }
}
