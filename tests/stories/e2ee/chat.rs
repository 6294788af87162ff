//! Tests of `hearth chat --encrypted` in pipes.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Output, Stdio};

use hearth_stories::e2ee::Online;
use hearth_stories::mesh::{Mesh, hearth, small_world};
use hearth_stories::{HANG_TIMEOUT, cut};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

/// One device's way to run `hearth chat --encrypted`.
struct Chat<'a> {
    mesh: &'a Mesh,
    user: &'a str,
    keys: &'a Path,
    target: &'a str,
}

struct Follower {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Chat<'_> {
    async fn spawn(&self, flags: &[&str], input: &str) -> Child {
        let args = ["chat", "--encrypted", "--user", self.user, self.target];
        let mut command = Command::from(self.mesh.command(&args));
        command.args(flags).arg("--keys").arg(self.keys).kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).await.unwrap();
        child
    }

    /// Runs to completion, which must succeed, and returns stdout.
    async fn run(&self, flags: &[&str], input: &str) -> String {
        let Output { status, stdout, .. } =
            self.spawn(flags, input).await.wait_with_output().await.unwrap();
        let stdout = String::from_utf8(stdout).unwrap();
        assert!(status.success(), "{status}: {stdout}");
        stdout
    }

    async fn follow(&self, input: &str) -> Follower {
        let mut process = self.spawn(&["--follow"], input).await;
        Follower { lines: BufReader::new(process.stdout.take().unwrap()).lines(), process }
    }
}

impl Follower {
    async fn next(&mut self) -> Value {
        let line = tokio::time::timeout(HANG_TIMEOUT, self.lines.next_line()).await;
        serde_json::from_str(&line.expect("a line in time").unwrap().expect("a line")).unwrap()
    }

    /// Kills the process, and returns the lines that it printed but that were not read yet.
    async fn kill_9(mut self) -> Vec<Value> {
        self.process.kill().await.unwrap();
        let mut rest = Vec::new();
        while let Some(line) = self.lines.next_line().await.unwrap() {
            rest.push(serde_json::from_str(&line).unwrap());
        }
        rest
    }
}

