//! Tests of `hearth chat --encrypted` in pipes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use hearth_stories::e2ee::Online;
use hearth_stories::mesh::{Mesh, hearth, small_world};
use hearth_stories::{HANG_TIMEOUT, cut, eventually};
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
        self.spawn_with(flags, input, Stdio::inherit()).await
    }

    /// Runs to completion, and returns whether it succeeded, and stderr.
    async fn attempt(&self, flags: &[&str], input: &str) -> (bool, String) {
        let output = self.spawn_with(flags, input, Stdio::piped()).await.wait_with_output();
        let output = tokio::time::timeout(2 * HANG_TIMEOUT, output).await.unwrap().unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    }

    async fn spawn_with(&self, flags: &[&str], input: &str, stderr: Stdio) -> Child {
        let args = ["chat", "--encrypted", "--user", self.user, self.target];
        let mut command = Command::from(self.mesh.command(&args));
        command.args(flags).arg("--keys").arg(self.keys).stderr(stderr).kill_on_drop(true);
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

#[track_caller]
fn has(output: &str, text: &str) {
    assert!(output.contains(text), "no {text:?} in {output}");
}

/// Returns the rest of the line after `prefix`.
fn after<'a>(output: &'a str, prefix: &str) -> &'a str {
    has(output, prefix);
    output.split_once(prefix).unwrap().1.lines().next().unwrap()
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
    let laptop = Chat { keys, ..*bob };
    let fresh = laptop.run(&["--plain"], "/identity\n").await;
    has(&fresh, "🔒");
    has(&fresh, "<ann> (cannot be decrypted: this device has not been approved");
    let mut follower = laptop.follow("").await;
    let approve = format!("/approve {}\n", after(&fresh, "approval code: "));
    let approved = bob.run(&["--plain"], &approve).await;
    assert_eq!(follower.next().await["body"], "hello");
    follower.kill_9().await;
    let path = format!("/v1/devices/{}", after(&approved, "approved the device "));
    let user = hearth_stories::user::User::new(bob.mesh, "eu-west", "demo", "bob");
    user.delete(&path).await;
    // The deletion also revokes the tokens of the same second.
    eventually("the deleted device to report that", || async {
        let (succeeded, errors) = laptop.attempt(&[], "from a deleted device\n").await;
        assert!(!succeeded, "{errors}");
        errors.contains("this device was deleted").then_some(())
    })
    .await;

    let output = ann.run(&["--plain"], "/devices\n/verify bob\n/search KEPT 7\n").await;
    has(&output, "bob, not verified: ");
    has(&output, "ann: kept 7");
    let number = output.lines().find_map(|line| line.strip_prefix("* safety number: ")).unwrap();
    has(&bob.run(&["--plain"], &format!("/verify ann {number}\n")).await, "ann is verified");

    // Without the flag, `@bob` is another conversation.
    let plain = ann.mesh.run_ok(&["chat", "--user", "ann", "@bob"]);
    assert!(!plain.contains("<ann>"), "{plain}");
}

/// Moves a device of the only mesh under `keys` to where release 0.3.0 kept it.
fn move_as_in_0_3_0(keys: &Path, device: &str) -> PathBuf {
    let mesh = std::fs::read_dir(keys).unwrap().next().unwrap().unwrap().path();
    std::fs::rename(mesh.join(device), keys.join(device)).unwrap();
    keys.join(device)
}

