//! Tests of the data that a scrub removes from individual changes and rows.

use hearth_conversation::dedupe::FORGOTTEN;
use hearth_conversation::named_users;
use hearth_conversation::projection::{
    DedupeRow, DeletedReplyRow, FollowerRow, Kind, LastMentionRow, MentionRow, ReactorRow,
    ReplyRow, StampedRow, ThreadRow,
};
use hearth_conversation::scrub::{ZONE_TABLE, hides_nothing};
use wire::change::{Event, RestrictionKind, Scrubbed, Setting, StreamPosition, UserEvent};
use wire::command::{Amendment, MeshCommand, ScrubTarget, UserCommand};
use wire::limits::SEQS_PER_BUCKET;
use wire::person::ConversationSettingsChange;
use wire::{ConversationId, ConversationKind, Epoch};

use super::index::{self, expire, mls_commit, send};
use super::shard::{Shard, actor, amend, draft, user, write};
use super::targets::{SUPERSEDED, assert_forgets};

fn group() -> Shard {
    Shard::group(ConversationKind::Group, &["ann", "eve"])
}

fn react(id: &str, seq: u64) -> UserCommand {
    amend(id, seq, Amendment::React { emoji: "👍".into(), active: true })
}

fn events(shard: &Shard) -> Vec<Event> {
    shard.rows.changes().iter().map(|(_, change)| change.event.clone()).collect()
}

/// Returns the scrubs' events as they are in the log, where replicas read them.
fn logged_scrubs(shard: &Shard) -> Vec<&Scrubbed> {
    let changes = shard.log.iter().flat_map(|frame| &frame.changes);
    changes
        .filter_map(|it| if let Event::Scrubbed(it) = &it.event { Some(it) } else { None })
        .collect()
}

#[test]
fn only_the_withdrawal_of_contributions_proceeds_without_replication() {
    let shard = group();
    let waits = |target| shard.resume(&target, &[]).needs_replication();
    assert!(!waits(ScrubTarget::Contributions(user("eve"))));
    assert!(waits(ScrubTarget::User(user("eve"))) && waits(SUPERSEDED));
}

#[test]
fn a_replaced_table_value_needs_a_purge_except_in_the_zones_own_table() {
    for (table, expected) in [("t", [true, false]), (ZONE_TABLE, [true, true])] {
        let mut shard = Shard::new(ConversationKind::Registry, [1; 16]);
        let hides_nothing = [1, 2].map(|etag| {
            let MeshCommand::Write(mut write) = write("k", Some("v"), etag) else { panic!() };
            write.table = table.into();
            shard.run("x", MeshCommand::Write(write));
            hides_nothing(shard.log.last().unwrap().changes.last().unwrap())
        });
        assert_eq!(hides_nothing, expected, "{table}");
    }
}

#[test]
fn only_the_current_settings_of_a_conversation_stay_in_a_user_stream() {
    let key = ConversationId::user_key(&actor("eve").tenant, &user("eve"));
    let mut shard = Shard::new(ConversationKind::User, key);
    let (conversation, since) = (group().id, StreamPosition { epoch: Epoch(1), ver: 1 });
    shard.run(
        "eve",
        MeshCommand::NoteJoined { conversation, name: None, joined_seq: 1, at_ver: 1, since },
    );
    for pinned in [true, false, true] {
        let change = ConversationSettingsChange { pinned: Some(pinned), ..Default::default() };
        shard.run("eve", UserCommand::Configure { conversation, change });
    }
    shard.scrub(&SUPERSEDED);
    let is_unpin =
        |it: &Event| matches!(it, Event::User(UserEvent::Configured(it)) if !it.settings.pinned);
    assert!(!events(&shard).iter().any(is_unpin));
    assert!(shard.replayed(u64::MAX).inbox().settings(&conversation).pinned);
}

#[test]
fn the_changes_that_pin_or_follow_a_message_expire_with_it() {
    let mut shard = group();
    for _ in 0..2 {
        let seq = send(&mut shard, "ann", None, &[]);
        shard.run("eve", UserCommand::Pin { seq, pinned: true });
        shard.run("eve", UserCommand::Follow { root: seq });
    }
    send(&mut shard, "ann", None, &[]);
    let remaining = |shard: &Shard| {
        let events = events(shard);
        let pins = events.iter().filter(|it| matches!(it, Event::Pinned(_))).count();
        (pins, events.iter().filter(|it| matches!(it, Event::Followed(_))).count())
    };
    for (first_seq, count) in [(2, 1), (3, 0)] {
        expire(&mut shard, first_seq);
        assert_eq!(remaining(&shard), (count, count), "{first_seq}");
        assert_eq!(shard.rows.all::<FollowerRow>().len(), count, "{first_seq}");
    }
}