fn numbered(name: &str, count: usize) -> String {
    (0..count).map(|n| format!("{name} {n}\n")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pipes_lose_no_message_across_kills_and_with_shared_keys() {
    let (mesh, dir) = (Mesh::in_world(&small_world()), tempfile::tempdir().unwrap());
    let ann = Chat { mesh: &mesh, user: "ann", keys: &dir.path().join("a"), target: "@bob" };
    let bob = Chat { mesh: &mesh, user: "bob", keys: &dir.path().join("b"), target: "@ann" };
    ann.run(&[], "").await;
    // Bob joins while Ann is offline. Two processes create his keys at the same time.
    let (mut follower, _) = tokio::join!(bob.follow("hello\n"), bob.run(&[], ""));
    let hello = json!({"sender": "bob", "seq": 1, "body": "hello"});
    assert_eq!([follower.next().await, ann.follow("").await.next().await], [hello.clone(), hello]);

    // Two processes send with Ann's keys, and one of them is killed in the middle.
    let mut doomed = ann.spawn(&[], &numbered("doomed", 2_000)).await;
    let mut printed = vec![follower.next().await];
    let input = numbered("kept", 8);
    let kills = async {
        for _ in 0..2 {
            printed.push(follower.next().await);
            printed.extend(follower.kill_9().await);
            follower = bob.follow("").await;
        }
        assert!(doomed.try_wait().unwrap().is_none(), "the sender has finished too early");
        doomed.kill().await.unwrap();
        follower
    };
    let (_, mut follower) = tokio::join!(ann.run(&[], &input), Box::pin(kills));
    ann.run(&[], "last\n").await;
    while printed.last().unwrap()["body"] != "last" {
        printed.push(follower.next().await);
    }
    let seq = |line: &Value| line["seq"].as_u64().unwrap();
    let bodies: BTreeMap<_, _> =
        printed.iter().map(|it| (seq(it), crate::text(&it["body"]))).collect();
    assert!(bodies.keys().copied().eq(2..=seq(printed.last().unwrap())), "{bodies:?}");
    assert!(printed.len() <= bodies.len() + 2, "each kill may repeat one line: {printed:?}");
    for name in ["doomed", "kept"] {
        let lines: Vec<_> =
            bodies.values().filter(|it| it.starts_with(name)).map(|it| format!("{it}\n")).collect();
        assert_eq!(lines.concat(), numbered(name, if name == "kept" { 8 } else { lines.len() }));
    }
    Box::pin(commands_show_devices_and_explain_missing_text(&ann, &bob, &dir.path().join("c")))
        .await;
}

async fn commands_show_devices_and_explain_missing_text(
    ann: &Chat<'_>,
    bob: &Chat<'_>,
    keys: &Path,
) {
    let has = |output: &str, text: &str| assert!(output.contains(text), "no {text:?} in {output}");
    let fresh = Chat { keys, ..*bob }.run(&["--plain"], "").await;
    has(&fresh, "🔒");
    has(&fresh, "<ann> (cannot be decrypted: it was sent while this device was not in");

    let output = ann.run(&["--plain"], "/devices\n/verify bob\n/search KEPT 7\n").await;
    has(&output, "the devices of bob have changed");
    has(&output, "bob, ⚠ changed: ");
    has(&output, "ann: kept 7");
    let number = output.lines().find_map(|line| line.strip_prefix("* safety number: ")).unwrap();
    has(&bob.run(&["--plain"], &format!("/verify ann {number}\n")).await, "ann is verified");

    // Without the flag, `@bob` is another conversation.
    let plain = ann.mesh.run_ok(&["chat", "--user", "ann", "@bob"]);
    assert!(!plain.contains("<ann>"), "{plain}");
}

/// The killed process joins by a Welcome or, with new keys, by an external commit. It then decrypts
/// and sends. Ann could not decrypt a message that reuses a key.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: mls"]
async fn a_kill_before_any_file_modification_reuses_no_key_and_loses_no_message() {
    if !cut::is_supported() {
        return test_cluster::skip("crash injection needs Linux on x86-64");
    }
    let (mesh, dir) = (Mesh::in_world(&small_world()), tempfile::tempdir().unwrap());
    let ann = Online::new(&mesh, "ann").await;
    for has_keys in [true, false] {
        for kill_at in 1.. {
            let user = &format!("{has_keys}-{kill_at}");
            let keys = dir.path().join(user);
            let chat = Chat { mesh: &mesh, user, keys: &keys, target: "@nobody" };
            if has_keys {
                chat.run(&[], "").await;
            }
            let id = ann.group(&[user]).await;
            ann.send(id, "before").await;
            let (target, mut killed) = (&id.to_string(), std::process::Command::new("sh"));
            killed.args(["-c", "exec \"$@\" <<END\nkilled\nEND", "sh"]).arg(hearth());
            killed.args(["chat", "--encrypted", "--user", user, target, "--keys"]).arg(&keys);
            killed.env("HEARTH_DATA", mesh.dir());
            let watched = keys.clone();
            let run = tokio::task::spawn_blocking(move || {
                cut::run(&killed, &watched, kill_at, |_| false)
            });
            let status = run.await.unwrap().status;

            let shown = Chat { target, ..chat }.run(&[], "restarted\n").await;
            let read = ann.read(id).await.join(" ");
            let was_sent = read == "before killed restarted";
            assert!(was_sent || (status.is_none() && read == "before restarted"), "{user}: {read}");
            assert_eq!(shown.contains("<ann> before"), has_keys, "{user}: {shown}");
            assert_eq!(shown.contains("> killed"), was_sent, "{user}: {shown}");
            if let Some(status) = status {
                assert!(status.success() && kill_at > 10, "{user}: {status}");
                println!("{user} was not killed");
                break;
            }
        }
    }
}
