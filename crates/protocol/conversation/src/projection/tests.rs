use std::fmt::Write as _;

use wire::change::{
    Active, Blocked, Closed, Configured, Expired, Home, InvitesChanged, Joined, Left, Listed,
    MovedIn, MovedOut, Pinned, PostPolicy, ProfileChanged, Setting, Stored, StreamPosition,
    TableEvent, Tenure, UserEvent,
};
use wire::codec::Unknown;
use wire::command::Draft;
use wire::message::{Body, Opaque, Revision};
use wire::person::{ConversationSettings, Profile, UserSettings};
use wire::{
    ClientMsgId, ConversationKind, DeviceId, Durability, Epoch, RegionId, ShardId, Slot, TenantId,
    ZoneId,
};

use super::*;
use crate::rebuild::{FrameRebuilder, Gap};
use crate::sequencer::LoadedConversation;

fn shard(n: u16) -> ShardId {
    ShardId { zone: ZoneId(1), home: RegionId(2), durability: Durability::Region, n }
}

fn id(kind: ConversationKind) -> ConversationId {
    ConversationId { kind, shard: shard(3), unique: [5; 16] }
}

fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

fn message(seq: u64, body: Body) -> Event {
    let mentions = vec![user("bob")];
    let meta = Some(r#"{"b":1,"a":2}"#.to_owned());
    let draft = Draft::text(ClientMsgId::new(format!("m-{seq}")).unwrap(), "");
    let draft = Draft { body, mentions, meta, ..draft };
    Event::Message(Message {
        seq,
        sender: user("ann"),
        device: None,
        draft,
        recovered: false,
        reply_no: None,
        withheld_from: None,
        revision: None,
        unknown: Default::default(),
    })
}

fn frame(kind: ConversationKind, events: Vec<Event>) -> LogFrame {
    let change = |(ver, event)| Change {
        conversation: id(kind),
        ver,
        epoch: Epoch(4),
        ts_ms: 1_000 + ver,
        event,
    };
    let changes = (1..).zip(events).map(change).map(Recorded::from).collect();
    LogFrame { epoch: Epoch(4), slot: Slot(300), ts_ms: 1_002, changes, receipts: vec![] }
}

/// Returns a named frame for each kind of event.
fn frames() -> Vec<(&'static str, LogFrame)> {
    let created = Created {
        tenant: TenantId::new("demo").unwrap(),
        name: Some("tea".into()),
        by: user("ann"),
        members: vec![(user("ann"), Role::Owner), (user("bob"), Role::Member)],
        follows_members: false,
    };
    let changed = MembersChanged {
        by: user("ann"),
        added: vec![(user("cem"), Role::Member)],
        removed: vec![user("bob")],
        roles: vec![(user("dan"), Role::Admin)],
        head_seq: 8,
        member_count: 2,
        invite: None,
        authority: wire::change::Authority::Member,
        restated: Vec::new(),
        recovered_from: None,
        restriction: None,
    };
    let restriction = Some(Box::new(wire::change::Restriction {
        number: 1,
        user: user("bob"),
        kind: Some(wire::change::RestrictionKind::Ban),
        until_ms: Some(2_000),
        by: user("ann"),
        since: StreamPosition { epoch: Epoch(4), ver: 1 },
    }));
    let banned = MembersChanged { added: vec![], roles: vec![], restriction, ..changed.clone() };
    let conversation = id(ConversationKind::Group);
    let joined = Joined {
        conversation,
        name: Some("tea".into()),
        joined_seq: 9,
        at_ver: 3,
        since: Default::default(),
    };
    let left = Left { conversation, at_ver: 4, since: Default::default() };
    let (after, until, ended_ts_ms) = (Epoch(1), Epoch(5), 1_000);
    let starts = vec![(Epoch(2), Slot(40))];
    let tenures = vec![Tenure { shard: shard(3), after, until, ended_ts_ms, starts }];
    let to = Home { generation: 2, shard: shard(4) };
    let out = MovedOut { to, head_seq: 8, tenures: tenures.clone(), followed_ms: None };
    let here = Home { generation: 2, shard: shard(3) };
    let moved = MovedIn { here, from: shard(4), epoch_base: Epoch(6), tenures, followed_ms: None };
    let opaque = Opaque { scheme: "mls".into(), content: vec![3; 9].into() };
    let activity = Activity { conversation, seq: 8, ts_ms: 1_000, until_ms: 2_000 };
    let unknown = Unknown::new(4711, &b"of a newer node"[..]);
    let Event::Message(sent) = message(8, "hello".into()) else { panic!("a message") };
    let edit = Revision { by: user("ann"), ts_ms: 1_001, deleted: false, sent_fingerprint: 7 };
    let revised = Revised {
        message: Message { revision: Some(edit), ..sent.clone() },
        sent_ver: 7,
        sent_epoch: Epoch(3),
        sent_ts_ms: 900,
        client_msg_id: ClientMsgId::new("e-1").unwrap(),
        fingerprint: 8,
        pins: None,
        detached: Vec::new(),
        recovered_from: None,
        added_mentions: 0,
    };
    let reacted = Reacted {
        seq: 8,
        by: user("bob"),
        emoji: "👍".into(),
        active: true,
        count: 2,
        client_msg_id: ClientMsgId::new("r-1").unwrap(),
        fingerprint: 9,
        author: user("ann"),
        sent_as: ClientMsgId::new("m-8").unwrap(),
        recovered_from: None,
        generation: 0,
        removed: None,
    };
    let settings = vec![Setting::Name("Tee".into()), Setting::PostPolicy(PostPolicy::Admins)];
    let settings = SettingsChanged { by: user("ann"), settings, recovered_from: None };
    let pinned = Pinned {
        seq: 8,
        by: user("bob"),
        pinned: true,
        pins: vec![3, 8],
        author: user("ann"),
        sent_as: ClientMsgId::new("m-8").unwrap(),
        recovered_from: None,
    };
    let invite = Invite {
        number: 2,
        key: [9; 16],
        by: user("ann"),
        expires_at_ms: 900,
        max_uses: Some(5),
        uses: 1,
        revoked: false,
        created_ver: 0,
        created_ms: 0,
        generation: 0,
        stretch: wire::timeline::Stretch(0),
    };
    let invites = InvitesChanged { by: user("ann"), invites: vec![invite], revokes_all: false };
    let thread = Draft { thread: Some(2), ..sent.draft.clone() };
    let reply = Message { draft: thread, reply_no: Some(3), ..sent };
    let deletion = Revision { by: user("ann"), ts_ms: 1_001, deleted: true, sent_fingerprint: 7 };
    let deleted_reply = Message { revision: Some(deletion), ..without_content(reply.clone()) };
    let deleted = Revised { message: deleted_reply, ..revised.clone() };
    let since = StreamPosition { epoch: Epoch(4), ver: 1 };
    let user_settings = UserSettings::default();
    let profile = Profile { display_name: "Ann".into(), ..Profile::default() };
    let profile = ProfileChanged {
        by: user("ann"),
        profile,
        settings: user_settings,
        since,
        is_replacement: false,
        has_new_name: true,
        requested: Default::default(),
    };
    let blocked = Blocked { by: user("ann"), user: user("bob"), active: true, since };
    let preferences = ConversationSettings { pinned: true, ..ConversationSettings::default() };
    let configured = Configured { conversation, settings: preferences, since };
    let listed = Listed {
        user: user("ann"),
        display_name: "Ann".into(),
        since,
        kind: wire::change::ListedKind::User,
        is_first: false,
        username: "".into(),
    };
    let (tenant, value) = (created.tenant.clone(), Some("1".into()));
    let (table, key, lineage) = ("t".into(), "k".into(), wire::change::Lineage::default());
    let stored = Stored { tenant, table, key, value, etag: 7, since, lineage, expires_ms: None };
    let expired = Expired { first_seq: 3, detached: vec![], pins: None, after_ver: 1 };
    let (group, stream) = (ConversationKind::Group, ConversationKind::User);
    let receipt = |device: Option<&str>| Receipt {
        conversation,
        user: user("bob"),
        read: device.is_none(),
        device: device.map(|name| DeviceId::new(name).unwrap()),
        seq: 8,
        private: false,
        away: false,
        epoch: Epoch(1),
    };
    let receipts = vec![receipt(None), receipt(Some("phone"))];
    let consented = wire::change::Consented { conversation: id(group), since };
    vec![
        ("created", frame(group, vec![Event::Created(created)])),
        ("message", frame(group, vec![message(8, "hello".into())])),
        ("opaque", frame(group, vec![message(8, Body::Opaque(opaque))])),
        ("members-changed", frame(group, vec![Event::MembersChanged(changed)])),
        ("joined", frame(stream, vec![Event::User(UserEvent::Joined(joined))])),
        ("left", frame(stream, vec![Event::User(UserEvent::Left(left))])),
        ("moved-out", frame(group, vec![Event::MovedOut(out)])),
        ("moved-in", frame(group, vec![Event::MovedIn(moved)])),
        ("revised", frame(group, vec![Event::Revised(revised)])),
        ("reacted", frame(group, vec![Event::Reacted(reacted)])),
        ("reply", frame(group, vec![Event::Message(reply)])),
        ("unknown", frame(group, vec![Event::Unknown(unknown)])),
        ("settings-changed", frame(group, vec![Event::SettingsChanged(settings)])),
        ("pinned", frame(group, vec![Event::Pinned(pinned)])),
        ("invites-changed", frame(group, vec![Event::InvitesChanged(invites)])),
        (
            "active",
            frame(
                stream,
                vec![Event::User(UserEvent::Active(Active { conversations: vec![activity] }))],
            ),
        ),
        ("receipts", LogFrame { receipts, ..frame(group, vec![message(9, "hello".into())]) }),
        ("profile-changed", frame(stream, vec![Event::User(UserEvent::ProfileChanged(profile))])),
        ("consented", frame(stream, vec![Event::User(UserEvent::Consented(consented))])),
        ("blocked", frame(stream, vec![Event::Blocked(blocked)])),
        ("configured", frame(stream, vec![Event::User(UserEvent::Configured(configured))])),
        ("listed", frame(ConversationKind::People, vec![Event::Table(TableEvent::Listed(listed))])),
        (
            "stored",
            frame(ConversationKind::Registry, vec![Event::Table(TableEvent::Stored(stored))]),
        ),
        ("banned", frame(group, vec![Event::MembersChanged(banned)])),
        ("deleted-reply", frame(group, vec![Event::Revised(deleted)])),
        ("expired", frame(group, vec![Event::Expired(expired)])),
        ("closed", frame(group, vec![Event::Closed(Closed { tenant: "demo".parse().unwrap() })])),
    ]
}

fn split() -> LogFrame {
    let split = wire::change::Split { next: wire::Part(3) };
    frame(ConversationKind::Registry, vec![Event::Table(TableEvent::Split(split))])
}

fn mention_in_thread() -> LogFrame {
    use wire::change::{Mentioned, ThreadChanged, ThreadState};
    let conversation = id(ConversationKind::Group);
    let at = StreamPosition { epoch: Epoch(4), ver: 9 };
    let mention = Mentioned {
        index: 1,
        conversation,
        seq: 8,
        thread: Some(2),
        ts_ms: 5,
        at,
        is_unseen: false,
    };
    let state = ThreadState {
        conversation,
        root: 2,
        following: Some(true),
        chosen_at: at,
        read_seq: 3,
        last_seq: 8,
        ts_ms: 5,
        at,
    };
    let changed = ThreadChanged { user: user("bob"), index: 6, state, is_receipt: false };
    let events = [UserEvent::Mentioned(mention), UserEvent::ThreadChanged(changed)];
    frame(ConversationKind::User, events.map(Event::User).into())
}

fn mls_commit() -> Event {
    use wire::change::{MlsAction, MlsChanged, MlsDevice, MlsGroup, MlsLeaf, MlsRequest};
    let (device, client_msg_id) = (DeviceId::new("phone").unwrap(), "c".parse().unwrap());
    let leaf = Some(MlsLeaf { since_epoch: 2, welcome_ver: Some(5), removal_ts_ms: None });
    let committed_in = vec![Epoch(3)];
    let position = |ver| wire::change::StreamPosition { epoch: Epoch(3), ver };
    Event::Mls(Box::new(MlsChanged {
        group: MlsGroup {
            generation: 1,
            epoch: 2,
            id: "g".into(),
            epoch_ver: 5,
            committed_in,
            last_addition: position(2),
            last_revocation: position(3),
            needs_commit: true,
            member_reset_ts_ms: Some(9),
        },
        devices: vec![MlsDevice {
            user: user("bob"),
            device: device.clone(),
            leaf,
            key_package: None,
        }],
        request: Some(MlsRequest { by: user("ann"), client_msg_id, fingerprint: 7, seq: 8 }),
        action: MlsAction::Commit {
            device,
            commit: "commit".into(),
            group_info: "info".into(),
            sealed: "sealed".into(),
            previous_ver: 4,
        },
    }))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut out, byte| {
        write!(out, "{byte:02x}").unwrap();
        out
    })
}

