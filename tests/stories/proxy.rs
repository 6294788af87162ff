//! Tests of event delivery through a reverse proxy.

use std::io::Write as _;
use std::process::{Command, Stdio};

use hearth_stories::events::Events;
use hearth_stories::mesh::Mesh;
use hearth_stories::process::Process;
use hearth_stories::{eventually, http};
use net::Net as _;
use serde_json::json;
use tempfile::TempDir;

use crate::group;

/// nginx in front of an edge, on three ports. One buffers responses unless `X-Accel-Buffering`
/// disables it, one never buffers, and one always buffers.
struct Nginx {
    _process: Process,
    _dir: TempDir,
    honors_header: String,
    never_buffers: String,
    always_buffers: String,
}

impl Nginx {
    /// Starts nginx. Returns `None` if it is not installed.
    async fn start(edge: &str) -> Option<Self> {
        let candidates = ["/usr/sbin/nginx", "/usr/bin/nginx", "/usr/local/sbin/nginx"];
        let Some(nginx) = candidates.into_iter().find(|path| std::path::Path::new(path).exists())
        else {
            test_cluster::skip("events through a proxy: apt-get install nginx-light");
            return None;
        };
        let dir = tempfile::tempdir().unwrap();
        let mut listeners = Vec::new();
        for _ in 0..3 {
            listeners.push(net::OsNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap());
        }
        let ports: Vec<u16> =
            listeners.iter().map(|port| port.local_addr().unwrap().port()).collect();
        drop(listeners);
        let servers = ["", "proxy_buffering off;", "proxy_ignore_headers X-Accel-Buffering;"];
        let servers = ports.iter().zip(servers).map(|(port, buffering)| {
            format!(
                "server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass {edge}; \
                 proxy_http_version 1.1; proxy_set_header Connection \"\"; {buffering} }} }}\n"
            )
        });
        let dir_path = dir.path().display();
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|name| format!("{name}_temp_path {dir_path}/{name};\n"));
        let config = format!(
            "daemon off; master_process off; pid {dir_path}/pid; error_log stderr;\n\
             events {{}}\nhttp {{ access_log off; {}{} }}\n",
            temporary.concat(),
            servers.collect::<String>()
        );
        let file = dir.path().join("nginx.conf");
        std::fs::File::create(&file).unwrap().write_all(config.as_bytes()).unwrap();
        let process =
            Command::new(nginx).arg("-c").arg(&file).stdin(Stdio::null()).spawn().unwrap();
        let [honors_header, never_buffers, always_buffers] =
            [0, 1, 2].map(|n| format!("http://127.0.0.1:{}", ports[n]));
        eventually("nginx", || async {
            http::request("GET", &honors_header, "/v1/limits", None, "").await.ok().map(|_| ())
        })
        .await;
        Some(Self {
            _process: Process::new(process),
            _dir: dir,
            honors_header,
            never_buffers,
            always_buffers,
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: nginx"]
async fn events_pass_through_a_proxy_without_delay_and_resume_after_a_disconnect() {
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let edge = mesh.edge(&mesh.regions()[0]);
    let Some(nginx) = Nginx::start(&edge).await else { return };
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let conversation = group(&edge, &ann, "tea", &["bob"]).await;
    let send = async |n: u64| {
        let message = json!({"conversation_id": conversation, "client_msg_id": format!("m{n}"), "body": "hi"});
        assert_eq!(http::post(&edge, "/v1/messages", &ann, message).await.status, 201);
    };
    let mut sent = 0;
    let mut last: Option<String> = None;
    for proxy in [&nginx.honors_header, &nginx.never_buffers, &nginx.honors_header] {
        let mut events = Events::open(proxy, &bob, last.as_deref()).await;
        assert_eq!(events.next().await.expect("an event")["type"], "hello");
        // Each event arrives before the next message is sent, which shows that nothing is buffered.
        for _ in 0..5 {
            sent += 1;
            send(sent).await;
            let event = events.next().await.expect("an event");
            assert_eq!(event["payload"]["seq"], sent, "{event}");
        }
        last = Some(events.last_id.clone());
        drop(events);
        sent += 1;
        send(sent).await;
        let mut events = Events::open(proxy, &bob, last.as_deref()).await;
        assert_eq!(events.next().await.expect("an event")["type"], "hello");
        let missed = events.next().await.expect("an event");
        assert_eq!(missed["payload"]["seq"], sent, "{missed}");
        last = Some(events.last_id.clone());
    }

    // A proxy that always buffers forwards only complete responses, so use long polling.
    let mut cursor = last.unwrap();
    for _ in 0..3 {
        sent += 1;
        send(sent).await;
        let path = format!("/v1/poll?cursor={cursor}");
        let response = http::get(&nginx.always_buffers, &path, &bob).await;
        let events =
            response.body["events"].as_array().unwrap_or_else(|| panic!("{}", response.body));
        assert_eq!((events.len(), &events[0]["payload"]["seq"]), (1, &json!(sent)));
        cursor = crate::text(&response.body["cursor"]);
    }
}
