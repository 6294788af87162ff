//! Runs the commands for one server. `nodetool` reports several failures only in its output.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use store_cql::schema::TABLET_BALANCING;
use tokio::process::Command;

/// Timeout of a repair or compaction, so that one that hangs does not prevent all later ones.
const WORK_TIMEOUT: Duration = Duration::from_secs(2 * 24 * 3600);
/// Timeout of a command that only asks the server.
const QUERY_TIMEOUT: Duration = Duration::from_secs(300);
/// The bytes at the end of a failed command's output that go into the log.
const OUTPUT_MAX: usize = 2_000;
const MBEANS: &str = "org.apache.cassandra.db:type";

pub(super) struct Tools {
    via: String,
    restart: String,
    pub(super) is_scylladb: bool,
}

impl Tools {
    pub(super) fn new(via: &str, restart: &str) -> Self {
        Self { via: via.to_owned(), restart: restart.to_owned(), is_scylladb: false }
    }

    pub(super) async fn run(&self, line: &str) -> anyhow::Result<String> {
        self.run_within(line, WORK_TIMEOUT).await
    }

    async fn ask(&self, line: &str) -> anyhow::Result<String> {
        self.run_within(line, QUERY_TIMEOUT).await
    }

    /// Returns the standard output.
    async fn run_within(&self, line: &str, timeout: Duration) -> anyhow::Result<String> {
        let mut words = self.via.split_whitespace().chain(line.split_whitespace());
        let program = words.next().context("the command is empty")?;
        let mut command = Command::new(program);
        let output = command.args(words).stdin(Stdio::null()).kill_on_drop(true).output();
        let output = tokio::time::timeout(timeout, output).await;
        let output = output.with_context(|| format!("`{line}` timed out"))?;
        let output = output.with_context(|| format!("cannot run {program}"))?;
        if !output.status.success() {
            let [stdout, stderr] = [&output.stdout, &output.stderr]
                .map(|it| String::from_utf8_lossy(&it[it.len().saturating_sub(OUTPUT_MAX)..]));
            bail!("`{line}` failed ({}): {} {}", output.status, stdout.trim(), stderr.trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub(super) async fn host_id(&self) -> anyhow::Result<String> {
        let info = self.ask("nodetool info").await?;
        let mut fields = info.lines().filter_map(|line| line.split_once(':'));
        let id = fields.find(|(name, _)| name.trim() == "ID");
        Ok(id.context("`nodetool info` printed no ID")?.1.trim().to_owned())
    }

    /// Fails while a server joins, leaves or moves. It copies rows that may not be purged yet.
    pub(super) async fn check_ring(&self) -> anyhow::Result<()> {
        let status = self.ask("nodetool status").await?;
        let is_changing =
            |line: &&str| matches!(line.as_bytes(), [b'U' | b'D', b'J' | b'L' | b'M', b' ', ..]);
        match status.lines().find(is_changing) {
            Some(line) => bail!("a server is joining, leaving or moving: {line}"),
            None => Ok(()),
        }
    }

    /// Fails while the server keeps writes for another, which may contain purged data.
    pub(super) async fn check_hints(&self) -> anyhow::Result<()> {
        if !self.is_scylladb {
            let hints = self.ask("nodetool listpendinghints").await?;
            ensure!(hints.contains("does not have any pending"), "hints are pending: {hints}");
        }
        Ok(())
    }

    /// Returns the names of Cassandra's commit log segments that are in use.
    pub(super) async fn segments(&self) -> anyhow::Result<BTreeSet<String>> {
        let query = format!("nodetool sjk mx -mg -b {MBEANS}=Commitlog -f ActiveSegmentNames");
        let output = self.ask(&query).await?;
        let words = output.split(['[', ']', ',', ' ', '\n']);
        let names = words.filter(|word| word.starts_with("CommitLog-"));
        let names: BTreeSet<_> = names.map(str::to_owned).collect();
        ensure!(!names.is_empty(), "`{query}` listed no commit log: {output}");
        Ok(names)
    }

    /// Rewrites all files of a keyspace.
    pub(super) async fn compact(&self, keyspace: &str) -> anyhow::Result<()> {
        self.run(&format!("nodetool flush {keyspace}")).await?;
        if self.is_scylladb {
            // It otherwise keeps a tombstone while its partition is in a memtable or the commit log.
            let line = format!("nodetool compact --consider-only-existing-data true {keyspace}");
            return self.run(&line).await.map(drop);
        }
        // A server keeps the rows of ranges that it has given to a new one, and gets no tombstones for them.
        self.run(&format!("nodetool cleanup {keyspace}")).await?;
        let before = self.reduced_compactions().await?;
        self.run(&format!("nodetool compact {keyspace}")).await?;
        ensure!(
            self.reduced_compactions().await? == before,
            "the compaction left files out, because the disk has too little free space"
        );
        // The key cache and its file contain partition keys, and some of those contain user IDs.
        self.ask("nodetool invalidatekeycache").await?;
        let saved =
            self.ask(&format!("nodetool sjk mx -mc -b {MBEANS}=Caches -op saveCaches")).await?;
        ensure!(saved.lines().any(|line| line.trim() == "null"), "cannot save the caches: {saved}");
        Ok(())
    }

    async fn reduced_compactions(&self) -> anyhow::Result<u64> {
        let stats = self.ask("nodetool compactionstats").await?;
        let count = stats.lines().find_map(|line| line.strip_prefix("compactions reduced"));
        count
            .and_then(|it| it.trim().parse().ok())
            .context("`nodetool compactionstats` is unreadable")
    }

    /// ScyllaDB could otherwise move an uncompacted tablet to a compacted server.
    pub(super) async fn set_balancing(&self, is_enabled: bool) -> anyhow::Result<()> {
        if self.is_scylladb {
            self.ask(&format!("curl -fsS -X POST {TABLET_BALANCING}?enabled={is_enabled}")).await?;
        }
        Ok(())
    }

    pub(super) async fn restart(&self) -> anyhow::Result<()> {
        self.run(&self.restart).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns tools whose commands go to a shell script, which has these branches of a `case`.
    fn scripted(dir: &tempfile::TempDir, branches: &str) -> Tools {
        let (script, dir) = (dir.path().join("server"), dir.path().display());
        let text = format!("cd {dir}; echo \"$*\" >>calls; case \"$*\" in {branches} esac");
        std::fs::write(&script, text).unwrap();
        Tools::new(&format!(" sh  {} ", script.display()), "reboot it")
    }

    #[tokio::test]
    async fn failures_that_exit_with_zero_are_detected() {
        let stats = "*stats) echo \"compactions reduced    $(grep -c \"$REDUCED\" calls)\";;";
        for (reduced, saved, problem) in [
            ("never", "null", None),
            ("compact z", "null", Some("too little free space")),
            ("never", "java.io.IOException", Some("cannot save the caches")),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let branches = stats.replace("$REDUCED", reduced) + &format!("*Caches) echo {saved};;");
            let error = scripted(&dir, &branches).compact("z").await.err().map(|it| it.to_string());
            let calls = std::fs::read_to_string(dir.path().join("calls")).unwrap();
            assert!(calls.starts_with("nodetool flush z\nnodetool cleanup z\n"), "{calls}");
            assert_eq!(error.is_some(), problem.is_some(), "{error:?}");
            assert!(error.unwrap_or_default().contains(problem.unwrap_or_default()));
        }
        let dir = tempfile::tempdir().unwrap();
        let tools = scripted(&dir, "*status) echo 'UJ  10.0.0.4';; *) echo Exception;;");
        assert!(tools.check_ring().await.is_err() && tools.check_hints().await.is_err());
        assert!(tools.segments().await.is_err() && tools.host_id().await.is_err());
    }

    #[tokio::test]
    async fn scylladb_gets_its_own_commands() {
        let dir = tempfile::tempdir().unwrap();
        let tools = Tools { is_scylladb: true, ..scripted(&dir, "*) ;;") };
        tools.check_hints().await.unwrap();
        tools.set_balancing(false).await.unwrap();
        tools.compact("z").await.unwrap();
        tools.restart().await.unwrap();
        let expected = format!(
            "curl -fsS -X POST {TABLET_BALANCING}?enabled=false\nnodetool flush z\n\
             nodetool compact --consider-only-existing-data true z\nreboot it\n"
        );
        assert_eq!(std::fs::read_to_string(dir.path().join("calls")).unwrap(), expected);
    }
}
