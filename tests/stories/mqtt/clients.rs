//! Tests Mosquitto's clients, Paho and MQTT.js against a WebSocket user.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use hearth_stories::HANG_TIMEOUT;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::mqtt::{Connect, Mqtt, VERSIONS};
use hearth_stories::socket::Socket;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::address;
use crate::{make_group, text};

const ROUNDS: usize = 20;

/// A client program. It publishes the lines of its input, and prints the payloads that it receives.
struct Program {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Program {
    fn start(program: &str, args: &[&str]) -> Self {
        let mut command = Command::new(program);
        command.args(args).current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("services/mqtt"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{program}: {error}"));
        let (input, output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        Self { child, input, output: BufReader::new(output).lines() }
    }

    fn mosquitto(program: &str, address: &str, connect: &Connect, more: &[&str]) -> Self {
        let (host, port) = address.split_once(':').unwrap();
        let version = if connect.version == 5 { "5" } else { "311" };
        let session = ["-V", version, "-i", &connect.client_id, "-u", "bob", "-P", &connect.token];
        Self::start(program, &[&["-h", host, "-p", port, "-q", "1"], &session[..], more].concat())
    }

    /// Returns the body of the next message.
    async fn receive(&mut self) -> String {
        loop {
            let line = tokio::time::timeout(HANG_TIMEOUT, self.output.next_line()).await;
            let line = line.expect("the client prints a message").unwrap().expect("it is running");
            match serde_json::from_str::<Value>(&line) {
                Ok(event) if event["type"] == "message.new" => {
                    return text(&event["payload"]["body"]);
                }
                Ok(_) => {}
                Err(_) => return line,
            }
        }
    }
}

/// Starts a client as a publisher, and as a subscriber if that takes a second program.
async fn start(mesh: &Mesh, name: &str, connect: &Connect, topic: &str) -> Vec<Program> {
    let address = address(mesh, 1);
    // Subscribe first, so that the programs need not report when they are ready.
    let (mut subscriber, _) = Mqtt::session(&address, connect).await;
    subscriber.subscribe(&[(topic, 1)]).await;
    subscriber.disconnect().await;
    let (id, token, version) = (&connect.client_id, &connect.token, connect.version.to_string());
    match name {
        "mosquitto" => {
            let publisher = Connect { client_id: format!("{id}-pub"), ..connect.clone() };
            vec![
                Program::mosquitto("mosquitto_pub", &address, &publisher, &["-t", topic, "-l"]),
                Program::mosquitto("mosquitto_sub", &address, connect, &["-t", topic, "-c"]),
            ]
        }
        "paho" => {
            // Debian installs the package for its own interpreter.
            let args = ["paho_client.py", &address, &version, id, token, topic];
            vec![Program::start("/usr/bin/python3", &args)]
        }
        _ => {
            let url = mesh.edge(&mesh.regions()[1]).replace("http", "ws") + "/v1/mqtt";
            vec![Program::start("node", &["client.mjs", &url, &version, id, token, topic])]
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: mqtt-clients"]
async fn real_mqtt_clients_chat_with_a_websocket_user_while_the_home_region_is_killed() {
    let mesh = Mesh::in_world(&small_world());
    let (edge, ann, bob) = (mesh.edge(&mesh.regions()[2]), mesh.token("ann"), mesh.token("bob"));
    let home = &mesh.regions()[0];
    let mut clients = Vec::new();
    for name in ["mosquitto", "paho", "mqtt.js"] {
        for version in VERSIONS {
            let group = json!({"name": name, "members": ["bob"], "home_region": home});
            let id = make_group(&edge, &ann, group).await;
            let connect = Connect::new(version, &format!("{name}-{version}"), &bob).persistent();
            let programs = start(&mesh, name, &connect, &format!("c/{id}")).await;
            clients.push((id, programs, Socket::session(&edge, &ann).await, Vec::new()));
        }
    }
    for round in 0..ROUNDS {
        for (id, programs, socket, _) in &mut clients {
            programs[0].input.write_all(format!("mqtt {round}\n").as_bytes()).await.unwrap();
            socket.send_message(id, &format!("w{round}"), &format!("web {round}")).await.unwrap();
        }
        if round == ROUNDS / 2 {
            mesh.run_ok(&["region", "kill", home]);
        }
        for (id, programs, socket, received) in &mut clients {
            for _ in 0..2 {
                let is_message =
                    |it: &Value| it["type"] == "message.new" && it["conversation_id"] == **id;
                let body =
                    text(&socket.next_where("a message", is_message).await["payload"]["body"]);
                assert_eq!(programs.last_mut().unwrap().receive().await, body);
                received.push(body);
            }
        }
    }
    for (_, _, _, received) in clients {
        for side in ["mqtt", "web"] {
            let sent: Vec<_> = (0..ROUNDS).map(|round| format!("{side} {round}")).collect();
            assert!(
                received.iter().filter(|body| body.starts_with(side)).eq(&sent),
                "{received:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: mqtt-clients"]
async fn mosquitto_publishes_over_tls_with_and_without_alpn() {
    let mesh = Mesh::up_with(&["--tls", "--world", "one-region"]);
    let (ca, token) = (text(&mesh.ready["ca"]), mesh.token("bob"));
    let edge = client::fixed(vec![mesh.edge(&mesh.regions()[0])]);
    let trust = client::Trust::authorities(&std::fs::read_to_string(&ca).unwrap()).unwrap();
    let options =
        client::Options::new(Arc::new(net::OsNet), edge, client::fixed_token(token.clone()));
    let direct = client::Http::new(&client::Options { trust, ..options }).open_direct("ann").await;
    let topic = format!("c/{}", direct.unwrap().conversation_id);
    let start = |program, client_id, more: &[&str]| {
        let args = [&["--cafile", &ca, "-t", &topic], more].concat();
        Program::mosquitto(program, &address(&mesh, 0), &Connect::new(5, client_id, &token), &args)
    };
    let mut subscribing = start("mosquitto_sub", "reader", &["-c", "-E"]);
    assert!(subscribing.child.wait().await.unwrap().success());
    let mut publisher = start("mosquitto_pub", "writer", &["--tls-alpn", "mqtt", "-m", "secret"]);
    assert!(publisher.child.wait().await.unwrap().success());
    assert_eq!(start("mosquitto_sub", "reader", &["-c"]).receive().await, "secret");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: mqtt-clients"]
async fn mosquitto_pub_fails_instead_of_dropping_its_input_after_a_sign_out() {
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let chat = super::Chat::new(&mesh).await;
    let (address, connect) = (address(&mesh, 0), Connect::new(5, "writer", &chat.bob));
    let Program { mut child, mut input, output: _output } =
        Program::mosquitto("mosquitto_pub", &address, &connect, &["-t", &chat.topic, "-l"]);
    // The program queues all lines at once, and the rate limit holds them back.
    input.write_all("line\n".repeat(20_000).as_bytes()).await.unwrap();
    drop(input);
    chat.bodies(1).await;
    let bob = crate::user::sign_in(&mesh, 0, "bob");
    bob.request_ok("POST", "/v1/users/me/sign-out", Value::Null).await;
    let status = tokio::time::timeout(HANG_TIMEOUT, child.wait()).await.unwrap().unwrap();
    assert_eq!(status.code(), Some(0x87));
}
