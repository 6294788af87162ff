//! Scrubs of random histories.

use std::collections::BTreeSet;

use hearth_conversation::dedupe::fingerprint;
use hearth_conversation::projection::{Kind, MessageRow, ReactionRow, ReactorRow, project_all};
use hearth_conversation::receipts::ReportedReceipt;
use hearth_conversation::scrub::superseded_after;
use hearth_conversation::sequencer::Conversation;
use proptest::prelude::*;
use wire::change::{
    Event, Message, PostPolicy, Reacted, Reactors, RestrictionKind, Role, Scrubbed, Setting,
};
use wire::command::{Amendment, Draft, MeshCommand, Query, ScrubTarget, UserCommand};
use wire::{ConversationKind, InviteKey, RegionId, UserId, codec};

use super::index::expiry;
use super::shard::{Rows, Shard, actor, amend, draft, user};

pub(super) const USERS: [&str; 4] = ["mallory", "ann", "bob", "zoe"];

/// The kind of a request, its sender, the user that it names, and a number that selects a message.
pub(super) type Request = (u8, usize, usize, u64);

pub(super) fn histories() -> impl Strategy<Value = (bool, Vec<Request>)> {
    (any::<bool>(), prop::collection::vec((0..22_u8, 0..4_usize, 0..4_usize, 0..99_u64), 20..70))
}

pub(super) fn start(is_channel: bool) -> Shard {
    let kind = if is_channel { ConversationKind::Channel } else { ConversationKind::Group };
    let mut shard = Shard::group(kind, &USERS);
    shard.try_run(
        "mallory",
        UserCommand::ChangeSettings(vec![Setting::PostPolicy(PostPolicy::All)]),
    );
    let roles = vec![(user("ann"), Role::Owner)];
    shard.run("mallory", UserCommand::change_members(vec![], vec![], roles));
    shard
}

pub(super) fn submit(shard: &mut Shard, (kind, by, other, n): Request) {
    let (by, other, head_seq) = (USERS[by], USERS[other], shard.owner.head_seq());
    let (id, seq) = (format!("{by}-{}", shard.log.len()), 1 + n % head_seq.max(1));
    let content = draft(&id, &format!("<{id}>"), &[other]);
    let members = |add, remove| UserCommand::change_members(add, remove, vec![]);
    let (key, emoji) = (InviteKey::default(), ["👍", "🎉"][n as usize % 2].into());
    let command = match kind {
        0..=3 => UserCommand::Send(content),
        4 => UserCommand::Send(Draft { thread: Some(seq), ..content }),
        5 | 6 => amend(&id, seq, Amendment::Edit(content.into())),
        7 => amend(&id, seq, Amendment::Delete),
        8..=11 => amend(&id, seq, Amendment::React { emoji, active: kind < 11 }),
        12 => {
            let of = if n < 50 { Reactors::All } else { Reactors::User(user(other)) };
            UserCommand::RemoveReactions { client_msg_id: content.client_msg_id, seq, emoji, of }
        }
        13 if n % 3 == 0 => UserCommand::Follow { root: seq },
        13 => UserCommand::Pin { seq, pinned: n < 80 },
        14 => members(vec![user(other)], vec![]),
        15 => members(vec![], vec![user(other)]),
        16 => UserCommand::Invite { key, max_uses: None, ttl_ms: 99_999, generation: 1 },
        17 => UserCommand::Join { key },
        18 => {
            let kind =
                [None, Some(RestrictionKind::Ban), Some(RestrictionKind::Mute)][n as usize % 3];
            UserCommand::Restrict { user: user(other), kind, until_ms: None }
        }
        19 => UserCommand::ChangeSettings(vec![Setting::Name(format!("<name-{n}>").into())]),
        20 => return drop(shard.try_run(by, expiry(shard, seq).0)),
        _ => {
            let reported = ReportedReceipt { read: true, seq, private: false, away: false };
            let update = shard.owner.receive_receipt(&actor(by), reported, head_seq);
            return shard.commit(vec![], update.map(|it| it.receipts).unwrap_or_default());
        }
    };
    shard.try_run(by, command);
}

