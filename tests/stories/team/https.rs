//! Tests of the three sources of a team's certificate, with Pebble, nginx and curl.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use hearth_stories::{eventually, http};
use serde_json::{Value, json};
use tokio::process::Child;

use super::server::{IP, Server, free_address};
use super::{PASSWORD, log_in, register};
use crate::text;

const NGINX: &str = "/usr/sbin/nginx";

fn has_programs() -> bool {
    let is_complete =
        [NGINX, "/usr/bin/pebble", "/usr/bin/curl"].iter().all(|it| Path::new(it).exists());
    if !is_complete {
        test_cluster::skip("a team's certificates: apt-get install curl nginx-light pebble");
    }
    is_complete
}

/// Returns the head and the body of the response, or `None` without one. All names resolve to [`IP`].
async fn curl(server: &Server, ca: &str, args: &str) -> Option<String> {
    let line = format!("curl -si --noproxy * --connect-to ::{IP}: --cacert {ca}.pem {args}");
    let output = server.run(&line).await;
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// Starts a new CA at `address` that validates challenges on `port`, and saves `root.pem`.
async fn pebble(
    server: &Server,
    address: SocketAddr,
    dns: SocketAddr,
    port: u16,
    lifetime_s: u32,
) -> Child {
    let management = free_address().await;
    let config = json!({"pebble": {
        "listenAddress": address, "managementListenAddress": management, "tlsPort": port,
        "certificate": "pebble.pem", "privateKey": "pebble.key", "certificateValidityPeriod": lifetime_s,
    }});
    server.write("pebble.json", &config.to_string());
    let mut command = server.command(&format!("pebble -config pebble.json -dnsserver {dns}"));
    command.envs([
        ("PEBBLE_VA_NOSLEEP", "1"),
        ("PEBBLE_AUTHZREUSE", "0"),
        ("PEBBLE_WFE_NONCEREJECT", "0"),
    ]);
    let process = command.stdout(Stdio::null()).spawn().unwrap();
    let url = format!("https://{management}/roots/0");
    server.write("root.pem", &eventually("Pebble", || curl(server, "pebble", &url)).await);
    process
}

/// Returns the certificates that a URL presents, if they are valid.
async fn served_chain(server: &Server, url: &str) -> Option<String> {
    curl(server, "root", &format!("-o /dev/null -w %{{certs}} {url}/v1/config")).await
}

fn acme_state(server: &Server) -> Value {
    serde_json::from_str(&server.read("data/keys/acme.json")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: team-https"]
async fn a_certificate_is_obtained_reused_and_renewed_and_failures_back_off() {
    if !has_programs() {
        return;
    }
    let mut server = Server::new();
    server.certificate("pebble", IP, 2020..2200);
    let (listen, acme, dns) = (free_address().await, free_address().await, free_address().await);
    let resolver = format!(
        "pebble-challtestsrv -dns01={dns} -defaultIPv4={IP} -defaultIPv6= -http01= -https01= \
         -tlsalpn01= -management={IP}:0"
    );
    let _resolver = server.command(&resolver).stdout(Stdio::null()).spawn().unwrap();
    let url = format!("https://chat.test:{}", listen.port());
    let args = format!(
        "--url {url} --no-backups --listen {listen} --acme-directory https://{acme}/dir --acme-ca pebble.pem"
    );

    server.spawn(&args).await;
    server.logs("can reach the ACME directory").await;
    let mut ca = pebble(&server, acme, dns, 1, 3_600).await;
    server.reload("port 443 is open").await;
    server.kill().await;
    let mut state = acme_state(&server);
    assert!(state["attempts"].as_u64() >= Some(2) && server.read("ready").is_empty());
    // The longest pause outlasts the test.
    state["attempts"] = json!(9);
    server.write("data/keys/acme.json", &state.to_string());
    server.spawn(&args).await;
    // If SIGHUP arrived during a retry, the kill may have interrupted a further attempt.
    server.logs(&text(&state["error"])).await;

    // The new CA does not know the account.
    ca.kill().await.unwrap();
    let mut ca = pebble(&server, acme, dns, listen.port(), 3_600).await;
    assert_eq!(acme_state(&server), state, "a restart does not end the pause");
    server.reload("obtained a certificate").await;
    let first = eventually("a certificate", || served_chain(&server, &url)).await;
    server.start(&args).await;
    assert_eq!(served_chain(&server, &url).await, Some(first));

    let account = acme_state(&server)["account"].clone();
    let (url, args) = (url.replace("chat.", "talk."), args.replace("chat.", "talk."));
    assert_eq!(server.start(&args).await["url"], url);
    assert!(served_chain(&server, &url).await.is_some());
    assert_eq!(acme_state(&server)["account"], account);

    server.certificate("old", "talk.test", 2020..2021);
    let mut state = acme_state(&server);
    state["certificate"] = json!({"chain": server.read("old.pem"), "key": server.read("old.key")});
    server.write("data/keys/acme.json", &state.to_string());
    server.start(&args).await;
    assert!(served_chain(&server, &url).await.is_some(), "an expired certificate is replaced");

    ca.kill().await.unwrap();
    let other = free_address().await;
    let mut ca = pebble(&server, other, dns, listen.port(), 12).await;
    let ready = server.start(&args.replace(&acme.to_string(), &other.to_string())).await;
    let first = eventually("the other CA", || served_chain(&server, &url)).await;
    eventually("a renewal", || async {
        served_chain(&server, &url).await.filter(|it| *it != first)
    })
    .await;

    // The certificate expires within seconds, so these requests do not verify it.
    ca.kill().await.unwrap();
    let account = json!({"code": ready["setup_code"], "username": "ann", "password": PASSWORD});
    post_unverified(&server, &format!("{url}/v1/accounts"), &account).await;
    let login = json!({"username": "ann", "password": PASSWORD, "device_id": "laptop"});
    let login = post_unverified(&server, &format!("{url}/v1/login"), &login).await;
    let request = format!("-k --oauth2-bearer {} {url}/v1/backups", text(&login["token"]));
    eventually("the failed renewal", || async {
        curl(&server, "root", &request).await.filter(|it| it.contains("certificate_error"))
    })
    .await;
}

async fn post_unverified(server: &Server, url: &str, body: &Value) -> Value {
    server.write("body.json", &body.to_string());
    let request = format!("-k -H content-type:application/json -d @body.json {url}");
    let response = curl(server, "root", &request).await.unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: team-https"]
async fn certificate_files_are_reloaded_unless_they_are_invalid() {
    if !has_programs() {
        return;
    }
    let mut server = Server::new();
    server.certificate("edge", "chat.test", 2020..2200);
    server.write("first.pem", &server.read("edge.pem"));
    let listen = free_address().await;
    let url = format!("https://chat.test:{}", listen.port());
    server.start(&format!("--url {url} --no-backups --listen {listen} --tls-cert edge.pem --tls-key edge.key --world three-regions")).await;
    server.certificate("edge", "other.test", 2020..2200);
    server.reload("not valid for the name").await;
    let request = format!("-H origin:https://evil.test {url}/v1/config");
    let config = curl(&server, "first", &request).await.unwrap();
    assert!(config.contains("strict-transport-security") && config.contains(&url), "{config}");
    assert!(!config.contains("allow-origin") && !config.contains("127.0."), "{config}");
    server.certificate("edge", "chat.test", 2020..2200);
    server.reload("reloaded the certificate").await;
    assert!(curl(&server, "edge", &request).await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: team-https"]
async fn the_nginx_configuration_of_the_guide_forwards_sessions_and_addresses() {
    if !has_programs() {
        return;
    }
    let mut server = Server::new();
    let (front, back) = (free_address().await, free_address().await);
    let (url, direct) = (format!("https://chat.test:{}", front.port()), format!("http://{back}"));
    server.write("limits.toml", "[edge]\nconnections_per_address = 1\n");
    let ready = server
        .start(&format!(
            "--url {url} --no-backups --behind-proxy --listen {back} --limits limits.toml"
        ))
        .await;
    let _nginx = nginx(&server, front, back);
    let config = format!("{url}/v1/config");
    assert!(eventually("nginx", || curl(&server, "nginx", &config)).await.contains(&url));

    register(&direct, &ready["setup_code"], "ann").await;
    let ann = log_in(&direct, "ann").await;
    assert_eq!(ann.get("/v1/backups").await, json!({"configured": false}));
    let group = crate::group(&direct, &ann.token, "tea", &[]).await;
    for (path, body) in [
        (format!("/v1/groups/{group}/invites"), json!({})),
        (format!("/v1/conversations/{group}/hooks"), json!({"name": "builds"})),
        ("/v1/invitations".to_owned(), json!({})),
        ("/v1/media".to_owned(), hearth_stories::media::announcement(10)),
    ] {
        let created = ann.request_ok("POST", &path, body).await.to_string();
        assert!(created.contains(&url) && !created.contains("127.0."), "{created}");
    }

    // Each client address may have one session, whatever address it claims.
    let mut sessions = Vec::new();
    for (n, (from, status)) in [(2, " 101 "), (2, " 429 "), (3, " 101 ")].into_iter().enumerate() {
        let ticket =
            http::post(&direct, "/v1/ws/token", &ann.token, json!({"device_id": "laptop"}))
                .await
                .body;
        let head = format!("head-{n}");
        server.write(&head, "");
        let upgrade = format!(
            "curl -s -o /dev/null -D {head} --noproxy * --connect-to ::{IP}: --cacert nginx.pem \
             --interface 127.0.58.{from} -H x-forwarded-for:192.0.2.{n} -H origin:{url} \
             -H connection:upgrade -H upgrade:websocket -H sec-websocket-version:13 \
             -H sec-websocket-key:dGhlIHNhbXBsZSBub25jZQ== --oauth2-bearer {} {url}/v1/stream",
            text(&ticket["token"])
        );
        sessions.push(server.command(&upgrade).spawn().unwrap());
        let head = eventually("a response", || async {
            Some(server.read(&head)).filter(|it| !it.is_empty())
        })
        .await;
        assert!(head.contains(status), "session {n}: {head}");
    }
}

fn nginx(server: &Server, front: SocketAddr, back: SocketAddr) -> Child {
    let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/guides/team.md");
    let guide = std::fs::read_to_string(guide).unwrap();
    let location = guide.split("```").find_map(|block| block.strip_prefix("nginx")).unwrap();
    let location = location.replace("127.0.0.1:8080", &back.to_string());
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|name| format!("{name}_temp_path {name};"))
        .concat();
    server.certificate("nginx", "chat.test", 2020..2200);
    let config = format!(
        "daemon off; master_process off; pid pid; error_log stderr; events {{}}\n\
         http {{ access_log off; {temporary} server {{ listen {front} ssl; \
         ssl_certificate nginx.pem; ssl_certificate_key nginx.key; {location} }} }}"
    );
    server.write("nginx.conf", &config);
    server.command(&format!("{NGINX} -c nginx.conf -p")).arg(server.path("")).spawn().unwrap()
}