/// See "Format changes" in CONTRIBUTING.md before you change a line of the file.
#[test]
fn the_row_encoding_matches_the_golden_file() {
    let mut golden = include_str!("../../tests/golden/rows.hex").lines();
    // A commit is not among the common frames, because its row deliberately omits the GroupInfo.
    let commit = ("mls-commit", frame(ConversationKind::Group, vec![mls_commit()]));
    let mut kinds: Vec<Kind> = Vec::new();
    // The scrubber writes this row directly.
    let conversation = frames()[0].1.changes[0].conversation;
    let mark = ScrubMarkRow { conversation, ver: 7, at: Position::default() };
    let object = ColdObjectRow {
        conversation,
        first: 1,
        last: 2,
        last_ts_ms: 6,
        revision: 3,
        nonce: 4,
        sha256: [5; 32],
        state: ColdState::Active,
    };
    let cold = ("cold", vec![StampedRow::new(&object, mark.at)]);
    let mut indexed = frame(ConversationKind::Group, vec![message(1, Body::Text("x".into()))]);
    indexed.changes = vec![Change { ver: 200_000, ..(*indexed.changes[0]).clone() }.into()];
    let index = ("index", user_index::all_rows(&[indexed]));
    let projected = frames()
        .into_iter()
        .chain([commit, ("mention-in-thread", mention_in_thread()), ("split", split())])
        .map(|(name, frame)| (name, project(&frame)));
    for (name, rows) in
        projected.chain([("mark", vec![StampedRow::new(&mark, mark.at)]), index, cold])
    {
        for StampedRow { id, value, .. } in rows {
            kinds.push(id.kind);
            let key = hex(&id.key.to_bytes());
            let actual = format!("{name} {:?} {key} {}", id.kind, hex(&value));
            assert_eq!(Some(&*actual), golden.next(), "a row differs from rows.hex");
        }
    }
    assert!(Kind::ALL.iter().all(|kind| kinds.contains(kind)), "every kind of row is covered");
    assert_eq!(golden.next(), None, "a row of rows.hex was removed");
}

