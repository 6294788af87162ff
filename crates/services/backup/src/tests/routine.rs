//! The backups that a schedule makes between its thorough ones.

use super::*;

async fn back_up(site: &Site) -> anyhow::Result<Summary> {
    let extend = Some(Check::Sizes);
    let options =
        CreateOptions { id: new_id(), extend, is_routine: true, ..CreateOptions::default() };
    Box::pin(create(&site.zone, &site.repository, &options, &Settings::new())).await
}

#[tokio::test]
async fn a_routine_backup_checks_its_own_chain_and_reads_no_older_one() {
    let site = Site::used().await;
    let repository = &site.repository;
    let full = site.back_up().await.backup_id;
    let now = tasks::clock::unix_time();
    assert!(!has_expired(repository, DAY, &at(now)).await.unwrap());
    assert!(has_expired(repository, DAY, &at(now + DAY)).await.unwrap());

    // A backup that reads this manifest fails.
    let older = manifest::key("20200101T000000Z-00000000");
    repository.put(&older, "hearth-backup-1 0".into()).await.unwrap();
    for slot in 3..5 {
        commit(&site.zone.raw, SHARD, slot).await;
        assert!(back_up(&site).await.unwrap().incremental);
    }
    assert!(site.back_up_to(repository).await.is_err());
    repository.delete(&older).await.unwrap();
    site.restored().await.assert_frames(SHARD, 5).await;

    repository.delete(&format!("backups/{full}/state-0")).await.unwrap();
    assert!(!back_up(&site).await.unwrap().incremental);
}

#[tokio::test]
async fn a_routine_backup_notices_a_successor_that_left_only_a_manifest() {
    let site = Site::used().await;
    let own = site.back_up().await.backup_id;
    site.restored().await.back_up_to(&site.repository).await.unwrap();
    site.repository.delete("owners/2").await.unwrap();
    site.repository.put("latest", own.into()).await.unwrap();
    let error = format!("{:#}", back_up(&site).await.unwrap_err());
    assert!(error.contains("superseded"), "{error}");
}
