//! Tests of feed relays in regions with several edges. A message is sent to each remote region only
//! once, and the failure of a relay loses nothing.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::socket::Socket;
use hearth_stories::{HANG_TIMEOUT, eventually, http};
use serde_json::Value;
use topology::World;
use topology::placement::{self, LiveNodes};
use wire::{ConversationId, NodeId};

use crate::group;

const EDGES: usize = 3;

/// A group whose home is the first region, with one member at each edge of the mesh.
struct RelayFixture {
    mesh: Mesh,
    world: World,
    conversation: String,
    sender: Socket,
    /// The sessions of the receiving members, by user name.
    listeners: BTreeMap<String, Socket>,
    sent: u64,
}

impl RelayFixture {
    async fn start() -> Self {
        let regions = format!("[[region]]\nedges = {EDGES}\n");
        let text = load_world("three-regions").replace("[[region]]\n", &regions);
        let mesh = Mesh::in_world(&text);
        let home = mesh.edge(&mesh.regions()[0]);
        let ann = mesh.token("ann");
        let config = http::get(&home, "/v1/config", &ann).await.body;
        let edges: Vec<_> = config["edges"].as_array().unwrap().iter().map(url).collect();
        assert_eq!(edges.len(), 3 * EDGES, "{config}");
        let names: Vec<_> = (0..edges.len()).map(|n| format!("listener-{n}")).collect();
        let members: Vec<_> = names.iter().map(String::as_str).collect();
        let conversation = group(&home, &ann, "all hands", &members).await;
        let mut listeners = BTreeMap::new();
        for (name, edge) in names.iter().zip(&edges) {
            listeners.insert(name.clone(), Socket::session(edge, &mesh.token(name)).await);
        }
        let sender = Socket::session(&home, &ann).await;
        let world = World::parse(&text).unwrap();
        Self { mesh, world, conversation, sender, listeners, sent: 0 }
    }

    /// Sends `messages` messages, waiting for the ack of each.
    async fn send(&mut self, messages: u64) {
        for _ in 0..messages {
            self.sent += 1;
            let id = format!("m{}", self.sent);
            self.sender.send_message(&self.conversation, &id, &id).await.unwrap();
            let ack = self.sender.next_where("an ack", |frame| frame["re"] == *id).await;
            assert_eq!(ack["payload"]["seq"], self.sent, "{ack}");
        }
    }

    /// Asserts that every listener receives the messages from seq `from` onwards, once and in
    /// order.
    async fn assert_received(&mut self, from: u64) {
        for (name, listener) in &mut self.listeners {
            for seq in from..=self.sent {
                let new = listener.next_of("message.new").await;
                assert_eq!(new["payload"]["seq"], seq, "at {name}: {new}");
            }
        }
    }

    /// Returns the number of conversation changes sent to another region so far.
    async fn remote_transfers(&self) -> u64 {
        self.mesh.counter("hearth_feed_cross_region_changes_total{kind=\"conversations\"}").await
    }

    /// Sends messages until one is transferred exactly once to each of the two remote regions.
    /// Every listener has then received all messages.
    async fn settle(&mut self) {
        let started = Instant::now();
        while started.elapsed() < HANG_TIMEOUT {
            let before = self.remote_transfers().await;
            self.send(1).await;
            self.assert_received(self.sent).await;
            if self.remote_transfers().await - before == 2 {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("messages are still sent to a remote region more than once");
    }
}

fn url(edge: &Value) -> String {
    edge["url"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_sent_once_per_remote_region_regardless_of_the_number_of_edges() {
    let mut fixture = RelayFixture::start().await;
    fixture.settle().await;
    let (before, first) = (fixture.remote_transfers().await, fixture.sent + 1);
    fixture.send(50).await;
    fixture.assert_received(first).await;
    assert_eq!(
        fixture.remote_transfers().await - before,
        2 * 50,
        "one transfer for each of the two remote regions"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn killing_a_relay_under_load_neither_loses_nor_duplicates_messages() {
    let mut fixture = RelayFixture::start().await;
    fixture.settle().await;
    let first = fixture.sent + 1;
    let remote_region = fixture.world.regions[1].id;
    let shard = fixture.conversation.parse::<ConversationId>().unwrap().shard;
    let live = LiveNodes::new(fixture.world.nodes());
    let relay: NodeId = placement::follower(&shard, remote_region, &live).unwrap();
    fixture.send(20).await;
    let kill = ["node", "kill", &relay.to_string()];
    let mut killing = fixture.mesh.command(&kill).spawn().unwrap();
    while killing.try_wait().unwrap().is_none() {
        fixture.send(1).await;
    }
    assert!(killing.wait().unwrap().success());
    fixture.send(20).await;
    fixture.assert_received(first).await;
    // The region's other core is now the relay.
    fixture.settle().await;
    fixture.mesh.run_ok(&["node", "restore", &relay.to_string()]);
    let first = fixture.sent + 1;
    eventually("the relay to come back", || async {
        let status = fixture.mesh.run_ok(&["region", "status", "--json"]);
        status.contains(&relay.to_string()).then_some(())
    })
    .await;
    fixture.send(20).await;
    fixture.assert_received(first).await;
    fixture.settle().await;
}
