//! Scrubs and closures of the other kinds of conversation, and their limits.

use hearth_conversation::projection::{
    ClusteringKey, DedupeRow, Kind, Partition, RowId, StampedRow, SummaryRow, project,
};
use hearth_conversation::scrub::{PAGE_ROWS, superseded_after};
use hearth_conversation::sequencer::Decision;
use wire::change::{RestrictionKind, Role, StreamPosition};
use wire::command::{Amendment, Command, MeshCommand, ScrubTarget, UserCommand};
use wire::limits::{LOG_FRAME_BYTES, RESTRICTIONS};
use wire::person::ProfileChange;
use wire::{ConversationId, ConversationKind, Epoch, ErrorCode, Position, UserId};

use super::shard::{Shard, actor, amend, draft, user, write};

pub(super) const SUPERSEDED: ScrubTarget = ScrubTarget::Superseded { after_ver: 0 };

fn since(ver: u64) -> StreamPosition {
    StreamPosition { epoch: Epoch(1), ver }
}

fn error(shard: &mut Shard, by: &str, command: impl Into<Command>) -> Option<ErrorCode> {
    let Decision::Reject(refusal) = shard.try_run(by, command) else { return None };
    Some(refusal.code)
}

#[track_caller]
pub(super) fn assert_forgets(shard: &mut Shard, target: &ScrubTarget, gone: &[&str], kept: &str) {
    gone.iter().for_each(|marker| assert_ne!(shard.rows.find(marker), [], "{marker}"));
    shard.scrub(target);
    gone.iter().for_each(|marker| assert_eq!(shard.rows.find(marker), [], "{marker}"));
    assert_ne!(shard.rows.find(kept), []);
}

#[test]
fn a_user_stream_forgets_former_values_and_rejects_everything_once_closed() {
    let key = ConversationId::user_key(&actor("eve").tenant, &user("eve"));
    let mut shard = Shard::new(ConversationKind::User, key);
    let unknown = shard.owner.person_view(false);
    let rename = |name: &str| {
        UserCommand::ChangeProfile(ProfileChange {
            display_name: Some(name.into()),
            ..Default::default()
        })
    };
    let (conversation, name) =
        (Shard::new(ConversationKind::Group, [1; 16]).id, Some("Chess".into()));
    let joined =
        MeshCommand::NoteJoined { conversation, name, joined_seq: 1, at_ver: 1, since: since(1) };
    ["Alpha", "Beta", "Gamma"].into_iter().for_each(|name| shard.run("eve", rename(name)));
    for command in [joined.clone(), write("a", Some("token-1"), 1), write("a", Some("token-2"), 2)]
    {
        shard.run("eve", command);
    }
    assert_forgets(&mut shard, &SUPERSEDED, &["Alpha", "Beta", "Chess", "token-1"], "Gamma");
    assert_eq!(shard.replayed(u64::MAX).person(), shard.owner.person());
    assert_eq!(shard.replayed(u64::MAX).inbox(), shard.owner.inbox());

    let early = shard.owner.resume_scrub(
        shard.context(),
        &actor("x"),
        &ScrubTarget::Everything,
        &[],
        wire::Epoch(0),
    );
    assert_eq!(early.unwrap_err().code, ErrorCode::BadRequest);
    shard.run("erased:", MeshCommand::Close);
    assert_eq!(shard.loaded().person_view(false), unknown);
    shard.run("eve", write("a", None, 3));
    assert_forgets(&mut shard, &ScrubTarget::Everything, &["eve", "Gamma", "token-2"], "demo");
    for state in [shard.owner.clone(), shard.loaded(), shard.replayed(u64::MAX)] {
        shard.owner = state;
        assert_eq!(error(&mut shard, "eve", rename("Back")), Some(ErrorCode::Erased));
        for command in [joined.clone(), write("a", Some("x"), 4)] {
            assert_eq!(error(&mut shard, "eve", command), Some(ErrorCode::Erased));
        }
        assert!(matches!(
            shard.try_run("erased:", MeshCommand::Close),
            Decision::AlreadyApplied(_)
        ));
    }
}

#[test]
fn a_direct_conversation_with_an_erased_user_is_read_only() {
    let (ann, eve) = (actor("ann"), user("eve"));
    let key = ConversationId::direct_key(&ann.tenant, &ann.user, &eve);
    let mut shard = Shard::new(ConversationKind::Direct, key);
    shard.run("eve", UserCommand::OpenDirect { with: user("ann") });
    shard.run("ann", UserCommand::Send(draft("m-1", "hello", &[])));
    let block = MeshCommand::NoteBlocked { user: user("ann"), active: true, since: since(2) };
    shard.run("eve", block.clone());
    assert_forgets(&mut shard, &ScrubTarget::User(eve), &["eve"], "hello");
    assert_eq!(shard.rows.all::<SummaryRow>()[0].pair, [user("ann"), UserId::erased()]);
    for state in [shard.owner.clone(), shard.loaded(), shard.replayed(u64::MAX)] {
        shard.owner = state;
        assert_eq!(shard.owner.readable_by(&ann.tenant, &ann.user), Ok(()));
        let send = UserCommand::Send(draft("m-2", "x", &[]));
        assert_eq!(error(&mut shard, "ann", send), Some(ErrorCode::Forbidden));
        assert!(matches!(shard.try_run("eve", block.clone()), Decision::AlreadyApplied(_)));
    }
    shard.run("ann", amend("d", 1, Amendment::Delete));
}

