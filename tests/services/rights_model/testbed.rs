//! The mesh and the receivers that several seeds share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use auth::DevIssuer;
use hearth_stories::mesh::Mesh;
use hearth_stories::push::Receivers;
use hearth_stories::stub::{self, Stub};
use hearth_stories::{app, eventually};
use http_body_util::BodyExt as _;
use hyper::Request;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use parking_lot::Mutex;
use serde_json::Value;

use super::plan;

pub(super) const REGIONS: usize = 2;

/// A tenant without data, in the same zone as the others.
pub(super) const FOREIGN_TENANT: &str = "foreign";
const WORLD: &str = "
name = 'rights'
region = [
    { id = 1, name = 'eu-west', lat = 53.35, lon = -6.26, cores = 1 },
    { id = 2, name = 'us-east', lat = 39.04, lon = -77.49, cores = 1 },
]
zone = [{ id = 1, name = 'global', regions = ['eu-west', 'us-east'], shards = 1 }]
";

const TENANT: &str = "
[[tenant]]
zone = 'global'
durability = 'region'
erasure_grace_s = 0
requests_per_minute = 65535
bot_requests_per_minute = 65535
frames_per_second = 65535
";

const SERVICES: &str = "
[search]
user_cost_per_minute = 60000
[push]
grace_ms = 0
budget = { burst = 200, refill_s = 1 }
";

/// The body of a successful response, or the code of a refusal.
pub(super) type Reply = Result<Value, String>;

/// The received webhooks by path.
type Webhooks = Arc<Mutex<BTreeMap<String, Vec<Value>>>>;

/// The credential of a request.
#[derive(Clone, Copy)]
pub(super) struct Caller<'a> {
    pub(super) token: &'a str,
    pub(super) acting_user: Option<&'a str>,
}

pub(super) struct Testbed<'a> {
    pub(super) pushes: &'a Receivers,
    pub(super) issuer: DevIssuer,
    pub(super) webhook_url: String,
    webhooks: Webhooks,
    _receiver: Stub,
    mesh: Mesh,
    http: Client<HttpConnector, String>,
}

pub(super) fn tenant(seed: u64) -> String {
    format!("seed-{seed}")
}

impl<'a> Testbed<'a> {
    pub(super) async fn start(seeds: &[u64], pushes: &'a Receivers) -> Self {
        let mut world = format!("{WORLD}{TENANT}name = '{FOREIGN_TENANT}'\ndirectory = 'on'\n");
        world += &app::issuer(FOREIGN_TENANT);
        for seed in seeds {
            let state = plan::initial_state(*seed);
            let directory = if state.has_directory { "on" } else { "off" };
            world += &format!("{TENANT}name = '{}'\ndirectory = '{directory}'\n", tenant(*seed));
            world += &format!("users_may = {:?}{}", state.users_may, app::issuer(&tenant(*seed)));
        }
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("world.toml"), world).unwrap();
        let services = pushes.file("services.toml");
        std::fs::write(&services, format!("{SERVICES}{}", pushes.services(""))).unwrap();
        let mesh = Mesh::up_on_with(dir, &["--services", services.to_str().unwrap()]);

        let issuer = DevIssuer::load(&mesh.dir().join("keys")).unwrap();
        let webhooks = Webhooks::default();
        let receiver = Stub::http(webhooks.clone(), receive).await;
        let webhook_url = receiver.url("");
        // An edge closes a connection after 10 s without its first request.
        let idle_timeout = Duration::from_secs(5);
        let http =
            Client::builder(TokioExecutor::new()).pool_idle_timeout(idle_timeout).build_http();
        Self { pushes, issuer, webhook_url, webhooks, _receiver: receiver, mesh, http }
    }

    /// Returns the address of a region's `edge` or `mqtt` listener.
    pub(super) fn address(&self, region: usize, listener: &str) -> &str {
        self.mesh.ready["regions"][region][listener].as_str().unwrap()
    }

    /// Sends a request such as `GET /v1/inbox`, and repeats it while the mesh sheds load.
    pub(super) async fn call(
        &self,
        region: usize,
        caller: Caller<'_>,
        line: &str,
        body: &Value,
    ) -> Reply {
        eventually(line, || Box::pin(self.attempt(region, caller, line, body))).await
    }

    async fn attempt(
        &self,
        region: usize,
        caller: Caller<'_>,
        line: &str,
        body: &Value,
    ) -> Option<Reply> {
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = Request::builder();
        if let Some(user) = caller.acting_user {
            request = request.header("hearth-user", user);
        }
        let request = request
            .method(method)
            .uri(format!("{}{path}", self.address(region, "edge")))
            .header("authorization", format!("Bearer {}", caller.token))
            .header("content-type", "application/json")
            .body(if body.is_null() { String::new() } else { body.to_string() });
        let response = self.http.request(request.unwrap()).await.expect(line);
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        match status.as_u16() {
            200..300 => Some(Ok(body)),
            503 if method == "GET" || body["code"] == "overloaded" => None,
            503 => {
                println!("repeating {line}, whose outcome is unknown: {body}");
                None
            }
            _ => Some(Err(body["code"].as_str().unwrap_or(status.as_str()).to_owned())),
        }
    }

    pub(super) fn take_webhooks(&self, address: &str) -> Vec<Value> {
        self.webhooks.lock().remove(&format!("/{address}")).unwrap_or_default()
    }
}

async fn receive(webhooks: Webhooks, request: stub::Request) -> (u16, String) {
    let path = request.uri().path().to_owned();
    let event: Value = serde_json::from_slice(request.body()).unwrap();
    webhooks.lock().entry(path).or_default().push(event);
    (200, String::new())
}
