//! Benchmarks the commit path: acknowledged sends per second on one core, and disk usage per
//! message. The core and the edge that generates the load run in one process, with the embedded
//! store and real QUIC.
//!
//! ```console
//! cargo run --release -p hearth-core-region --example commit -- [SECONDS] [CONVERSATIONS] [IN
//!     FLIGHT EACH] [BODY BYTES] [REGIONS] [LOG SECONDS]
//! ```
//!
//! With one region the durability is single-region. With more it is multi-region, and the core runs
//! in the first region. LOG SECONDS is the retention of the log; if it is omitted, nothing is
//! trimmed. Memtables are flushed early, so that a short run produces files like those of a long
//! run.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use consumer::Consumers;
use core_region::{Core, CoreOptions, InboxNotifier};
use hearth_bench::samples::Samples;
use mesh::{Mesh, MeshCa, MeshOptions};
use store::embedded::{Embedded, EmbeddedOptions};
use topology::World;
use wire::command::{Actor, Draft, UserCommand};
use wire::stream::{FromOwner, Purpose, ToOwner};
use wire::{ClientMsgId, ConversationId, ConversationKind, NodeId, ShardId, TenantId, UserId};

use crate::own_cpu_s;

/// A small memtable size, because only rows that were flushed to disk are measured.
const MEMTABLE_BYTES: u64 = 512 * 1024;

fn world(
    regions: usize,
    log_retention: Option<Duration>,
) -> Result<World, Box<dyn std::error::Error>> {
    let mut text = "name = \"bench\"\n".to_owned();
    let mut names = Vec::new();
    for n in 1..=regions {
        text +=
            &format!("[[region]]\nid = {n}\nname = \"r{n}\"\nlat = {n}.0\nlon = 1.0\ncores = 1\n");
        names.push(format!("r{n}"));
    }
    let durability = if regions == 1 { "region" } else { "multi-region" };
    text += &format!(
        "[[zone]]\nid = 1\nname = \"all\"\nregions = {names:?}\nshards = 4\n\
         [[tenant]]\nname = \"demo\"\nzone = \"all\"\ndurability = \"{durability}\"\n"
    );
    let mut world = World::parse(&text)?;
    for zone in &mut world.zones {
        zone.log_kept = log_retention.unwrap_or(zone.log_kept);
    }
    Ok(world)
}

struct Settings {
    seconds: u64,
    conversations: usize,
    in_flight: usize,
    body: usize,
}

#[tokio::main]
pub(crate) async fn run(args: &[String]) -> Result<(), Box<dyn std::error::Error>> {
    let mut args = args.iter().map(|arg| arg.parse::<usize>());
    let mut next = |default| args.next().unwrap_or(Ok(default));
    let settings = Settings {
        seconds: next(5)? as u64,
        conversations: next(64)?,
        in_flight: next(16)?,
        body: next(120)?,
    };
    let (region_count, log_seconds) = (next(1)?, next(0)? as u64);
    let log_retention = (log_seconds > 0).then(|| Duration::from_secs(log_seconds));
    let dir = tempfile::tempdir()?;
    let world = Arc::new(world(region_count, log_retention)?);
    let regions = world.regions.iter().map(|region| (region.id, region.name.clone())).collect();
    let zones = world.zones.iter().map(|zone| (zone.id, zone.regions.clone())).collect();
    let options = EmbeddedOptions::new(dir.path(), regions, zones);
    let options = EmbeddedOptions { memtable_bytes: MEMTABLE_BYTES, ..options };
    let (embedded, _) = Embedded::open(options)?;
    let ca = MeshCa::create()?;
    let (node, edge): (NodeId, NodeId) = ("r1/core/1".parse()?, "r1/edge/1".parse()?);
    let join = |node: &NodeId| -> Result<Mesh, Box<dyn std::error::Error>> {
        let bind = SocketAddr::from(([127, 0, 0, 1], 0));
        Ok(Mesh::start(MeshOptions::new(
            node.clone(),
            ca.issue(node)?,
            bind,
            Arc::new(net::OsNet),
        ))?)
    };
    let (core_mesh, edge_mesh) = (join(&node)?, join(&edge)?);
    edge_mesh.add_peer(&node, core_mesh.local_addr());
    let core = Core::start(CoreOptions::new(
        node.clone(),
        world.clone(),
        core_mesh,
        embedded.store(node.region),
        Consumers::new().with(InboxNotifier::factory()),
    ));
    let durability = world.tenants[0].durability;
    let mut shards = world.shards_homed_in(node.region);
    shards.retain(|shard| shard.durability == durability);
    while !shards.iter().all(|shard| core.status().serving().any(|it| it.shard == *shard)) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let cpu = own_cpu_s();
    let started_at = Instant::now();
    let mut senders = Vec::new();
    for &shard in &shards {
        let conversations = settings.conversations.div_ceil(shards.len());
        let settings = Settings { conversations, ..settings };
        let channel = edge_mesh.open(&node, Purpose::Shard(shard)).await?;
        senders.push(tokio::spawn(drive(shard, channel, settings)));
    }
    let mut latencies = Samples::default();
    for sender in senders {
        latencies.add(&sender.await?);
    }
    let acked = latencies.len();
    let elapsed_s = started_at.elapsed().as_secs_f64();
    let cpu_us = (own_cpu_s() - cpu) * 1e6 / acked as f64;
    println!(
        "{:.0} acks/s, {cpu_us:.1} us of CPU a message (edge's side included), ack p50 {:.3} ms, p99 {:.3} ms",
        acked as f64 / elapsed_s,
        latencies.p50().unwrap(),
        latencies.p99().unwrap()
    );
    core.stop(Duration::from_secs(5)).await;
    for region in &world.regions {
        let bytes = embedded.table_bytes(region.id).unwrap_or_default();
        let per_message =
            |table: &str| bytes.get(table).copied().unwrap_or(0) as f64 / acked as f64;
        println!(
            "region {}: {acked} messages, {:.0} bytes of log and {:.0} bytes of history on \
             disk per message",
            region.name,
            per_message("log"),
            per_message("projection")
        );
    }
    Ok(())
}