#[test]
fn a_directory_forgets_former_names_and_erased_users() {
    let tenant = actor("x").tenant;
    let part = |name: &str| wire::directory::Catalog::Users.part_of(&tenant, &user(name));
    let bob = (0..999).map(|n| format!("bob{n}")).find(|name| part(name) == part("eve")).unwrap();
    let key = ConversationId::directory_key(&tenant, part("eve"));
    let mut shard = Shard::new(ConversationKind::People, key);
    for (ver, by, name) in [(1, &*bob, "Alpha"), (2, &*bob, "Beta"), (1, "eve", "Aster")] {
        shard.run(
            by,
            MeshCommand::NoteListed {
                display_name: name.into(),
                username: "".into(),
                since: since(ver),
            },
        );
    }
    assert_forgets(&mut shard, &SUPERSEDED, &["Alpha"], "Beta");
    assert_eq!(shard.owner.directory().find("a", None, 9), [("aster".into(), user("eve"))]);
    assert_forgets(&mut shard, &ScrubTarget::User(user("eve")), &["eve", "Aster"], "bob");
    assert_eq!(shard.owner.directory().find("a", None, 9), []);
    assert_eq!(shard.replayed(u64::MAX).directory(), shard.owner.directory());
}

#[test]
fn a_deleted_key_frees_its_place_without_a_walk_of_the_whole_table() {
    let mut shard = Shard::new(ConversationKind::Registry, [1; 16]);
    (1..=16_384).for_each(|n| shard.run("x", write(&format!("key-{n}"), Some("1"), n)));
    assert_eq!(error(&mut shard, "x", write("new", Some("1"), 1)), Some(ErrorCode::QuotaExceeded));
    shard.run("x", write("key-16384", None, 1));
    let after_ver =
        shard.log.iter().filter_map(|it| superseded_after(&it.changes[0])).min().unwrap();
    assert_eq!(shard.scrub(&ScrubTarget::Superseded { after_ver }), 3);
    assert_eq!(shard.rows.find("key-16384"), []);
    shard.run("x", write("new", Some("1"), 1));
}

#[test]
fn a_scrub_that_misses_the_first_write_of_a_key_keeps_its_deletion() {
    let mut shard = Shard::new(ConversationKind::Registry, [1; 16]);
    for command in [write("k", Some("one"), 1), write("k", Some("two"), 2), write("k", None, 3)] {
        shard.run("x", command);
    }
    assert_forgets(&mut shard, &ScrubTarget::Superseded { after_ver: 1 }, &["two"], "one");
    assert_eq!(shard.replayed(u64::MAX).entries("", None, 9), shard.owner.entries("", None, 9));
    assert_eq!(superseded_after(&shard.rows.changes()[1].1), Some(0));
}

#[test]
fn a_retry_of_a_deleted_send_is_a_duplicate_whatever_its_text() {
    let mut shard = Shard::group(ConversationKind::Group, &["ann"]);
    let send = |text| UserCommand::Send(draft("m", text, &["outsider"]));
    shard.run("ann", send("123456"));
    assert_eq!(error(&mut shard, "ann", send("000000")), Some(ErrorCode::ClientMsgIdReused));
    shard.run("ann", amend("d", 1, Amendment::Delete));
    assert_forgets(&mut shard, &SUPERSEDED, &["outsider"], "ann");
    for text in ["123456", "000000"] {
        assert!(matches!(shard.try_run("ann", send(text)), Decision::AlreadyApplied(_)));
    }
}

#[test]
fn a_retry_is_a_duplicate_although_an_edge_has_replaced_its_mention() {
    let mut shard = Shard::group(ConversationKind::Group, &["ann"]);
    let requests = |mention: &str| {
        let edit = Amendment::Edit(draft("e", "y", &[mention]).into());
        [UserCommand::Send(draft("m", "x", &[mention])), amend("e", 1, edit)]
    };
    requests("eve").into_iter().for_each(|request| shard.run("ann", request));
    for (retry, other) in requests("erased:").into_iter().zip(requests("bob")) {
        assert!(matches!(shard.try_run("ann", retry), Decision::AlreadyApplied(_)));
        assert_eq!(error(&mut shard, "ann", other), Some(ErrorCode::ClientMsgIdReused));
    }
}