#[test]
fn a_deleted_or_edited_root_leaves_no_row_of_a_user_whom_it_only_mentioned() {
    let mut shard = group();
    let [unanswered, answered, followed, kept, edited] =
        [(); 5].map(|()| send(&mut shard, "ann", None, &["eve"]));
    for (id, seq, mentions) in [("e1", kept, &["eve"][..]), ("e2", edited, &[])] {
        shard.run("ann", amend(id, seq, Amendment::Edit(draft(id, "y", mentions).into())));
    }
    send(&mut shard, "ann", Some(answered), &[]);
    shard.run("eve", UserCommand::Follow { root: followed });
    let last = send(&mut shard, "ann", None, &[]);
    for seq in [unanswered, answered, followed, last] {
        shard.run("ann", amend(&format!("d{seq}"), seq, Amendment::Delete));
    }
    shard.scrub(&SUPERSEDED);
    let rows = shard.rows.all::<FollowerRow>().into_iter().filter(|row| row.user == user("eve"));
    assert_eq!(Vec::from_iter(rows.map(|row| row.root)), [answered, followed, kept]);
}

#[test]
fn a_late_follow_expires_with_its_thread_and_cannot_be_repeated() {
    let mut shard = group();
    for thread in [None, Some(1), None, None] {
        send(&mut shard, "ann", thread, &[]);
    }
    for (first_seq, count) in [(1, 1), (2, 2), (3, 0)] {
        expire(&mut shard, first_seq);
        shard.try_run("eve", UserCommand::Follow { root: 1 });
        let follows = events(&shard).into_iter().filter(|it| matches!(it, Event::Followed(_)));
        assert_eq!(follows.count(), count, "from {first_seq}");
        assert_eq!(shard.rows.find("eve").contains(&Kind::Follower), count > 0);
    }
}

#[test]
fn a_thread_stays_until_its_last_reply_has_expired() {
    let mut shard = group();
    for (by, thread) in [("eve", None), ("ann", Some(1)), ("ann", Some(1))] {
        send(&mut shard, by, thread, &[]);
    }
    for (first_seq, threads, replies) in [(3, 1, vec![3]), (4, 0, vec![])] {
        expire(&mut shard, first_seq);
        assert_eq!(shard.rows.all::<ThreadRow>().len(), threads);
        assert_eq!(shard.rows.all::<FollowerRow>().len(), 2 * threads, "both authors follow it");
        assert_eq!(Vec::from_iter(shard.rows.all::<ReplyRow>().iter().map(|it| it.seq)), replies);
    }
}

#[test]
fn a_repeated_scrub_finds_the_thread_of_a_reply_that_it_has_already_forgotten() {
    let mut shard = group();
    for thread in [None, Some(1)] {
        send(&mut shard, "ann", thread, &[]);
    }
    expire(&mut shard, 2);
    let (command, target) = index::expiry(&shard, 3);
    shard.run("ann", command);
    let mut cursor = bytes::Bytes::new();
    while !events(&shard).contains(&Event::expired_message(2)) {
        cursor = shard.step(&target, &cursor).0.unwrap();
    }
    assert_eq!(shard.rows.all::<ThreadRow>().len(), 1);
    shard.scrub(&target);
    assert_eq!(shard.rows.all::<ThreadRow>(), []);
}

#[test]
fn a_deleted_reply_stays_uncounted_after_its_root_has_expired() {
    let mut shard = group();
    for thread in [None, Some(1), Some(1)] {
        send(&mut shard, "ann", thread, &[]);
    }
    shard.run("ann", amend("d", 3, Amendment::Delete));
    for (first_seq, deleted) in [(2, vec![3]), (3, vec![3]), (4, vec![])] {
        expire(&mut shard, first_seq);
        let rows = shard.rows.all::<DeletedReplyRow>();
        assert_eq!(Vec::from_iter(rows.iter().map(|it| it.seq)), deleted, "from {first_seq}");
    }
}

#[test]
fn the_mention_in_replaced_text_is_forgotten_and_other_mentions_stay() {
    let mut shard = group();
    send(&mut shard, "ann", None, &["eve", "outsider"]);
    send(&mut shard, "ann", None, &["outsider"]);
    shard.run("ann", amend("e", 1, Amendment::Edit(draft("e", "y", &["eve"]).into())));
    shard.scrub(&SUPERSEDED);
    let expected = [(user("eve"), 1), (user("outsider"), 2)];
    let mut mentions =
        Vec::from_iter(shard.rows.all::<MentionRow>().into_iter().map(|it| (it.user, it.seq)));
    mentions.sort();
    assert_eq!(mentions, expected);
    let last = shard.rows.all::<LastMentionRow>().into_iter().map(|it| (it.user, it.seq));
    assert_eq!(Vec::from_iter(last), expected);
}

