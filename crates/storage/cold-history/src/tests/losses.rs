//! Lost objects, and lost rows of the catalogue.

use super::*;

#[tokio::test(start_paused = true)]
async fn an_accepted_loss_leaves_no_gap_and_keeps_every_remaining_message() {
    for lost in [&KINDS[..1], &KINDS[1..], &KINDS[..]] {
        let zone = Zone::with_messages(4).await;
        let archiver = zone.archiver();
        for kind in KINDS {
            archiver.archive(&CHAT, kind, 1).await.unwrap();
        }
        zone.edit(4, "edited").await;
        for kind in lost {
            let prefix = format!("{}-", kind.code());
            zone.storage.objects.lock().retain(|(_, name), _| !name.starts_with(&prefix));
        }
        archiver.accept_loss(&CHAT, 4).await.unwrap();
        zone.purge(&CHAT).await.unwrap();
        archiver.repair(ID, SHARD.home).await.unwrap();
        let changes = zone.reader(SHARD.home).changes(ID, 0, 9).await.unwrap();
        assert_eq!(changes.len(), 4);
        for (found, sent) in std::iter::zip(changes, zone.expected.lock().clone()) {
            if lost.contains(&Kind::Message) && sent.ver < 4 {
                let message = found.event.message().unwrap();
                assert!(message.is_deleted() && message.seq == sent.ver && found.ver == sent.ver);
            } else {
                assert_eq!(found, sent);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_is_not_given_up_while_a_region_may_have_it() {
    let zone = edited(true).await;
    zone.storage.objects.lock().retain(|(region, _), _| *region == RegionId(3));
    zone.storage.faults.lock().insert(RegionId(3), Fault::Fails);
    assert!(zone.archiver().accept_loss(&CHAT, 4).await.is_err());
    zone.storage.faults.lock().clear();
    zone.archiver().accept_loss(&CHAT, 4).await.unwrap();
    zone.assert_converges("<2>").await;
}

#[tokio::test(start_paused = true)]
async fn an_object_whose_record_is_lost_is_not_deleted() {
    let zone = edited(true).await;
    let objects = catalogue::active(&zone.reader(SHARD.home), ID).await.unwrap();
    zone.write(objects.iter().map(catalogue::removal).collect()).await;
    assert!(matches!(zone.sweep().await, Err(ArchiveError::UnlistedObject(_))));
}