fn messages(shard: &Shard) -> Vec<Message> {
    shard.rows.all::<MessageRow>().iter().filter_map(|it| it.event.message().cloned()).collect()
}

fn reactions(shard: &Shard) -> Vec<Reacted> {
    let mut reactions = Vec::new();
    for (_, change) in shard.rows.changes() {
        if let Event::Reacted(reacted) = &change.event {
            reactions.push(reacted.clone());
        }
    }
    reactions
}

/// Checks that memory, rows and a replay agree, that the order and batching of projections do not
/// matter, and that a second scrub commits nothing.
fn assert_consistent(shard: &mut Shard, target: &ScrubTarget) {
    let context = shard.context();
    let visible = |it: &Conversation| {
        let ann = actor("ann");
        let lists = it
            .authorize_query(&ann, &Query::Invites, 0)
            .map(|()| (it.list_invites(context), it.list_restrictions(None, 99, 0)));
        let outline = (!it.is_closed()).then(|| it.outline(RegionId(1)));
        (it.head_ver(), outline, it.members().clone(), it.facts().cloned(), lists)
    };
    assert_eq!(visible(&shard.loaded()), visible(&shard.owner));
    assert_eq!(visible(&shard.replayed(u64::MAX)), visible(&shard.owner));
    let mut rows = Rows::default();
    shard.log.chunks(5).rev().flat_map(project_all).for_each(|row| rows.put(row));
    assert!(rows == shard.rows);
    let frames = shard.log.len();
    shard.scrub(target);
    assert_eq!(shard.log[frames..], []);
}

