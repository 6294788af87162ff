//! Cold history in an S3 server, with either store.

use hearth_stories::deployment::{self, Deployment, REGIONS};
use hearth_stories::media::servers::Server;

use super::*;
use crate::compliance::deployed::sign_in;

fn bucket(s3: &Server, region: &str) -> String {
    s3.bucket_config("global", region, region).replace("media.", "compliance.")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn a_purge_fills_a_regions_new_bucket_which_then_serves_the_others() {
    let Some(s3) = Server::s3(&REGIONS).await else { return };
    let mut mesh = Mesh::in_world(&with_cold_history(&small_world()));
    let chat = Chat::in_mesh(&mesh, "multi-region").await;
    let before = chat.pages(&officer(&mesh)).await;
    mesh.purge("global");
    mesh.stop();
    let services = tempfile::NamedTempFile::new().unwrap();
    fs::write(&services, bucket(&s3, "us-east")).unwrap();
    mesh.start_adding(&["--services", services.path().to_str().unwrap()]);
    mesh.purge("global");
    mesh.regions().iter().for_each(|it| fs::remove_dir_all(folder(&mesh, it)).unwrap());
    for region in mesh.regions() {
        assert_eq!(chat.pages(&officer(&mesh).in_region(&mesh, &region)).await, before);
    }
    chat.hide(&officer(&mesh)).await;
    mesh.purge("global");
    markers::assert_absent(&s3.bucket_dir(""), &HIDDEN, KEPT);
    markers::assert_absent(mesh.dir(), &HIDDEN, KEPT);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn a_purge_also_cleans_the_folder_that_a_bucket_has_replaced() {
    let Some(s3) = Server::s3(&REGIONS).await else { return };
    let mut mesh = Mesh::in_world(&with_cold_history(&small_world()));
    let chat = Chat::in_mesh(&mesh, "multi-region").await;
    mesh.purge("global");
    mesh.stop();
    let services = tempfile::NamedTempFile::new().unwrap();
    fs::write(&services, bucket(&s3, "us-east")).unwrap();
    mesh.start_adding(&["--services", services.path().to_str().unwrap()]);
    markers::assert_present(&folder(&mesh, "us-east"), &HIDDEN);
    let accept = ["admin", "purge", "--zone", "global", "--accept-loss", &chat.id];
    assert_fails(mesh.command(&accept), "the former folder of us-east still has").await;
    chat.hide(&officer(&mesh)).await;
    mesh.purge("global");
    markers::assert_absent(mesh.dir(), &HIDDEN, KEPT);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn rows_move_from_cassandra_to_a_bucket_whose_outage_fails_only_old_messages() {
    let Some(s3) = Server::s3(&REGIONS).await else { return };
    let services = REGIONS.map(|region| bucket(&s3, region)).concat();
    let deployment = Deployment::with_world(&with_cold_history(&deployment::world()), &services);
    deployment.until_healthy().await;
    let roles = ["tenant_admin", "compliance"].map(Into::into);
    let olga = sign_in(&deployment, "olga", "desk", &roles);
    let chat = Chat::new(&olga, &sign_in(&deployment, "zq-bob", "desk", &[]), "multi-region").await;
    let purge = async || {
        let args = ["admin", "purge", "--zone", "global"];
        let (report, _) = deployment.admin_command(&deployment.nodes[0], &args).await;
        assert!(
            report["commands"][0].is_string() && report["cold_history_error"].is_null(),
            "{report}"
        );
    };
    let before = chat.pages(&olga).await;
    purge().await;
    markers::assert_present(&s3.bucket_dir(""), &HIDDEN);
    assert_eq!(chat.pages(&olga).await, before);
    let mut doctor = deployment.command(0);
    doctor.args(["doctor", "--json", "--config"]).arg(deployment.nodes[0].config());
    let checks = String::from_utf8(doctor.output().unwrap().stdout).unwrap();
    assert!(checks.contains("objects are readable"), "{checks}");
    let mut export = deployment.command(0);
    export
        .args(["export", "file", "out", "--zone", "global", "--config"])
        .arg(deployment.nodes[0].config());
    until_exported(export).await;

    chat.hide(&olga).await;
    purge().await;
    markers::assert_absent(&s3.bucket_dir(""), &HIDDEN, KEPT);
    let (mut backup, shelf) = (deployment.command(0), tempfile::tempdir().unwrap());
    backup.args(["backup", "create", "--zone", "global", "--to"]).arg(shelf.path());
    assert!(backup.arg("--config").arg(deployment.nodes[0].config()).status().unwrap().success());
    drop(s3);
    chat.assert_only_old_messages_fail(&olga).await;
}