#[test]
fn an_erased_group_loses_the_overflow_markers_of_its_senders() {
    for kind in [ConversationKind::Group, ConversationKind::Channel] {
        let mut shard = Shard::group(kind, &["ann", "eve"]);
        let partition = Partition::Sender(shard.id, user("eve"));
        let key = ClusteringKey::Encoded(DedupeRow::OVERFLOW_MARKER.into());
        let id = RowId { partition, kind: Kind::Dedupe, key };
        shard.rows.put(StampedRow { id, stamp: shard.log[0].at(), value: vec![1_u8].into() });
        shard.run("erased:", MeshCommand::Close);
        assert_forgets(&mut shard, &ScrubTarget::Everything, &["eve"], "demo");
    }
}

#[test]
fn an_erasure_covers_the_overflow_marker_that_only_a_restored_store_writes() {
    let mut shard = Shard::group(ConversationKind::Group, &["ann", "eve"]);
    shard.run("ann", UserCommand::Send(draft("a", "x", &["eve"])));
    shard.run("eve", UserCommand::Send(draft("e", "y", &[])));
    let stamp = shard.log.last().unwrap().at();
    shard.scrub(&ScrubTarget::User(user("eve")));
    for name in ["ann", "eve"] {
        let partition = Partition::Sender(shard.id, user(name));
        let key = ClusteringKey::Encoded(DedupeRow::OVERFLOW_MARKER.into());
        let id = RowId { partition, kind: Kind::Dedupe, key };
        shard.rows.put(StampedRow { id, stamp, value: "marker".into() });
    }
    assert!(!shard.rows.find("eve").contains(&Kind::Dedupe));
    assert_eq!(shard.rows.find("marker"), [Kind::Dedupe]);
}

#[test]
fn the_bans_of_erased_users_do_not_count_towards_the_limit() {
    let mut shard = Shard::group(ConversationKind::Group, &["ann"]);
    let (kind, until_ms) = (Some(RestrictionKind::Ban), None);
    let ban = |n: usize| UserCommand::Restrict { user: user(&format!("u{n}")), kind, until_ms };
    (0..RESTRICTIONS).for_each(|n| shard.run("ann", ban(n)));
    for name in ["u0", "u1"] {
        shard.scrub(&ScrubTarget::User(user(name)));
    }
    (0..2).for_each(|n| shard.run("ann", ban(RESTRICTIONS + n)));
    assert!(error(&mut shard, "ann", ban(RESTRICTIONS + 2)).is_some());
}

#[test]
fn a_last_owner_is_erased_in_bounded_steps_across_buckets() {
    for (kind, heir) in
        [(ConversationKind::Group, Role::Owner), (ConversationKind::Channel, Role::Member)]
    {
        let mut shard = Shard::group(kind, &["mallory", "ann"]);
        let add = UserCommand::change_members(vec![UserId::erased()], vec![], vec![]);
        assert_eq!(error(&mut shard, "mallory", add), Some(ErrorCode::BadRequest));
        for n in 0..2_100 {
            shard.run("mallory", UserCommand::Send(draft(&format!("m-{n}"), "x", &["mallory"])));
        }
        assert_forgets(&mut shard, &ScrubTarget::User(user("mallory")), &["mallory"], "ann");
        assert_eq!(shard.owner.members()[&user("ann")].role, heir);
        assert!(shard.log.iter().all(|frame| frame.to_bytes().len() <= LOG_FRAME_BYTES));
    }
}

#[test]
fn a_write_in_the_frame_of_a_scrub_wins() {
    let mut shard = Shard::new(ConversationKind::Registry, [1; 16]);
    shard.run("x", write("k", Some("old"), 1));
    shard.run("x", write("k", None, 2));
    shard.scrub(&SUPERSEDED);
    let mut frame = shard.log.last().unwrap().clone();
    assert!(project(&frame).iter().any(|row| row.is_removal()));
    shard.run("x", write("k", Some("new"), 3));
    frame.changes.extend(shard.log.pop().unwrap().changes);
    assert!(!project(&frame).iter().any(|row| row.is_removal()));
}

#[test]
fn a_step_reads_no_threads_for_rows_that_it_cannot_reach() {
    let mut shard = Shard::group(ConversationKind::Group, &["ann", "bob"]);
    for n in 0..PAGE_ROWS {
        let mentions: &[&str] = if n == 0 { &["bob"] } else { &[] };
        shard.run("ann", UserCommand::Send(draft(&format!("m{n}"), "x", mentions)));
    }
    let expire = MeshCommand::Expire {
        first_seq: shard.owner.head_seq() + 1,
        detached: Vec::new(),
        after_ver: 0,
        last_stamp: Position { epoch: shard.epoch, ..Position::default() },
    };
    shard.run("ann", expire);
    let (mut next, mut reads) = (Some(bytes::Bytes::new()), 0);
    while let Some(cursor) = next {
        let scrub = shard.resume(&SUPERSEDED, &cursor);
        let page = shard.rows.page(shard.id, &scrub);
        reads += page.annotated.len();
        let step = shard.owner.decide_scrub(shard.context(), &scrub, &shard.owner.horizon(), &page);
        shard.commit(step.changes, Vec::new());
        next = step.next;
    }
    assert_eq!(reads, 1);
    assert!(!shard.rows.find("bob").contains(&Kind::Follower));
}
