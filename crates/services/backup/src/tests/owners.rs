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
