//! Events through a reverse proxy, as many a network has one.

use std::io::Write as _;
use std::process::{Child, Command, Stdio};

use hearth_stories::events::Events;
use hearth_stories::mesh::Mesh;
use hearth_stories::{eventually, http};
use net::Net as _;
use serde_json::json;
use tempfile::TempDir;

use crate::group;

/// nginx in front of an edge, on three ports: one that gathers what it passes on unless it is told
/// not to, one that never does, and one that does whatever it is told.
struct Nginx {
    process: Child,
    _dir: TempDir,
    heeds: String,
    never_gathers: String,
    always_gathers: String,
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Nginx {
    /// None when this machine has none.
    async fn start(edge: &str) -> Option<Self> {
        let found = ["/usr/sbin/nginx", "/usr/bin/nginx", "/usr/local/sbin/nginx"];
        let Some(nginx) = found.into_iter().find(|path| std::path::Path::new(path).exists()) else {
            test_cluster::skip("events through a proxy: apt-get install nginx-light");
            return None;
        };
        let dir = tempfile::tempdir().unwrap();
        let mut free = Vec::new();
        for _ in 0..3 {
            free.push(net::OsNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap());
        }
        let ports: Vec<u16> = free.iter().map(|port| port.local_addr().unwrap().port()).collect();
        drop(free);
        let servers = ["", "proxy_buffering off;", "proxy_ignore_headers X-Accel-Buffering;"];
        let servers = ports.iter().zip(servers).map(|(port, buffering)| {
            format!(
                "server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass {edge}; \
                 proxy_http_version 1.1; proxy_set_header Connection \"\"; {buffering} }} }}\n"
            )
        });
        let folder = dir.path().display();
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|name| format!("{name}_temp_path {folder}/{name};\n"));
        let config = format!(
            "daemon off; master_process off; pid {folder}/pid; error_log stderr;\n\
             events {{}}\nhttp {{ access_log off; {}{} }}\n",
            temporary.concat(),
            servers.collect::<String>()
        );
        let file = dir.path().join("nginx.conf");
        std::fs::File::create(&file).unwrap().write_all(config.as_bytes()).unwrap();
        let process =
            Command::new(nginx).arg("-c").arg(&file).stdin(Stdio::null()).spawn().unwrap();
        let [heeds, never_gathers, always_gathers] =
            [0, 1, 2].map(|n| format!("http://127.0.0.1:{}", ports[n]));
        eventually("nginx", || async {
            http::request("GET", &heeds, "/v1/limits", None, "").await.ok().map(|_| ())
        })
        .await;
        Some(Self { process, _dir: dir, heeds, never_gathers, always_gathers })
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: nginx"]
async fn events_come_at_once_through_a_proxy_and_go_on_after_a_break() {
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let edge = mesh.edge(&mesh.regions()[0]);
    let Some(nginx) = Nginx::start(&edge).await else { return };
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let conversation = group(&edge, &ann, "tea", &["bob"]).await;
    let say = async |n: u64| {
        let message = json!({"conversation_id": conversation, "client_msg_id": format!("m{n}"), "body": "hi"});
        assert_eq!(http::post(&edge, "/v1/messages", &ann, message).await.status, 201);
    };
    let mut said = 0;
    let mut last: Option<String> = None;
    for proxy in [&nginx.heeds, &nginx.never_gathers, &nginx.heeds] {
        let mut events = Events::open(proxy, &bob, last.as_deref()).await;
        assert_eq!(events.next().await.expect("an event")["type"], "hello");
        // Each comes before the next is sent: nothing is gathered.
        for _ in 0..5 {
            said += 1;
            say(said).await;
            let event = events.next().await.expect("an event");
            assert_eq!(event["payload"]["seq"], said, "{event}");
        }
        last = Some(events.last.clone());
        drop(events);
        said += 1;
        say(said).await;
        let mut events = Events::open(proxy, &bob, last.as_deref()).await;
        assert_eq!(events.next().await.expect("an event")["type"], "hello");
        let missed = events.next().await.expect("an event");
        assert_eq!(missed["payload"]["seq"], said, "{missed}");
        last = Some(events.last.clone());
    }

    // One that gathers whatever it is told passes on whole answers.
    let mut cursor = last.unwrap();
    for _ in 0..3 {
        said += 1;
        say(said).await;
        let path = format!("/v1/poll?cursor={cursor}");
        let answer = http::get(&nginx.always_gathers, &path, &bob).await;
        let events = answer.body["events"].as_array().unwrap_or_else(|| panic!("{}", answer.body));
        assert_eq!((events.len(), &events[0]["payload"]["seq"]), (1, &json!(said)));
        cursor = crate::text(&answer.body["cursor"]);
    }
}
