//! Requests while the compliance service repeats a tenant's erasures after a restore.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use mesh::{Channel, Mesh};
use serde_json::json;
use shard_client::calls;
use wire::Subject;
use wire::command::Refusal;
use wire::stream::CallFrame;

use crate::harness::{Harness, tenant, user, wait_until};
use crate::socket::http;

/// A compliance service that has erased Eve.
#[derive(Default)]
struct Compliance {
    has_finished: AtomicBool,
    polls: AtomicUsize,
}

impl Compliance {
    async fn run(self: Arc<Self>, mesh: Mesh) {
        while let Some(channel) = mesh.accept_call().await {
            // The edge abandons a poll that takes too long, and repeats it.
            if self.respond(channel).await.is_ok() {
                self.polls.fetch_add(1, Ordering::SeqCst);
            }
        }
    }

    async fn respond(&self, channel: Channel) -> Result<(), Refusal> {
        let (mut sender, mut receiver) = channel.split();
        calls::receive(&mut receiver).await?;
        calls::receive_chunk(&mut receiver).await?;
        let page = json!({
            "cursor": "1",
            "subjects": [Subject::of(&tenant("demo"), &user("eve"))],
            "restoring": !self.has_finished.load(Ordering::SeqCst),
        });
        calls::send(&mut sender, &CallFrame::Reply { status: 200, headers: Vec::new() }).await?;
        let chunk = CallFrame::Chunk { bytes: page.to_string().into(), is_last: true };
        calls::send(&mut sender, &chunk).await
    }
}

#[tokio::test]
async fn during_a_restore_an_erased_user_is_rejected_and_others_wait_for_its_end() {
    let harness = Harness::start().await;
    let service = Arc::new(Compliance::default());
    tokio::spawn(service.clone().run(harness.worker("compliance").await));
    let (address, ann, eve) =
        (harness.edge.local_addr(), harness.token("ann"), harness.token("eve"));
    let rejected = http(address, "GET", "/v1/limits", Some(&eve), "").await;
    assert_eq!(rejected.body["code"], "erased");

    let mut request = pin!(http(address, "GET", "/v1/limits", Some(&ann), ""));
    let polls = || service.polls.load(Ordering::SeqCst);
    let before = polls();
    tokio::select! {
        response = &mut request => panic!("the request did not wait: {response:?}"),
        () = wait_until("the edge has polled again", || polls() >= before + 3) => {}
    }
    service.has_finished.store(true, Ordering::SeqCst);
    assert_eq!(request.await.status, 200);
}