#[test]
fn former_settings_and_the_fingerprints_and_reactions_of_deleted_text_are_forgotten() {
    let mut shard = group();
    for (name, topic) in [("Alpha", "Beta"), ("Gamma", "Delta")] {
        let settings = vec![Setting::Name(name.into()), Setting::Topic(topic.into())];
        shard.run("ann", UserCommand::ChangeSettings(settings));
    }
    for id in ["r-1", "r-2"] {
        let seq = send(&mut shard, "ann", None, &[]);
        shard.run("eve", react(id, seq));
    }
    shard.run("ann", amend("d", 1, Amendment::Delete));
    let current = events(&shard).swap_remove(2);
    assert_forgets(&mut shard, &SUPERSEDED, &["first-name", "Alpha", "Beta"], "Delta");
    assert_eq!(
        events(&shard)[1..=2],
        [current.clone(), current],
        "both changes have the current settings"
    );
    assert_eq!(Vec::from_iter(shard.rows.all::<ReactorRow>().iter().map(|it| it.seq)), [2]);
    let sends = shard.rows.all::<DedupeRow>();
    assert!(sends.iter().all(|it| (it.fingerprint == FORGOTTEN) == (it.seq == 1)), "{sends:?}");
}

#[test]
fn an_erased_user_is_in_no_mention_reaction_or_restriction() {
    let mut shard = group();
    let seq = send(&mut shard, "ann", None, &["eve"]);
    assert_eq!(named_users(&events(&shard)[1]), [user("ann"), user("eve")]);
    shard.run("eve", react("r", seq));
    let (kind, until_ms) = (Some(RestrictionKind::Mute), None);
    shard.run("ann", UserCommand::Restrict { user: user("eve"), kind, until_ms });
    assert_forgets(&mut shard, &ScrubTarget::User(user("eve")), &["eve"], "ann");
}

#[test]
fn a_group_that_cannot_fork_is_erased_with_its_messages() {
    let mut shard = index::group();
    shard.run("ann", UserCommand::Send(draft("m", "secret", &["bob"])));
    shard.run("erased:", MeshCommand::Close);
    assert_forgets(&mut shard, &ScrubTarget::Everything, &["secret", "ann", "bob"], "demo");
}

#[test]
fn only_the_current_group_info_stays_until_the_group_is_erased() {
    let mut shard = group();
    mls_commit(&mut shard, "former");
    mls_commit(&mut shard, "current");
    assert_forgets(&mut shard, &SUPERSEDED, &["former"], "current");
    shard.run("erased:", MeshCommand::Close);
    assert_forgets(&mut shard, &ScrubTarget::Everything, &["current", "sealed"], "demo");
}

#[test]
fn an_erasure_logs_the_user_and_the_changes_and_counts_that_replicas_must_check() {
    let mut shard = group();
    let seq = send(&mut shard, "ann", None, &["eve"]);
    shard.run("eve", react("r", seq));
    shard.scrub(&ScrubTarget::User(user("eve")));
    let scrubs = logged_scrubs(&shard);
    assert!(scrubs.iter().all(|it| it.user == Some(user("eve"))));
    assert!(scrubs.iter().any(|it| it.anonymized.contains(&(2, 1))), "the mention");
    let is_recount = |it: &Event| matches!(it, Event::Scrubbed(Scrubbed { recounted: Some(it), .. }) if it.seq == seq);
    assert!(events(&shard).iter().any(is_recount));
}

#[test]
fn an_erasure_finds_the_mention_of_a_lost_message_in_the_bucket_after_the_head() {
    for target in [ScrubTarget::User(user("eve")), ScrubTarget::Everything] {
        let mut shard = group();
        send(&mut shard, "ann", None, &[]);
        let lost =
            MentionRow { conversation: shard.id, user: user("eve"), seq: SEQS_PER_BUCKET + 1 };
        shard.rows.put(StampedRow::new(&lost, shard.log[1].at()));
        shard.epoch = shard.epoch.next();
        if target == ScrubTarget::Everything {
            shard.run("erased:", MeshCommand::Close);
        }
        assert!(shard.rows.find("eve").contains(&Kind::Mention));
        assert_forgets(&mut shard, &target, &["eve"], "demo");
    }
}
