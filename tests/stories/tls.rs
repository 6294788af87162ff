//! Tests `hearth up --tls`, including with third-party clients.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use client::{Client, Event, Http, Options, Trust};
use hearth_stories::mesh::Mesh;
use hearth_stories::{HANG_TIMEOUT, eventually};

/// Runs a program to completion. Returns `None` and prints the reason to stderr if it is not
/// installed.
fn run(program: &str, args: &[&str], input: &str) -> Option<Output> {
    let child = Command::new(program)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let Ok(mut child) = child else {
        test_cluster::skip(&format!("{program} is not installed"));
        return None;
    };
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    Some(child.wait_with_output().unwrap())
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

struct TlsMesh {
    mesh: Mesh,
    ca: PathBuf,
}

impl TlsMesh {
    fn up() -> Self {
        let mesh = Mesh::up_with(&["--tls"]);
        let ca =
            PathBuf::from(mesh.ready["ca"].as_str().expect("the ready line contains the CA path"));
        Self { mesh, ca }
    }

    fn edge(&self, n: usize) -> String {
        let edge = self.mesh.edge(&self.mesh.regions()[n]);
        assert!(edge.starts_with("https://127.0.0.1:"), "{edge}");
        edge
    }

    fn options(&self, user: &str, edge: usize, trust: Trust) -> Options {
        let (edges, token) = (vec![self.edge(edge)], self.mesh.token(user));
        let (edges, token) = (client::fixed(edges), client::fixed_token(token));
        Options { trust, discovery: false, ..Options::new(Arc::new(net::OsNet), edges, token) }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_terminal_and_the_sdk_work_over_tls_and_reject_an_untrusted_ca() {
    let tls = TlsMesh::up();
    let trust = || Trust::authorities(&std::fs::read_to_string(&tls.ca).unwrap()).unwrap();
    let bob = tls.options("bob", 1, trust());
    let conversation = Http::new(&bob).open_direct("ann").await.unwrap().conversation_id;
    let (bob_client, mut events) = Client::connect(bob);
    bob_client.send(conversation, "hello ann").await.unwrap();

    let mut chat = tls.mesh.command(&["chat", "--user", "ann", "--plain", "@bob"]);
    let mut chat =
        chat.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    chat.stdin.take().unwrap().write_all(b"hello bob\n").unwrap();
    let chat = tokio::task::spawn_blocking(move || chat.wait_with_output().unwrap());
    let received = async {
        loop {
            match events.next().await.expect("it goes on") {
                Event::Message { message, .. } if message.sender == "ann" => return message,
                _ => {}
            }
        }
    };
    let received = tokio::time::timeout(HANG_TIMEOUT, received)
        .await
        .expect("timed out waiting for ann's message");
    assert_eq!(&*received.content.body, "hello bob");
    let chat = chat.await.unwrap();
    assert!(chat.status.success(), "{}", String::from_utf8_lossy(&chat.stderr));

    let untrusting = Options {
        http_timeout: std::time::Duration::from_secs(1),
        // The system's root certificates do not include the mesh's CA.
        ..tls.options("bob", 1, Trust::system())
    };
    let refused = Http::new(&untrusting).inbox().await.unwrap_err().to_string();
    assert!(refused.contains("certificate"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: curl-openssl"]
async fn curl_and_openssl_verify_the_edges_and_a_session_ticket_works_at_another_edge() {
    let tls = TlsMesh::up();
    let (ca, token) = (tls.ca.to_str().unwrap(), tls.mesh.token("ann"));
    let inbox = format!("{}/v1/inbox", tls.edge(0));
    let bearer = format!("authorization: Bearer {token}");
    for (flag, http_version) in [("--http2", " 2"), ("--http1.1", " 1.1")] {
        let args = ["-sS", flag, "--cacert", ca, "-w", " %{http_version}", "-H", &bearer, &inbox];
        let Some(output) = run("curl", &args, "") else { break };
        let printed = stdout(&output);
        assert!(
            printed.contains(r#""conversations":[]"#) && printed.ends_with(http_version),
            "{output:?}"
        );
    }
    let dir = tempfile::tempdir().unwrap();
    let ticket = dir.path().join("ticket");
    let ticket = ticket.to_str().unwrap();
    let request = "GET /nowhere HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    for version in ["-tls1_3", "-tls1_2"] {
        let handshake = |edge: usize, session: &str| {
            let addr = tls.edge(edge);
            let addr = addr.trim_start_matches("https://");
            let args = ["s_client", "-connect", addr, "-CAfile", ca, "-verify_return_error"];
            let args = [&args[..], &["-ign_eof", version, session, ticket]].concat();
            run("openssl", &args, request)
        };
        let Some(first) = handshake(0, "-sess_out") else { return };
        assert!(stdout(&first).contains("New, TLSv1"), "{first:?}");
        eventually("a ticket", || async { std::fs::metadata(ticket).ok() }).await;
        let second = handshake(1, "-sess_in").unwrap();
        assert!(stdout(&second).contains("Reused, TLSv1"), "{version} {second:?}");
        assert!(stdout(&second).contains("HTTP/1.1 404"), "{version} {second:?}");
    }
}