#[tokio::test(flavor = "multi_thread")]
async fn two_meshes_share_no_device_and_an_earlier_directory_stays_with_its_mesh() {
    let (first, second) = (Mesh::for_load("one-region"), Mesh::for_load("one-region"));
    let dir = tempfile::tempdir().unwrap();
    let devices = async |mesh: &Mesh, user: &str| {
        Chat { mesh, user, keys: dir.path(), target: "notes" }.run(&[], "").await;
        let user = hearth_stories::user::User::new(mesh, &mesh.regions()[0], "demo", user);
        let listed = user.get("/v1/identity").await["devices"].take();
        assert_eq!(listed.as_array().unwrap().len(), 1, "{listed}");
        listed[0]["device_id"].clone()
    };
    let (ann, bob) = (devices(&first, "ann").await, devices(&first, "bob").await);
    move_as_in_0_3_0(dir.path(), "device-bob@demo");
    for (user, device) in [("ann", ann), ("bob", bob)] {
        assert_ne!(devices(&second, user).await, device, "{user}");
        assert_eq!(devices(&first, user).await, device, "{user}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_repeats_no_line_in_a_file_after_a_crash() {
    let (mesh, dir) = (Mesh::for_load("one-region"), tempfile::tempdir().unwrap());
    let (keys, log) = (&dir.path().join("keys"), dir.path().join("log"));
    Chat { mesh: &mesh, user: "bob", keys, target: "@ann" }.run(&[], "").await;
    Chat { mesh: &mesh, user: "ann", keys, target: "@bob" }.run(&[], "one\ntwo\n").await;
    let [one, two] = [(1, "one"), (2, "two")]
        .map(|(seq, body)| format!("{}\n", json!({"sender": "ann", "seq": seq, "body": body})));
    // The line was written, but not the position after it.
    std::fs::write(&log, &one).unwrap();
    let args = ["chat", "--encrypted", "--follow", "--user", "bob", "@ann", "--keys"];
    let mut command = Command::from(mesh.command(&args));
    let stdout = std::fs::File::options().append(true).open(&log).unwrap();
    command.arg(keys).stdin(Stdio::null()).stdout(stdout).kill_on_drop(true);
    let _follower = command.spawn().unwrap();
    let read = || async { std::fs::read_to_string(&log).ok().filter(|it| it.ends_with(&two)) };
    assert_eq!(eventually("the second line", read).await, format!("{one}{two}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_was_stopped_during_a_restore_skips_no_message() {
    fn chat<'a>(mesh: &'a Mesh, keys: &'a Path, user: &'a str, target: &'a str) -> Chat<'a> {
        Chat { mesh, user, keys, target }
    }
    let (mut mesh, dir) = (Mesh::for_load("one-region"), tempfile::tempdir().unwrap());
    let (keys, backups) = (&dir.path().join("keys"), format!("file://{}/b", dir.path().display()));
    let (ann, bob) = (chat(&mesh, keys, "ann", "@bob"), chat(&mesh, keys, "bob", "@ann"));
    bob.run(&[], "").await;
    ann.run(&[], "old\nkept\n").await;
    // These are the files that release 0.3.0 has left after the first message.
    let device = move_as_in_0_3_0(keys, "device-bob@demo");
    let open = json!({"kind": "direct", "user_id": "bob", "encryption": "mls"});
    let user = hearth_stories::user::User::new(&mesh, &mesh.regions()[0], "demo", "ann");
    let opened = user.request_ok("POST", "/v1/conversations", open).await;
    let id = crate::text(&opened["conversation_id"]);
    std::fs::write(device.join(format!("followed-{id}")), "1").unwrap();
    let mut follower = bob.follow("").await;
    assert_eq!(follower.next().await["body"], "kept");
    mesh.run_ok(&["backup", "create", "--to", &backups]);
    ann.run(&[], &numbered("lost", 2)).await;
    while follower.next().await["body"] != "lost 1" {}
    follower.kill_9().await;

    mesh.kill_9();
    std::fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.run_ok(&["backup", "restore", "--from", &backups]);
    mesh.start();
    chat(&mesh, keys, "ann", "@bob").run(&[], &numbered("new", 3)).await;
    let mut follower = chat(&mesh, keys, "bob", "@ann").follow("").await;
    assert_eq!(follower.next().await, json!({"sender": "ann", "seq": 3, "body": "new 0"}));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: mls"]
async fn a_pipe_explains_why_its_message_waits_and_then_fails() {
    let (mesh, dirs) =
        (Mesh::for_load("one-region"), [(); 3].map(|()| tempfile::tempdir().unwrap()));
    let ann = Chat { mesh: &mesh, user: "ann", keys: dirs[0].path(), target: "@bob" };
    let bob = Chat { user: "bob", target: "@ann", ..ann };
    // A sign-in without --encrypted is enough to receive encrypted messages.
    mesh.run_ok(&["chat", "--user", "bob", "--keys", bob.keys.to_str().unwrap()]);
    ann.run(&[], "first\n").await;
    let shown = bob.run(&["--plain"], "/verify ann\n").await;
    has(&shown, "<ann> first");
    ann.run(&["--plain"], &format!("/verify bob {}\n", after(&shown, "safety number: "))).await;
    let new_bob = Chat { keys: dirs[1].path(), ..bob };
    let backup = new_bob.run(&["--plain"], "/identity new\n/backup\n").await;

    let to_nobody = Chat { target: "@nobody", ..ann };
    let fails = async |chat: &Chat<'_>, reason: &str| {
        let (succeeded, errors) = chat.attempt(&[], "unsent\n").await;
        assert!(!succeeded, "{errors}");
        has(&errors, &format!("your message is waiting: {reason}"));
        has(&errors, "no lines were sent; resume from line 1");
    };
    tokio::join!(
        Box::pin(fails(&to_nobody, "no device is set up for encryption by nobody")),
        Box::pin(fails(&ann, "the verified safety number of bob has changed")),
        Box::pin(fails(&bob, "this device has not been approved")),
    );
    ann.run(&["--plain"], "/confirm bob\n/reset\nconfirmed\n").await;
    let restore = format!("/restore {}\nrestored\n", after(&backup, "earlier one: "));
    Chat { keys: dirs[2].path(), ..bob }.run(&["--plain"], &restore).await;
    let mut follower = new_bob.follow("").await;
    assert_eq!(follower.next().await, json!({"sender": "ann", "seq": 2, "body": "confirmed"}));
    assert_eq!(follower.next().await["body"], "restored");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: mls"]
async fn a_clock_that_is_two_hours_off_does_not_stop_the_client() {
    if Command::new("faketime").output().await.is_err() {
        return test_cluster::skip("the test of wrong clocks needs `faketime`");
    }
    let (mesh, dir) = (Mesh::for_load("one-region"), tempfile::tempdir().unwrap());
    let chat = async |user: &str, offset: &str, target: &str, line: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", "echo \"$0\" | faketime -m -f \"$@\"", line, offset]).arg(hearth());
        command.args(["chat", "--encrypted", "--user", user, target, "--keys"]).arg(dir.path());
        command.env("HEARTH_DATA", mesh.dir()).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    chat("fast", "+2h", "notes", "").await;
    chat("slow", "-2h", "@fast", "one").await;
    has(&chat("fast", "+2h", "@slow", "two").await, "<slow> one");
    has(&chat("slow", "-2h", "@fast", "").await, "<fast> two");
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
