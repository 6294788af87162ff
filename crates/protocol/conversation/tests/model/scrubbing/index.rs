//! The index by user, compared with a walk of all rows.

use std::collections::BTreeSet;

use hearth_conversation::projection::{
    FollowerRow, IndexCache, IndexedPart, Kind, MessageRow, Partition, Projection as _, StampedRow,
    UserIndexRow, project,
};
use proptest::prelude::*;
use wire::change::{Change, Event, Message, MlsAction, MlsChanged, MlsGroup};
use wire::command::{Amendment, Draft, MeshCommand, ScrubTarget, UserCommand};
use wire::limits::SEQS_PER_BUCKET;
use wire::{ConversationKind, Durability, Position};

use super::properties::{Request, USERS, histories, start, submit};
use super::shard::{Rows, Shard, amend, draft, user};

const SUPERSEDED: ScrubTarget = ScrubTarget::Superseded { after_ver: 0 };

/// Returns a group that cannot fork, so that its scrubs rely on the index.
pub(super) fn group() -> Shard {
    let mut id = Shard::new(ConversationKind::Group, [1; 16]).id;
    id.shard.durability = Durability::MultiRegion;
    let mut shard = Shard::with_id(id);
    shard.run(USERS[0], UserCommand::create_group("long", USERS.map(user).into()));
    shard
}

fn commit(shard: &mut Shard, events: impl IntoIterator<Item = Event>) {
    let (conversation, epoch, ts_ms) = (shard.id, shard.epoch, shard.context().now_ms);
    let events = (shard.owner.head_ver() + 1..).zip(events);
    let changes = events.map(|(ver, event)| Change { conversation, ver, epoch, ts_ms, event });
    shard.commit(changes.collect(), Vec::new());
}

pub(super) fn mls_commit(shard: &mut Shard, info: &'static str) {
    let group = MlsGroup { epoch_ver: shard.owner.head_ver() + 1, ..MlsGroup::default() };
    let action = MlsAction::Commit {
        device: "phone".parse().unwrap(),
        commit: "commit".into(),
        group_info: info.into(),
        sealed: "sealed".into(),
        previous_ver: 0,
    };
    let changed = MlsChanged { group, devices: Vec::new(), request: None, action };
    commit(shard, [Event::Mls(Box::new(changed))]);
}

/// Adds a bucket's worth of messages that concern nobody.
fn pad(shard: &mut Shard) {
    let message = |seq| Message {
        seq,
        sender: user("app:"),
        device: None,
        draft: draft("padding", "", &[]),
        recovered: false,
        reply_no: None,
        withheld_from: None,
        revision: None,
        unknown: Default::default(),
    };
    let first = shard.owner.head_seq() + 1;
    commit(shard, (first..first + SEQS_PER_BUCKET).map(message).map(Event::Message));
    shard.rows.padding.push(shard.log.last().unwrap().at());
}

pub(super) fn send(shard: &mut Shard, by: &str, thread: Option<u64>, mentions: &[&str]) -> u64 {
    let id = format!("m-{}", shard.log.len());
    shard.run(by, UserCommand::Send(Draft { thread, ..draft(&id, "x", mentions) }));
    shard.owner.head_seq()
}

/// Returns the command of a retention sweep, and the scrub that follows it. Both start at the
/// oldest message that is left.
pub(super) fn expiry(shard: &Shard, first_seq: u64) -> (MeshCommand, ScrubTarget) {
    let mut changes = shard.log.iter().flat_map(|frame| &frame.changes);
    let oldest = changes.find(
        |it| matches!(&it.event, Event::Message(sent) if sent.seq == shard.owner.first_seq()),
    );
    let after_ver = oldest.map_or(0, |it| it.ver - 1);
    let last_stamp = Position { epoch: shard.epoch, ..Position::default() };
    let command = MeshCommand::Expire { first_seq, detached: Vec::new(), after_ver, last_stamp };
    (command, ScrubTarget::Superseded { after_ver })
}

pub(super) fn expire(shard: &mut Shard, first_seq: u64) {
    let (command, target) = expiry(shard, first_seq);
    shard.try_run("ann", command);
    shard.scrub(&target);
}

fn listed(shard: &Shard, name: &str) -> BTreeSet<(IndexedPart, u64)> {
    let (rows, subject) = (shard.rows.all::<UserIndexRow>(), shard.id.member_key(&user(name)));
    rows.iter().filter(|row| row.subject == subject).map(|row| (row.part, row.bucket)).collect()
}

#[track_caller]
fn assert_erased(shard: &Shard) {
    assert_eq!(shard.rows.find("mallory"), []);
    assert_eq!(listed(shard, "mallory"), [].into());
}

