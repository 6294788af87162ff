use wire::change::StreamPosition;
use wire::command::Draft;
use wire::{ClientMsgId, Durability, RegionId, TenantId, UserId, ZoneId};

use super::*;

const WORLD: &str = r#"
    name = "two zones"
    [[region]]
    id = 1
    name = "in"
    lat = 1.0
    lon = 1.0
    [[region]]
    id = 2
    name = "out"
    lat = 2.0
    lon = 2.0
    [[zone]]
    id = 1
    name = "closed"
    regions = ["in"]
    transit = "deny"
    [[zone]]
    id = 2
    name = "open"
    regions = ["in"]
    [[zone]]
    id = 3
    name = "both"
    regions = ["in", "out"]
    [[tenant]]
    name = "closed"
    zone = "closed"
    durability = "region"
    [[tenant]]
    name = "both"
    zone = "both"
    durability = "region"
"#;

fn world() -> World {
    World::parse(WORLD).unwrap()
}

fn shard(zone: u16) -> ShardId {
    ShardId { zone: ZoneId(zone), home: RegionId(1), durability: Durability::MultiRegion, n: 0 }
}

fn node(id: &str) -> NodeId {
    id.parse().unwrap()
}

fn actor(tenant: &str) -> Actor {
    Actor {
        tenant: TenantId::new(tenant).unwrap(),
        user: UserId::new("ann").unwrap(),
        device: None,
    }
}

fn code(peer: &str, frame: &ToOwner) -> Option<ErrorCode> {
    check(&world(), &shard(1), &node(peer), frame).err().map(|refusal| refusal.code)
}

fn command(tenant: &str, conversation: ConversationId, command: impl Into<Command>) -> ToOwner {
    ToOwner::Command {
        rid: 1,
        actor: actor(tenant),
        conversation,
        command: command.into(),
        trace: None,
    }
}

fn group(shard: ShardId) -> ConversationId {
    ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] }
}

fn draft() -> UserCommand {
    let client_msg_id = ClientMsgId::new("m").unwrap();
    UserCommand::Send(Draft::text(client_msg_id, "x"))
}

#[test]
fn peers_outside_a_zone_get_its_frames_in_transit_only_or_not_at_all() {
    for (zone, peer, allowed) in [
        (1, "r1/edge/1", true),
        (1, "r2/edge/1", false),
        (2, "r2/edge/1", true),
        (2, "r2/core/1", false),
        (3, "r2/core/1", true),
        (9, "r1/edge/1", false),
        (9, "r1/core/1", false),
    ] {
        assert_eq!(
            may_open(&world(), &shard(zone), &node(peer)),
            allowed,
            "{peer} and zone {zone}"
        );
    }
}

#[test]
fn a_feed_flows_through_relays_to_their_edges_only_where_the_zone_allows() {
    let owner = node("r1/core/1");
    for (zone, local, peer, allowed) in [
        (2, "r1/core/1", "r2/core/1", true),
        (2, "r1/core/1", "r2/edge/1", false),
        (2, "r2/core/1", "r2/edge/1", true),
        (2, "r2/core/1", "r1/edge/1", false),
        (1, "r1/core/1", "r2/core/1", false),
        (1, "r2/core/1", "r2/edge/1", false),
    ] {
        let (shard, local, peer) = (shard(zone), node(local), node(peer));
        let is_allowed = may_feed(&world(), &shard, &owner, &local, &peer);
        assert_eq!(is_allowed, allowed, "from {local} to {peer} and zone {zone}");
    }
}

#[test]
fn a_relay_feeds_a_point_of_presence_only_if_the_zone_allows_transit() {
    let world = World::shipped("worldwide").unwrap();
    let (owner, local, peer) = (node("r1/core/1"), node("r1/core/2"), node("r9/edge/1"));
    let allowed = [1, 2].map(|zone| may_feed(&world, &shard(zone), &owner, &local, &peer));
    assert_eq!(allowed, [true, false]);
}

