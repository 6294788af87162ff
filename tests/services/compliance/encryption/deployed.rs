//! An encrypted zone in a deployment on Cassandra and S3.

use hearth_stories::deployment::{self, Deployment, NodeRole, REGIONS};
use hearth_stories::media::servers::Server;

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn cassandra_and_s3_hold_no_plaintext_of_an_encrypted_zone() {
    let Some(s3) = Server::s3(&["files"]).await else { return };
    let buckets = ["global", "eu"].map(|zone| s3.bucket_config(zone, REGIONS[0], "files")).concat();
    let services = format!("[egress.zones]\neu = ['127.0.0.1']\n{buckets}");
    let deployment = Deployment::with_world(&with_encryption(&deployment::world()), &services);
    deployment.until_healthy().await;
    let ann = sign_in(&deployment, "demo");
    let control = Planted::new(&sign_in(&deployment, "demo-eu"), "control").await;
    let before = Planted::new(&ann, "before").await;

    let core = &deployment.nodes[0];
    let config = core.config();
    let config = ["--config", config.to_str().unwrap()];
    let hearth = |args: &[&str]| {
        let mut command = deployment.command(1);
        command.args(args).args(config);
        command
    };
    assert!(
        hearth(&["admin", "encryption", "rotate", "--zone", "global"]).status().unwrap().success()
    );
    for core in deployment.nodes_with(NodeRole::Core) {
        eventually("the new key version", || async {
            core.metrics()
                .await
                .contains("hearth_encryption_key_version{zone=\"1\"} 2")
                .then_some(())
        })
        .await;
    }
    let after = Planted::new(&ann, "after").await;
    let server = &deployment.cluster.nodes[0];
    server.nodetool("flush");
    for dir in [server.dir().unwrap(), &s3.bucket_dir("files")] {
        assert_eq!([&control, &before, &after].map(|planted| planted.found_in(dir)), [2, 0, 0]);
    }

    core.kill();
    let path = deployment.dir().join("global.key");
    let key = fs::read_to_string(&path).unwrap();
    write_secret(&path, &"00".repeat(32));
    assert_fails(hearth(&["core"]), "global.key: wrong key").await;
    write_secret(&path, &key);
    core.start();
    deployment.until_healthy().await;
    before.assert_readable(&ann).await;
    after.assert_readable(&ann).await;
    after.assert_exported(deployment.command(1), &config).await;
}

fn sign_in(deployment: &Deployment, tenant: &str) -> User {
    let token = deployment.token(tenant, "ann", &[]);
    User::with_token(deployment.edges_from(1).remove(0), token)
}