/// Erases mallory, and checks that a walk of all buckets gives the same rows.
fn erase_and_compare(shard: &mut Shard) {
    let contributions = ScrubTarget::Contributions(user("mallory"));
    shard.scrub(&contributions);
    let (mut control, head_ver) = (shard.clone(), shard.owner.head_ver());
    for row in UserIndexRow::distrust(shard.id, head_ver) {
        control.rows.put(StampedRow::new(&row, Position::default()));
    }
    assert_eq!(control.scrub(&contributions) as u64, head_ver);
    assert_eq!(control.owner.head_ver(), head_ver, "a contribution was left");
    let [selective, full] = [shard, &mut control].map(|shard| {
        shard.scrub(&ScrubTarget::User(user("mallory")));
        assert_erased(shard);
        // The number of the scrubs' own changes may differ.
        let compared = shard.rows.live().filter(|((kind, _, key), _)| {
            let is_own = *kind == Kind::Change && key[..] > head_ver.to_be_bytes()[..];
            !is_own && ![Kind::Head, Kind::UserIndex].contains(kind)
        });
        compared.map(|(key, value)| (key.clone(), value.clone())).collect::<BTreeSet<_>>()
    });
    assert_eq!(selective.symmetric_difference(&full).next(), None);
}

/// Moves every change and message into a bucket of its own.
fn stretch(mut change: Change) -> Change {
    let mut numbers = vec![&mut change.ver];
    let event = &mut change.event;
    if let Event::Message(Message { seq, draft, .. }) = event {
        numbers.extend([seq].into_iter().chain(&mut draft.thread));
    } else if let Event::Revised(revised) = event {
        let Message { seq, draft, .. } = &mut revised.message;
        numbers.extend([&mut revised.sent_ver, seq].into_iter().chain(&mut draft.thread));
    } else if let Event::Reacted(reacted) = event {
        numbers.push(&mut reacted.seq);
    } else if let Event::Followed(followed) = event {
        numbers.push(&mut followed.root);
    }
    numbers.into_iter().for_each(|n| *n = *n * SEQS_PER_BUCKET + 1);
    change
}