/// Appends fields that this version does not know to a change.
fn with_unknown_fields(change: &Recorded) -> Recorded {
    let mut bytes = change.bytes().to_vec();
    bytes.extend_from_slice(b"later");
    let extended = Recorded::from_bytes(bytes.into()).unwrap();
    assert!(*extended == **change && extended != *change);
    extended
}

#[test]
fn unknown_fields_are_preserved_in_rows_and_rebuilt_frames() {
    for (name, mut frame) in frames() {
        frame.changes = frame.changes.iter().map(with_unknown_fields).collect();
        let frame = LogFrame::from_bytes(&frame.to_bytes()).unwrap();
        let expected = &frame.changes[0];
        let rows = project(&frame);
        let entry = rows.iter().find_map(StampedRow::read::<ChangeRow>).unwrap();
        let message = rows.iter().find_map(StampedRow::read::<MessageRow>);
        let joined = with_messages(vec![entry], message.into_iter().collect());
        assert_eq!(joined.len(), 1, "{name}");
        assert_eq!((joined[0].0, &*joined[0].1), (frame.at(), &**expected), "{name}");
        if matches!(expected.event, Event::Revised(_)) {
            // The content is stored in another row, so this change is re-encoded.
            continue;
        }
        assert_eq!(joined, [(frame.at(), expected.clone())], "{name}");

        let starts = [(Epoch(4), Slot(0))].into_iter().collect();
        let gap = Gap { shard: shard(3), starts, from: Slot(300), until: Slot(301) };
        let mut rebuilder = FrameRebuilder::new(expected.conversation);
        for (at, change) in joined {
            assert_eq!(rebuilder.push(&gap, at, change), None);
        }
        assert_eq!(rebuilder.finish().unwrap().changes, frame.changes, "{name}");
    }
}

