//! Edits the world of a mesh that has data. The mesh must refuse the edit or serve the same data.

mod keys;

use std::fs;
use std::path::Path;

use hearth_stories::deployment::{self, Deployment, Node};
use hearth_stories::doctor::failed_checks;
use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, assert_fails, load_world, small_world};
use hearth_stories::user::User;
use serde_json::{Value, json};

use self::keys::{Effect, JWKS};
use crate::compliance::deployed::sign_in;

const ROLES: [&str; 3] = ["tenant_admin", "moderator", "compliance"];

/// Gives the tenant `demo` region durability, and adds the sections that the default world lacks.
fn regional(world: &str) -> String {
    format!(
        "{}\n[[tenant]]\nname = 'spare'\nzone = \"eu\"\ndurability = 'region'\n\
         [[issuer]]\nurl = 'https://id.example'\ntenant = 'demo-eu'\njwks = '{JWKS}'\n",
        world.replacen("durability = \"multi-region\"", "durability = 'region'", 1)
    )
}

/// One item of each kind of data, and the responses that show them.
struct Planted {
    conversations: [String; 2],
    file: String,
    responses: Vec<(String, Value)>,
}

impl Planted {
    async fn by(ann: &User) -> Self {
        let conversations = [ann.group(&["bob"]).await, ann.direct("bob").await];
        let file = ann.upload(b"a file").await;
        ann.request_ok("PUT", "/v1/blocks/eve", Value::Null).await;
        ann.request_ok("PUT", "/v1/moderation/suspensions/sam", json!({"reason": "spam"})).await;
        let mut shown = vec![
            ("/v1/blocks".to_owned(), "eve"),
            ("/v1/moderation/suspensions".to_owned(), "sam"),
            ("/v1/legal-holds".to_owned(), "active"),
        ];
        for id in &conversations {
            ann.post(id, "planted", &[&file]).await;
            ann.until_joined(id).await;
            shown.push((format!("/v1/conversations/{id}/messages"), "planted"));
        }
        ann.start_job("legal_hold", json!({"name": "case", "user_ids": ["ann"]})).await;
        let mut responses = Vec::new();
        for (path, word) in shown {
            let read =
                || async { Some(ann.get(&path).await).filter(|it| it.to_string().contains(word)) };
            let response = eventually(&path, read).await;
            responses.push((path, response));
        }
        Self { conversations, file, responses }
    }

    async fn assert_served(&self, ann: &User) {
        for (path, expected) in &self.responses {
            assert_eq!(&ann.get(path).await, expected, "{path}");
        }
        let inbox = ann.get("/v1/inbox").await.to_string();
        assert!(self.conversations.iter().all(|id| inbox.contains(id)), "{inbox}");
        assert_eq!(ann.download(&self.file).await.body(), &b"a file"[..]);
    }

    async fn assert_acks(&self, ann: &User, durability: &str) {
        for id in &self.conversations {
            assert_eq!(ann.send_fields(id, json!({"body": "x"})).await["durability"], durability);
        }
    }
}

enum Target {
    Local(Mesh),
    Deployed(Deployment),
}

impl Target {
    fn dir(&self) -> &Path {
        match self {
            Self::Local(mesh) => mesh.dir(),
            Self::Deployed(deployment) => deployment.dir(),
        }
    }

    fn ann(&self) -> User {
        match self {
            Self::Local(mesh) => User::with_roles(mesh, "demo", "ann", &ROLES),
            Self::Deployed(it) => sign_in(it, "ann", "desk", &ROLES.map(Into::into)),
        }
    }

    async fn start(&mut self) {
        match self {
            Self::Local(mesh) => mesh.start(),
            Self::Deployed(deployment) => deployment.repair().await,
        }
    }

    fn kill(&mut self) {
        match self {
            Self::Local(mesh) => mesh.kill_9(),
            Self::Deployed(deployment) => deployment.nodes.iter().for_each(Node::kill),
        }
    }

    async fn assert_refuses(&self, world: &str, key: &str) {
        let named = format!("`{key}`");
        let deployment = match self {
            Self::Local(mesh) => return assert_fails(mesh.command(&["up"]), &named).await,
            Self::Deployed(deployment) => deployment,
        };
        // A node's other files name the region too, and are read before the store.
        let reason = if world.contains("\"eu-west\"") { &named } else { "eu-west" };
        let mut command = deployment.command(2);
        command.args(["core", "--config"]).arg(deployment.node("us-east/core/1").config());
        assert_fails(command, reason).await;
    }

