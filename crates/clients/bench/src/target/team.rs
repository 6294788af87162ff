//! A temporary `hearth up --url` with all services, and its accounts. The benchmark acts as its
//! reverse proxy, so that each client can have its own address.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use client::Trust;
use client::http::Plain;
use http::{Request, StatusCode};
use http_body_util::BodyExt as _;
use net::{Net as _, OsNet};
use serde_json::{Value, json};
use tempfile::TempDir;
use topology::Fence;

use super::temporary::LIMITS;
use super::tenant::{Tenant, Users};
use super::{Region, Target};
use crate::admin::AdminClient;
use crate::child::Child;
use crate::options::Common;

const WORLD: &str = include_str!("../../../../../topology/worlds/team.toml");
const PASSWORD: &str = "a lamp burns in the third window";
const FIRST_CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
const USES_PER_INVITATION: usize = 100;

/// Dropping it kills the process and then removes its directory.
pub(crate) struct TeamServer {
    process: Child,
    dir: TempDir,
    url: String,
    ready: Value,
    http: Plain,
}

impl TeamServer {
    pub(crate) async fn start(common: &Common) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("hearth-bench-").tempdir()?;
        // The tenant is the world's last table.
        let limits = LIMITS.map(|key| format!("{key} = {}\n", u16::MAX)).concat();
        std::fs::write(dir.path().join("world.toml"), format!("{WORLD}{limits}"))?;
        let free = OsNet.listen((Ipv4Addr::LOCALHOST, 0).into()).await?.local_addr()?;
        let url = format!("http://{free}");
        let (process, ready) = spawn(common, dir.path(), &url).await?;
        Ok(Self { process, dir, url, ready, http: Plain::new(Arc::new(OsNet)) })
    }

    /// Kills the server and starts it again.
    pub(crate) async fn restart(self, common: &Common) -> anyhow::Result<Self> {
        drop(self.process);
        let (process, ready) = spawn(common, self.dir.path(), &self.url).await?;
        Ok(Self { process, ready, ..self })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Creates an admin, who invites the other users, and signs everyone in.
    pub(crate) async fn register(&self, users: usize) -> anyhow::Result<Target> {
        let mut code = text(&self.ready, "setup_code")?;
        let mut tokens: Vec<(String, String)> = Vec::new();
        for user in 0..users {
            if user % USES_PER_INVITATION == 1 {
                let body = json!({"max_uses": USES_PER_INVITATION});
                let invitation =
                    self.post_ok("/v1/invitations", 0, Some(&tokens[0].1), body).await?;
                code = text(&invitation, "code")?;
            }
            let body = json!({"code": code, "username": username(user), "password": PASSWORD});
            self.post_ok("/v1/accounts", user, None, body).await?;
            let login = self.post_ok("/v1/login", user, None, credentials(user)).await?;
            tokens.push((text(&login, "user_id")?, text(&login, "token")?));
        }
        let name = text(&self.ready["regions"][0], "name")?;
        let regions = vec![Region { name, edges: vec![self.url.clone()] }];
        let tenant =
            Tenant::new(regions, Fence::Votes, Trust::system(), Users::Given(tokens)).await?;
        Ok(Target {
            world: "team".into(),
            description: "`hearth up --url --behind-proxy`, without the tenant's rate limits"
                .into(),
            tenants: vec![tenant],
            admins: AdminClient::new(Vec::new()),
            local: None,
            temporary: None,
        })
    }

    /// Attempts a login as a user who need not exist.
    pub(crate) async fn login(&self, user: usize) -> anyhow::Result<StatusCode> {
        Ok(self.post("/v1/login", user, None, credentials(user)).await?.0)
    }

    async fn post_ok(
        &self,
        path: &str,
        user: usize,
        token: Option<&str>,
        body: Value,
    ) -> anyhow::Result<Value> {
        let (status, response) = self.post(path, user, token, body).await?;
        ensure!(status.is_success(), "POST {path} failed: {response}");
        Ok(response)
    }

    async fn post(
        &self,
        path: &str,
        user: usize,
        token: Option<&str>,
        body: Value,
    ) -> anyhow::Result<(StatusCode, Value)> {
        // Each user has a network of their own.
        let address = Ipv4Addr::from_bits(FIRST_CLIENT.to_bits().wrapping_add((user as u32) << 8));
        let mut request = Request::post(format!("{}{path}", self.url))
            .header("content-type", "application/json")
            .header("x-forwarded-for", address.to_string());
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let response = self.http.send(request.body(body.to_string().into())?).await;
        let (head, body) = response.map_err(anyhow::Error::msg)?.into_parts();
        Ok((head.status, serde_json::from_slice(&body.collect().await?.to_bytes())?))
    }
}

async fn spawn(common: &Common, dir: &Path, url: &str) -> anyhow::Result<(Child, Value)> {
    let mut command = Child::command(common)?;
    command.args(["up", "--json", "--supervised", "--no-backups", "--behind-proxy", "--url", url]);
    command.arg("--data").arg(dir).env(control_api::discovery::WITNESS_DIR, dir);
    let (process, ready) = Child::start(command).await.context("the server did not start")?;
    Ok((process, serde_json::from_str(&ready)?))
}

fn username(user: usize) -> String {
    format!("bench{user}")
}

fn credentials(user: usize) -> Value {
    json!({"username": username(user), "password": PASSWORD, "device_id": "bench"})
}

fn text(object: &Value, key: &str) -> anyhow::Result<String> {
    object[key].as_str().map(str::to_owned).with_context(|| format!("the server sent no {key}"))
}