/// Submits a request about one of the given messages. If `is_quiet`, it does not name mallory.
fn submit_about(shard: &mut Shard, seqs: &mut Vec<u64>, request: Request, is_quiet: bool) {
    let ((kind, by, other, n), head_seq) = (request, shard.owner.head_seq());
    let [by, other] = [by, other].map(|index| index.max(usize::from(is_quiet)));
    submit(shard, (kind, by, other, seqs[n as usize % seqs.len()] - 1));
    seqs.extend(head_seq + 1..=shard.owner.head_seq());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Each frame is checked by itself, so this holds for whichever frames a takeover, a move or a
    /// restore projects.
    #[test]
    fn a_frame_indexes_every_bucket_row_that_names_a_user((is_channel, requests) in histories()) {
        let mut shard = start(is_channel);
        requests.into_iter().for_each(|request| submit(&mut shard, request));
        for mut frame in std::mem::take(&mut shard.log) {
            frame.changes = frame.changes.iter().map(|it| stretch((**it).clone()).into()).collect();
            shard.rows = Rows::default();
            project(&frame).into_iter().for_each(|row| shard.rows.put(row));
            let listed = listed(&shard, "mallory");
            for ((kind, partition, key), value) in shard.rows.live() {
                let Partition::Bucket(_, mut bucket) = *partition else { continue };
                let parts = if [Kind::Change, Kind::Message].contains(kind) {
                    vec![IndexedPart::Messages, IndexedPart::Lasting]
                } else {
                    vec![IndexedPart::Mentions, IndexedPart::Reactions]
                };
                if *kind == Kind::Message {
                    bucket = MessageRow::read(value).unwrap().ver / SEQS_PER_BUCKET;
                }
                // A scrub reads the rows of a member or device directly.
                let is_direct = *kind == Kind::Delivered || key[1..] == b"mallory"[..];
                let is_named = value.windows(7).any(|it| it == b"mallory") && !is_direct;
                let is_listed = parts.iter().any(|part| listed.contains(&(*part, bucket)));
                assert!(is_listed || !is_named, "{kind:?} of {frame:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, ..ProptestConfig::with_cases(4) })]

    #[test]
    fn an_erasure_by_the_index_equals_a_full_walk(
        (_, requests) in histories(),
        rounds in any::<[[bool; 3]; 3]>(),
    ) {
        let mut shard = group();
        let mut seqs = vec![send(&mut shard, "ann", None, &[])];
        let batches = requests.chunks(requests.len().div_ceil(rounds.len()));
        for (batch, [is_quiet, is_new_term, is_purged]) in batches.zip(rounds) {
            for (index, request) in batch.iter().enumerate() {
                if is_new_term && index == batch.len() / 2 {
                    shard.indexed = IndexCache::default();
                }
                submit_about(&mut shard, &mut seqs, *request, is_quiet);
            }
            if is_purged {
                shard.scrub(&SUPERSEDED);
            }
            pad(&mut shard);
        }
        erase_and_compare(&mut shard);
    }
}

#[test]
fn an_erasure_finds_counts_and_group_infos_in_buckets_that_do_not_name_the_user() {
    let mut shard = group();
    let seq = send(&mut shard, "ann", None, &[]);
    for name in ["mallory", "bob"] {
        shard.run(name, amend("r", seq, Amendment::React { emoji: "👍".into(), active: true }));
        pad(&mut shard);
    }
    mls_commit(&mut shard, "mallory");
    mls_commit(&mut shard, "current");
    pad(&mut shard);
    erase_and_compare(&mut shard);
    assert_eq!(shard.rows.find("current"), [Kind::Handshake]);
}

#[test]
fn a_mention_during_any_step_of_an_erasure_is_removed_or_stays_indexed() {
    let (mut shard, target) = (group(), ScrubTarget::User(user("mallory")));
    pad(&mut shard);
    let seq = send(&mut shard, "ann", None, &["mallory"]);
    shard.scrub(&ScrubTarget::Contributions(user("mallory")));
    let mut next = Some(bytes::Bytes::new());
    while let Some(cursor) = next {
        let (mut raced, mut rest) = (shard.clone(), Some(cursor.clone()));
        raced.run("ann", amend("e", seq, Amendment::Edit(draft("e", "y", &["mallory"]).into())));
        while let Some(cursor) = rest {
            rest = raced.step(&target, &cursor).0;
        }
        if !listed(&raced, "mallory").is_empty() {
            assert_eq!(listed(&shard, "mallory"), [].into(), "the scrub had only to confirm");
            raced.scrub(&target);
        }
        assert_erased(&raced);
        next = shard.step(&target, &cursor).0;
    }
}

#[test]
fn the_index_expires_with_the_rows_that_it_lists_and_goes_with_its_group() {
    let mut shard = group();
    pad(&mut shard);
    let root = send(&mut shard, "bob", None, &["mallory"]);
    shard.run("zoe", amend("r", root, Amendment::React { emoji: "👍".into(), active: true }));
    shard.run("zoe", UserCommand::Leave { barred: Vec::new() });
    pad(&mut shard);
    let reply = send(&mut shard, "ann", Some(root), &[]);
    assert_eq!(listed(&shard, "zoe").len(), 3);

    expire(&mut shard, reply);
    assert_eq!(listed(&shard, "zoe"), [(IndexedPart::Lasting, 1)].into());
    for name in ["bob", "mallory"] {
        assert!(shard.rows.all::<FollowerRow>().iter().any(|row| row.user == user(name)));
        assert_eq!(listed(&shard, name), [(IndexedPart::Mentions, 1)].into());
    }
    expire(&mut shard, reply + 1);
    assert_eq!(shard.rows.all::<FollowerRow>(), []);
    assert_eq!((listed(&shard, "bob"), listed(&shard, "mallory")), Default::default());

    shard.run("erased:", MeshCommand::Close);
    shard.scrub(&ScrubTarget::Everything);
    assert_eq!(shard.rows.all::<UserIndexRow>(), []);
}

#[test]
fn a_partly_expired_bucket_stays_in_the_index() {
    let mut shard = group();
    pad(&mut shard);
    send(&mut shard, "ann", None, &[]);
    let seq = send(&mut shard, "mallory", None, &[]);
    expire(&mut shard, seq);
    assert!(listed(&shard, "mallory").contains(&(IndexedPart::Messages, 1)));
}

#[test]
fn a_row_that_has_survived_a_fork_without_its_index_row_is_erased() {
    let mut shard = Shard::group(ConversationKind::Group, &["ann"]);
    pad(&mut shard);
    let seq = send(&mut shard, "ann", None, &[]);
    let mut lost = shard.clone();
    lost.run("ann", amend("e", seq, Amendment::Edit(draft("e", "y", &["mallory"]).into())));
    let rows = project(lost.log.last().unwrap()).into_iter();
    rows.filter(|row| row.id.kind == Kind::Message).for_each(|row| shard.rows.put(row));
    shard.epoch = shard.epoch.next();
    assert_eq!(shard.rows.find("mallory"), [Kind::Message]);
    (0..3).for_each(|_| pad(&mut shard));
    let read = shard.scrub(&ScrubTarget::User(user("mallory")));
    assert!(read as u64 <= 2 * SEQS_PER_BUCKET, "{read} changes include those after the fork");
    assert_erased(&shard);
}