    /// Applies all edits. Consecutive harmless ones share a restart unless `restarts_for_each`.
    async fn edit_every_key(mut self, restarts_for_each: bool) {
        let planted = Planted::by(&self.ann()).await;
        self.kill();
        fs::write(self.dir().join("keys.json"), JWKS).unwrap();
        fs::write(self.dir().join("check.secret"), hearth_stories::check::SECRET).unwrap();
        let (file, edits) = (self.dir().join("world.toml"), keys::edits());
        let mut world = fs::read_to_string(&file).unwrap();
        for (n, edit) in edits.iter().enumerate() {
            println!("{edit:?}");
            let edited = edit.apply(&world);
            fs::write(&file, &edited).unwrap();
            let is_refused = match edit.effect {
                Effect::Refused => true,
                Effect::NeedsSchemaChange => matches!(self, Self::Deployed(_)),
                Effect::Harmless => false,
            };
            if is_refused {
                self.assert_refuses(&edited, edit.key()).await;
                continue;
            }
            world = edited;
            if restarts_for_each || edits.get(n + 1).is_none_or(|it| it.effect != Effect::Harmless)
            {
                self.start().await;
                planted.assert_served(&self.ann()).await;
                self.kill();
            }
        }
    }
}

fn regional_mesh() -> Mesh {
    Mesh::in_world(&regional(&small_world()))
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_of_the_world_are_refused_or_keep_all_data() {
    Box::pin(Target::Local(regional_mesh()).edit_every_key(false)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: world"]
async fn each_edit_by_itself_is_refused_or_keeps_all_data_in_the_embedded_store() {
    Box::pin(Target::Local(regional_mesh()).edit_every_key(true)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: world"]
async fn each_edit_by_itself_is_refused_or_keeps_all_data_in_cassandra() {
    let services = "[media]\n[moderation]\n[compliance]\n";
    // The edits apply to the first issuer, which must be that of `regional`.
    let world = deployment::world().replace(&hearth_stories::app::issuer("demo"), "");
    let deployment = Deployment::with_world(&regional(&world), services);
    deployment.until_healthy().await;
    Box::pin(Target::Deployed(deployment).edit_every_key(true)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: world"]
async fn a_core_with_a_mistyped_prefix_exits_even_after_its_schema_is_applied() {
    let deployment = Deployment::with_services("");
    deployment.until_healthy().await;
    let core = deployment.node("us-east/core/1");
    core.stop();
    let config = fs::read_to_string(core.config()).unwrap();
    let (config, _services) = config.split_once("[services]").unwrap();
    fs::write(core.config(), config.replace("prefix = \"", "prefix = \"x")).unwrap();
    let command = |args: &[&str]| {
        let mut command = deployment.command(2);
        command.args(args).arg("--config").arg(core.config());
        command
    };
    assert!(command(&["admin", "schema", "apply"]).status().unwrap().success());
    assert_fails(command(&["core"]), "[store] `prefix`").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_zone_grows_from_one_region_to_three_and_then_survives_the_loss_of_the_first() {
    let first = load_world("one-region").replace("[[zone]]\n", "[[zone]]\nshards = 1\n");
    let mut mesh = Mesh::in_world(&first);
    let ann = User::with_roles(&mesh, "demo", "ann", &ROLES);
    let planted = Planted::by(&ann).await;
    let group = ann.group(&[]).await;
    assert_eq!(ann.send_fields(&group, json!({"body": "x"})).await["durability"], "region");

    let region =
        |id| format!("[[region]]\nid = {id}\nname = 'new-{id}'\nlat = 1\nlon = 1\ncores = 1\n");
    let grown = [first, region(2), region(3)].concat();
    let grown = grown.replace("[\"eu-west\"]", "['eu-west', 'new-2', 'new-3']");
    let grown = grown.replace("\"region\"", "'multi-region'");
    let file = mesh.dir().join("world.toml");
    fs::write(&file, &grown).unwrap();
    assert_eq!(failed_checks(mesh.command(&[]), &[]), "config");
    mesh.kill_9();
    let hint = "founding_regions = [\"eu-west\"]";
    assert_fails(mesh.command(&["up"]), hint).await;
    fs::write(&file, grown.replace("[[zone]]\n", &format!("[[zone]]\n{hint}\n"))).unwrap();
    mesh.start();

    mesh.run_ok(&["region", "kill", "eu-west"]);
    let ann = ann.in_region(&mesh, "new-2");
    planted.assert_served(&ann).await;
    planted.assert_acks(&ann, "multi-region").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_with_region_durability_does_not_need_a_region_that_it_does_not_use() {
    let mesh = regional_mesh();
    let names: Vec<_> = (0..12).map(|n| format!("user-{n}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let ann = User::new(&mesh, "eu-west", "demo", "ann");
    let group = ann.group(&names).await;
    mesh.run_ok(&["region", "kill", "ap-south"]);
    for name in names {
        let user = User::new(&mesh, "eu-west", "demo", name);
        user.until_joined(&group).await;
        let mut socket = user.connect().await;
        assert_eq!(ann.send_fields(&group, json!({"body": name})).await["durability"], "region");
        assert_eq!(socket.next_of("message.new").await["payload"]["body"], name);
        user.send(&user.direct("ann").await, "direct").await;
        user.until_joined(&user.group(&[]).await).await;
    }
}