/// Leaving a group starts no scrub, so the follower rows of non-members stay until one passes them.
/// Checks that a full scrub finds nothing else.
fn assert_only_former_followers_remain(shard: &mut Shard) {
    let frames = shard.log.len();
    shard.scrub(&ScrubTarget::Superseded { after_ver: 0 });
    for change in shard.log[frames..].iter().flat_map(|frame| &frame.changes) {
        let Event::Scrubbed(scrubbed) = &change.event else { panic!("{change:?}") };
        assert_eq!(*scrubbed, Scrubbed { rows: scrubbed.rows.clone(), ..Scrubbed::default() });
        assert_ne!(scrubbed.rows, []);
        for row in &scrubbed.rows {
            assert_eq!((row.kind, &row.value), (Kind::Follower.code(), &None));
            let follower = user(std::str::from_utf8(&row.key[size_of::<u64>()..]).unwrap());
            assert!(!shard.owner.members().contains_key(&follower), "{row:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn no_row_names_an_erased_user_and_other_messages_stay((is_channel, requests) in histories()) {
        let (mut shard, mallory) = (start(is_channel), user("mallory"));
        requests.into_iter().for_each(|request| submit(&mut shard, request));
        assert_ne!(shard.rows.find("mallory"), []);
        let (before, target) = (messages(&shard), ScrubTarget::User(mallory.clone()));
        shard.scrub(&target);
        assert_eq!(shard.rows.find("mallory"), []);

        let (after, first_seq) = (messages(&shard), shard.owner.first_seq());
        assert_eq!(before.len(), after.len());
        for (mut old, new) in before.into_iter().zip(&after) {
            if old.sender == mallory {
                assert!(new.sender.is_erased() && (new.is_deleted() || new.seq < first_seq));
                continue;
            }
            let named = old.draft.mentions.iter_mut().chain(old.revision.as_mut().map(|it| &mut it.by));
            named.filter(|id| **id == mallory).for_each(|id| *id = UserId::erased());
            assert_eq!(old, *new);
        }
        let reactions = reactions(&shard);
        assert!(!reactions.iter().any(|it| it.reactor().is_some_and(UserId::is_erased)));
        for row in shard.rows.all::<ReactionRow>() {
            let mut reactors = shard.rows.all::<ReactorRow>();
            reactors.retain(|it| it.active && it.generation == row.generation);
            reactors.retain(|it| it.seq == row.seq && it.emoji == row.emoji);
            let is_hidden = row.seq < first_seq || after[row.seq as usize - 1].is_deleted();
            assert!(is_hidden || reactors.len() == row.count as usize, "{row:?}");
            let last = reactions.iter().rfind(|it| it.seq == row.seq && it.emoji == row.emoji);
            assert!(is_hidden || last.map(|it| it.count) == Some(row.count), "{row:?} {last:?}");
        }
        assert_consistent(&mut shard, &target);
    }

    #[test]
    fn incremental_scrubs_leave_exactly_the_current_values((is_channel, requests) in histories()) {
        let mut shard = start(is_channel);
        for batch in requests.chunks(15) {
            let frames = shard.log.len();
            batch.iter().for_each(|request| submit(&mut shard, *request));
            let changes = shard.log[frames..].iter().flat_map(|frame| &frame.changes);
            if let Some(after_ver) = changes.filter_map(|it| superseded_after(it)).min() {
                shard.scrub(&ScrubTarget::Superseded { after_ver });
            }
        }
        let (current, view) = (messages(&shard), shard.owner.outline(RegionId(1)));
        assert!(current.iter().map(|it| it.seq).eq(shard.owner.first_seq()..=view.head_seq));
        let is_stored = |marker: &[u8]| !shard.rows.find(marker).is_empty();
        let has_hash = |hash: u64| {
            let mut bytes = Vec::new();
            codec::write(&hash, &mut bytes);
            is_stored(&bytes)
        };
        let is_live = |seq| current.iter().any(|it| it.seq == seq && !it.is_deleted());
        assert_eq!(is_stored(b"first-name"), view.name.as_deref() == Some("first-name"));
        for change in shard.log.iter().flat_map(|frame| &frame.changes) {
            if let Event::Message(sent) = &change.event {
                let is_current = current.contains(sent);
                assert_eq!(is_stored(sent.draft.body.text().unwrap().as_bytes()), is_current);
                assert_eq!(has_hash(fingerprint(&sent.draft)), is_current);
            } else if let Event::Revised(revised) = &change.event {
                assert!(!has_hash(revised.fingerprint));
            } else if let Event::Reacted(reacted) = &change.event {
                assert_eq!(has_hash(reacted.fingerprint), is_live(reacted.seq));
            } else if let Event::SettingsChanged(changed) = &change.event
                && let [Setting::Name(name)] = &changed.settings[..]
            {
                assert_eq!(is_stored(name.as_bytes()), view.name.as_ref() == Some(name));
            }
        }
        assert!(shard.rows.all::<ReactorRow>().iter().all(|row| is_live(row.seq)));
        assert_only_former_followers_remain(&mut shard);
        assert_consistent(&mut shard, &ScrubTarget::Superseded { after_ver: 0 });
    }

    #[test]
    fn an_erased_group_keeps_only_its_positions((is_channel, requests) in histories()) {
        let mut shard = start(is_channel);
        requests.into_iter().for_each(|request| submit(&mut shard, request));
        let markers = ["mallory", "ann", "bob", "zoe", "name"];
        assert!(markers.iter().all(|marker| !shard.rows.find(marker).is_empty()));
        shard.run("erased:", MeshCommand::Close);
        shard.scrub(&ScrubTarget::Everything);
        assert_eq!(markers.map(|marker| shard.rows.find(marker)).concat(), []);
        let mut kinds: BTreeSet<Kind> = shard.rows.live().map(|((kind, ..), _)| *kind).collect();
        kinds.remove(&Kind::Floor);
        assert_eq!(kinds, [Kind::Facts, Kind::Head, Kind::Change, Kind::Closed].into());
        assert_consistent(&mut shard, &ScrubTarget::Everything);
    }
}