#[test]
fn a_feed_stream_reveals_neither_history_nor_membership() {
    let watch = |after_ver, users: &[&str]| ToOwner::Watch {
        rid: 1,
        conversation: group(shard(1)),
        after_ver,
        users: users.iter().map(|name| UserId::new(*name).unwrap()).collect(),
        after_epoch: None,
        relayed: false,
    };
    let code =
        |frame: &ToOwner| check_feed(&world(), &shard(1), frame).err().map(|refusal| refusal.code);
    assert_eq!(code(&watch(None, &[])), None);
    for frame in
        [watch(Some(1), &[]), watch(None, &["ann"]), command("closed", group(shard(1)), draft())]
    {
        assert_eq!(code(&frame), Some(ErrorCode::Forbidden), "{frame:?}");
    }
}

#[test]
fn a_stream_accepts_only_conversations_and_tenants_that_can_be_in_its_shard() {
    let local_group = group(shard(1));
    assert_eq!(code("r1/edge/1", &command("closed", local_group, draft())), None);
    assert_eq!(
        code("r1/edge/1", &command("both", local_group, draft())),
        Some(ErrorCode::NotFound)
    );
    assert_eq!(
        code("r1/edge/1", &command("nobody", local_group, draft())),
        Some(ErrorCode::NotFound)
    );
    let no_shard = group(ShardId { n: 999, ..shard(1) });
    let elsewhere = group(shard(3));
    for wrong_shard in [no_shard, elsewhere] {
        assert_eq!(
            code("r1/edge/1", &command("closed", wrong_shard, draft())),
            Some(ErrorCode::NotFound)
        );
    }
    let moved = group(ShardId { n: 1, ..shard(1) });
    assert_eq!(
        code("r1/edge/1", &command("closed", moved, draft())),
        None,
        "the owner decides whether the conversation is in this shard"
    );
    let stream = ConversationId { kind: ConversationKind::User, ..moved };
    let watch = ToOwner::watch_from_now(1, stream);
    assert_eq!(code("r1/edge/1", &watch), Some(ErrorCode::NotFound), "a user stream never moves");
}

#[test]
fn only_cores_move_conversations_and_only_into_existing_shards() {
    let local_group = group(shard(1));
    let to =
        |n| command("closed", local_group, MeshCommand::Move { to: ShardId { n, ..shard(1) } });
    assert_eq!(code("r1/core/1", &to(1)), None);
    assert_eq!(code("r1/edge/1", &to(1)), Some(ErrorCode::Forbidden));
    assert_eq!(code("r1/core/1", &to(999)), Some(ErrorCode::BadRequest));
    let offer = command(
        "closed",
        local_group,
        MeshCommand::AcceptTransfer {
            generation: 1,
            ver: 1,
            from: shard(1),
            epoch: wire::Epoch(1),
        },
    );
    assert_eq!(
        (code("r1/core/1", &offer), code("r1/edge/1", &offer)),
        (None, Some(ErrorCode::Forbidden))
    );
}

#[test]
fn cores_may_only_send_notes_to_the_stream_of_the_named_user() {
    let world = world();
    let user_stream = world.user_stream_id(&actor("closed").tenant, &actor("closed").user).unwrap();
    let in_own_shard = |peer: &str, frame: &ToOwner| {
        check(&world, &user_stream.shard, &node(peer), frame).err().map(|refusal| refusal.code)
    };
    let note = || MeshCommand::NoteLeft {
        conversation: group(shard(1)),
        at_ver: 1,
        since: Default::default(),
    };
    assert_eq!(in_own_shard("r1/core/1", &command("closed", user_stream, note())), None);
    assert_eq!(
        in_own_shard("r1/edge/1", &command("closed", user_stream, note())),
        Some(ErrorCode::Forbidden)
    );
    assert_eq!(
        in_own_shard("r1/core/1", &command("closed", user_stream, draft())),
        Some(ErrorCode::BadRequest)
    );
    let forged = ConversationId { unique: [9; 16], ..user_stream };
    assert_eq!(
        in_own_shard("r1/core/1", &command("closed", forged, note())),
        Some(ErrorCode::BadRequest)
    );
    let watch = ToOwner::watch_from_now(1, user_stream);
    assert_eq!(in_own_shard("r1/core/1", &watch), Some(ErrorCode::Forbidden));
    assert_eq!(in_own_shard("r1/edge/1", &watch), None);
}