/// Loads the rows as a store would, with the deduplication entry of message 3.
fn read_back(mut rows: Vec<&StampedRow>) -> (LoadedConversation, Option<DedupeEntry>) {
    rows.sort_by_key(|row| row.stamp);
    let newest: BTreeMap<_, _> = rows.into_iter().map(|row| (&row.id, row)).collect();
    let mut loaded = LoadedConversation::default();
    newest.values().for_each(|row| loaded.add(row.id.kind, &row.value).unwrap());
    (loaded, newest.values().filter_map(|row| row.read::<DedupeRow>()).find(|it| it.seq == 3))
}

#[test]
fn an_overlay_corrects_a_read_of_any_subset_of_its_rows() {
    let group = id(ConversationKind::Group);
    let at = |slot, frame| LogFrame { slot: Slot(slot), ..frame };
    let send = |seq| at(seq, frame(ConversationKind::Group, vec![message(seq, "x".into())]));
    let (key, earlier) = (ClientMsgId::new("m-3").unwrap(), project(&send(2)));
    let mut covered = Vec::new();
    for (name, last) in frames() {
        let tail = [send(3), at(4, last)];
        let overlay = Overlay::new(&tail);
        if tail[1].changes.iter().any(|it| it.conversation != group) || !overlay.covers(group) {
            continue;
        }
        covered.push(name);
        let mut rows: Vec<_> = tail.iter().flat_map(project).collect();
        rows.retain(|row| read_back(vec![row]) != Default::default());
        let complete = read_back(earlier.iter().chain(&rows).collect());
        for subset in 0..1 << rows.len() {
            let seen = (0..rows.len()).filter(|n| subset >> n & 1 == 1).map(|n| &rows[n]);
            let (loaded, entry) = read_back(earlier.iter().chain(seen).collect());
            let entry = overlay.dedupe(group, &user("ann"), &key, entry);
            assert_eq!((overlay.conversation(group, loaded), entry), complete, "{name}");
        }
    }
    assert!(covered.contains(&"moved-out") && !covered.contains(&"moved-in"), "{covered:?}");
}