/// Keeps a fixed number of sends in flight in each conversation. Returns the number of acknowledged
/// sends and their latencies.
async fn drive(shard: ShardId, channel: mesh::Channel, settings: Settings) -> Samples {
    let (mut sender, mut receiver) = channel.split();
    let ids: Vec<ConversationId> = (0..settings.conversations)
        .map(|n| {
            let mut unique = [0; 16];
            unique[..8].copy_from_slice(&(n as u64 + 1).to_be_bytes());
            ConversationId { kind: ConversationKind::Group, shard, unique }
        })
        .collect();
    let tenant = TenantId::new("demo").expect("a name");
    let actor = Actor { tenant, user: UserId::new("ann").expect("a name"), device: None };
    let body = "x".repeat(settings.body);
    let mut rid = 0;
    let mut pending: HashMap<u64, (ConversationId, Instant)> = HashMap::new();
    let mut frame = |id: ConversationId, command: UserCommand, pending: &mut HashMap<_, _>| {
        rid += 1;
        pending.insert(rid, (id, Instant::now()));
        ToOwner::Command {
            rid,
            actor: actor.clone(),
            conversation: id,
            command: command.into(),
            trace: None,
        }
        .to_bytes()
    };
    let draft = |n: u64| {
        UserCommand::Send(Draft::text(
            ClientMsgId::new(format!("m-{n}")).expect("a name"),
            body.clone(),
        ))
    };
    let mut n = 0;
    for id in &ids {
        let create = UserCommand::CreateGroup { name: "bench".into(), members: vec![] };
        sender.feed(frame(*id, create, &mut pending)).await.expect("the core is running");
        for _ in 0..settings.in_flight {
            n += 1;
            sender.feed(frame(*id, draft(n), &mut pending)).await.expect("the core is running");
        }
    }
    sender.flush().await.expect("the core is running");
    let until = Instant::now() + Duration::from_secs(settings.seconds);
    let mut latencies = Samples::default();
    while !pending.is_empty() {
        let mut bytes =
            receiver.recv().await.expect("the core is running").expect("the core is running");
        loop {
            let Ok(FromOwner::Reply { rid, result }) = FromOwner::from_bytes(&bytes) else {
                panic!("not an answer")
            };
            result.expect("a send is acknowledged");
            let (id, sent) = pending.remove(&rid).expect("the request is pending");
            latencies.record(sent.elapsed());
            if Instant::now() < until {
                n += 1;
                sender.feed(frame(id, draft(n), &mut pending)).await.expect("the core is running");
            }
            match receiver.try_recv() {
                Some(more) => bytes = more,
                None => break,
            }
        }
        sender.flush().await.expect("the core is running");
    }
    latencies
}
