//! Counts the round trips of each step from opening a direct conversation to its first delivery.

use tokio::time::{Instant, sleep};
use wire::ConversationId;
use wire::command::{Amendment, Answer, Query, UserCommand};

use super::{SETTLE, Scene, ann, round_trips};
use crate::edge::{ack, send, user};
use crate::harness::THREE;

#[tokio::test(start_paused = true)]
async fn a_first_contact_takes_one_load_and_one_commit_for_each_step() {
    let Scene { harness: _running, edge, id: group } = Scene::start(THREE).await;
    let pairs = (0..).map(|n| user(&format!("u{n}")));
    let mut pairs =
        pairs.map(|with| (edge.world.direct_id(&ann().tenant, &ann().user, &with), with));
    let is_remote = |record: &ConversationId| record.shard.home != group.shard.home;
    let (record, with) = pairs.find_map(|(id, with)| Some((id.filter(is_remote)?, with))).unwrap();
    let id = ConversationId { shard: group.shard, ..record };
    let (mut far, mut near) = (edge.open(record.shard).await, edge.open(id.shard).await);
    let mut watcher = edge.open(id.shard).await;
    sleep(SETTLE).await;

    // The request, the load and the commit. The conversation loads meanwhile.
    let start = Instant::now();
    let place = UserCommand::PlaceDirect { with: with.clone(), shard: Some(id.shard) };
    let ann = ann();
    let (placed, _) = tokio::join!(
        far.command(&ann, record, place),
        near.query(None, id, Query::View { members_after: None }),
    );
    assert!(matches!(placed, Some(Ok(Answer::Direct { is_new: true, .. }))), "{placed:?}");
    let after_placing = round_trips(start);
    near.command(&ann, id, UserCommand::OpenDirect { with }).await.unwrap().unwrap();
    ack(near.command(&ann, id, send("a", "first")).await.unwrap());
    let after_sending = round_trips(start);
    watcher.watch(id, Some(0), &[]).await.unwrap().unwrap();
    assert_eq!(watcher.deliveries(2).await.len(), 2);
    // The start of the conversation is replayed from memory.
    assert_eq!([after_placing, after_sending, round_trips(start)], [3.0, 5.0, 5.0]);

    // Memory still has the text that a deletion removes.
    let (client_msg_id, amendment) = (wire::ClientMsgId::new("d").unwrap(), Amendment::Delete);
    let delete = UserCommand::Amend { client_msg_id, seq: 1, amendment };
    ack(near.command(&ann, id, delete).await.unwrap());
    let mut late = edge.open(id.shard).await;
    late.watch(id, Some(0), &[]).await.unwrap().unwrap();
    assert!(late.deliveries(3).await[1].change.event.message().unwrap().is_deleted());
}