#[test]
fn edges_cannot_read_tables_and_writes_must_target_the_named_table() {
    let world = world();
    let table = world.table_id(&actor("closed").tenant, "hooks").unwrap();
    let is_allowed =
        |peer, frame: &ToOwner| check(&world, &table.shard, &node(peer), frame).is_ok();
    let read = |query| ToOwner::Query { rid: 1, actor: None, conversation: table, query };
    let write = |name: &str| {
        let write = wire::command::TableWrite {
            table: name.into(),
            key: "k".into(),
            value: None,
            etag: 1,
            if_match: None,
            expires_ms: None,
            may_split: false,
        };
        command("closed", table, MeshCommand::Write(write))
    };
    let entries = read(Query::Entries { prefix: "".into(), after: None, limit: 1 });
    for frame in [entries, read(Query::Changes { after_ver: 0, limit: 1 }), write("hooks")] {
        assert!(is_allowed("r1/core/1", &frame) && !is_allowed("r1/edge/1", &frame), "{frame:?}");
    }
    assert!(!is_allowed("r1/edge/1", &ToOwner::watch_from_now(1, table)));
    assert!(!is_allowed("r1/core/1", &write("other")));
}

#[test]
fn edges_can_access_only_their_entries_of_a_users_own_stream() {
    let (world, actor) = (world(), actor("closed"));
    let own = world.user_stream_id(&actor.tenant, &actor.user).unwrap();
    let other = world.user_stream_id(&actor.tenant, &UserId::new("eve").unwrap()).unwrap();
    let registry = world.table_id(&actor.tenant, "hooks").unwrap();
    let cases = [
        (own, "mqtt/claim", true),
        (own, "new-group/1", true),
        (own, "mqtt", false),
        (own, "", false),
        (other, "mqtt/claim", false),
        (registry, "mqtt/claim", false),
    ];
    for (conversation, key, is_allowed) in cases {
        let (table, key) = ("hooks".into(), key.into());
        let write = wire::command::TableWrite {
            table,
            key,
            value: None,
            etag: 1,
            if_match: None,
            expires_ms: None,
            may_split: false,
        };
        let query = Query::Entries { prefix: write.key.clone(), after: None, limit: 1 };
        let read = ToOwner::Query { rid: 1, actor: Some(actor.clone()), conversation, query };
        for frame in [read, command("closed", conversation, MeshCommand::Write(write))] {
            let checked = check(&world, &conversation.shard, &node("r1/edge/1"), &frame);
            assert_eq!(checked.is_ok(), is_allowed, "{frame:?}");
        }
    }
}

#[test]
fn profile_changes_and_blocks_must_target_the_matching_conversation() {
    let world = world();
    let (ann, bob) = (actor("closed"), UserId::new("bob").unwrap());
    let user_stream = world.user_stream_id(&ann.tenant, &ann.user).unwrap();
    let direct = world.direct_id(&ann.tenant, &ann.user, &bob).unwrap();
    let directory = world.directory_id(&ann.tenant, &ann.user).unwrap();
    let code = |peer: &str, id: ConversationId, command: Command| {
        let frame = self::command("closed", id, command);
        check(&world, &id.shard, &node(peer), &frame).err().map(|refusal| refusal.code)
    };
    let block =
        |since| -> Command { UserCommand::Block { user: bob.clone(), active: true, since }.into() };
    let note = || -> Command {
        let (display_name, since) = ("Ann".into(), StreamPosition::default());
        MeshCommand::NoteListed { display_name, username: "".into(), since }.into()
    };
    let since = Some(StreamPosition::default());
    assert_eq!(code("r1/edge/1", user_stream, block(None)), None);
    assert_eq!(code("r1/edge/1", direct, block(since)), None);
    assert_eq!(code("r1/edge/1", user_stream, block(since)), Some(ErrorCode::BadRequest));
    assert_eq!(code("r1/edge/1", direct, block(None)), Some(ErrorCode::BadRequest));
    assert_eq!(code("r1/core/1", directory, note()), None);
    assert_eq!(code("r1/edge/1", directory, note()), Some(ErrorCode::Forbidden));
    assert_eq!(code("r1/core/1", direct, note()), Some(ErrorCode::BadRequest));
}
