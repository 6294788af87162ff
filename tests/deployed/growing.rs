//! Follows docs/guides/growing.md: a team's server moves to Cassandra, gains two regions, and
//! returns to one server.

mod operator;
mod team;

use std::fs;

use hearth_stories::deployment::{Deployment, Node};
use hearth_stories::media::servers::Server;
use hearth_stories::mesh::{assert_fails, with_encryption};

use self::operator::{CREATE_FROM_CLUSTER, CREATE_FROM_SERVER, Operator, REGIONS, RESTORE};
use self::team::Team;

const DEFAULT_WORLD: &str = include_str!("../../topology/worlds/team.toml");
const UNLIMITED: &str =
    "sends_per_second = 65535\nsends_burst = 65535\nrequests_per_minute = 65535\n";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: growing"]
async fn an_encrypted_team_server_moves_to_cassandra_and_back() {
    let Some((deployment, _guard)) = Deployment::empty_on_shared_cluster().await else { return };
    let world = with_encryption(DEFAULT_WORLD) + UNLIMITED;
    let mut operator = Operator::new(deployment, Some(&world), None);
    let mut team = Box::pin(Team::found(&operator.server, operator.edges())).await;
    team.send_many().await;
    operator.prepare();
    Box::pin(team.work("region")).await;
    operator.server.stop();
    operator.run(CREATE_FROM_SERVER);

    operator.edit_world("name = \"team\"\nzone", "name = \"other\"\nzone");
    assert_fails(operator.command(RESTORE), "differs from the founding record").await;
    assert_fails(operator.command("backup settings"), "differs from the backup's").await;
    operator.deployment.set_world(&world);
    Box::pin(operator.finish_move()).await;
    assert_fails(operator.command(RESTORE), "is not empty").await;
    assert_fails(operator.command(CREATE_FROM_SERVER), "superseded").await;
    Box::pin(team.assert_unchanged_at(&operator.deployment.planned_edge(1))).await;
    Box::pin(team.work("region")).await;

    operator.deployment.nodes.iter().for_each(Node::kill);
    operator.run(CREATE_FROM_CLUSTER);
    assert_fails(operator.command("backup restore --data"), "is not empty").await;
    operator.return_to_server();
    Box::pin(team.assert_unchanged_at(&operator.edges()[0])).await;
    Box::pin(team.work("region")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: growing"]
async fn a_team_grows_to_three_regions_and_survives_the_loss_of_the_first() {
    let Some(s3) = Server::s3(&REGIONS).await else { return };
    let mut operator = Operator::new(Deployment::empty(), None, Some(s3));
    let mut team = Box::pin(Team::found(&operator.server, operator.edges())).await;
    operator.prepare();
    Box::pin(team.work("region")).await;
    operator.server.stop();
    operator.run(CREATE_FROM_SERVER);
    Box::pin(operator.finish_move()).await;
    Box::pin(team.assert_unchanged_at(&operator.deployment.planned_edge(1))).await;
    Box::pin(team.work("region")).await;

    for (region, durability) in [(2, "region"), (3, "multi-region")] {
        Box::pin(operator.add_region(region)).await;
        Box::pin(team.assert_unchanged_at(&operator.deployment.planned_edge(region))).await;
        Box::pin(team.work(durability)).await;
    }
    operator.run("backup create --full");

    operator.destroy_first_region();
    Box::pin(team.assert_unchanged_at(&operator.deployment.planned_edge(2))).await;
    Box::pin(team.work("multi-region")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: growing"]
async fn a_server_that_was_left_running_is_reported() {
    let Some((deployment, _guard)) = Deployment::empty_on_shared_cluster().await else { return };
    let mut operator = Operator::new(deployment, None, None);
    let mut team = Box::pin(Team::found(&operator.server, operator.edges())).await;
    operator.prepare();
    let services = operator.deployment.nodes[0].config().with_file_name("services.toml");
    let complete = fs::read_to_string(&services).unwrap();
    fs::write(&services, complete.replace("[media]", "")).unwrap();
    assert_fails(operator.command(RESTORE), "has no storage for them").await;
    fs::write(&services, complete).unwrap();
    assert!(operator.run(RESTORE).contains("made while the server was running"));

    Box::pin(team.work("region")).await;
    operator.run(CREATE_FROM_SERVER);
    assert_fails(operator.command(RESTORE), "is not empty").await;
    assert!(operator.run(CREATE_FROM_CLUSTER).contains("was not restored from"));
    assert_fails(operator.command(CREATE_FROM_SERVER), "superseded").await;
}
