//! The ownership of a destination.

use super::*;

async fn assert_refused(site: &Site, repository: &Repository, reason: &str) {
    let before = repository.list("").await.unwrap();
    let error = format!("{:#}", site.back_up_to(repository).await.unwrap_err());
    assert!(error.contains(reason), "{error}");
    assert_eq!(repository.list("").await.unwrap(), before);
}

#[tokio::test]
async fn only_the_latest_copy_of_a_mesh_keeps_a_destination_even_if_the_claims_are_lost() {
    let (original, stranger) = (Site::used().await, Site::used().await);
    let repository = &original.repository;
    original.back_up().await;
    let drill = original.restored().await;
    assert!(original.back_up().await.incremental);
    let successor = original.restored().await;
    successor.back_up_to(repository).await.unwrap();
    for are_claims_lost in [false, true] {
        if are_claims_lost {
            fs::remove_dir_all(original.dir.path().join("repository/global/owners")).unwrap();
        }
        assert_refused(&stranger, repository, "belongs to another mesh").await;
        assert_refused(&original, repository, "superseded").await;
        assert_refused(&drill, repository, "superseded").await;
        assert!(successor.back_up_to(repository).await.unwrap().incremental);
    }
}

#[tokio::test]
async fn another_mesh_cannot_add_a_zone_to_a_destination() {
    let (owner, mut stranger) = (Site::used().await, Site::empty().await);
    owner.back_up().await;
    stranger.zone.zone = stranger.zone.world.zones[1].clone();
    let location: Location = owner.repository.url.parse().unwrap();
    let repository = location.create(&stranger.zone.kms.egress, &stranger.zone.zone).await.unwrap();
    assert_refused(&stranger, &repository, "belongs to another mesh").await;
}

#[tokio::test]
async fn a_move_does_not_lock_out_a_server_that_has_run_again_unless_that_is_confirmed() {
    let server = Site::used().await;
    let repository = &server.repository;
    let options = CreateOptions { id: new_id(), is_stopped: true, ..CreateOptions::default() };
    Box::pin(create(&server.zone, repository, &options, &Settings::new())).await.unwrap();
    let deployment = server.restored().await;
    server.back_up().await;
    let superseding =
        |supersede| CreateOptions { id: new_id(), supersede, ..CreateOptions::default() };
    let options = superseding(None);
    let refused = Box::pin(create(&deployment.zone, repository, &options, &Settings::new())).await;
    assert!(refused.unwrap_err().to_string().contains("--supersede"));

    let options = superseding(Some(server.back_up().await.backup_id));
    Box::pin(create(&deployment.zone, repository, &options, &Settings::new())).await.unwrap();
    assert_refused(&server, repository, "superseded").await;
}
