//! A sample value of every encoded type.

use bytes::Bytes;

use crate::change::{
    Active, Activity, Blocked, Change, Configured, Created, Event, Home, Invite, InvitesChanged,
    JoinPolicy, Joined, Left, Listed, MembersChanged, MovedIn, MovedOut, Pinned, PostPolicy,
    ProfileChanged, Reacted, Revised, Role, Setting, SettingsChanged, StreamPosition, TableEvent,
    Tenure, UserEvent,
};
use crate::codec::Unknown;
use crate::command::{
    Ack, Actor, Amendment, Answer, Delivery, InboxCursor, InboxItem, InboxPreview, LastMessage,
    MemberView, MeshCommand, MessageAnnotations, PersonView, PrivateData, Query, Reaction, Refusal,
    UserCommand, View,
};
use crate::ids::{
    ClientMsgId, ConversationId, ConversationKind, DeviceId, Durability, Epoch, NodeId, RegionId,
    ShardId, Slot, TenantId, UserId, ZoneId,
};
use crate::message::{Body, Draft, Message, Opaque, Revision, Sealed};
use crate::person::{
    ConversationSettings, ConversationSettingsChange, Notify, Profile, ProfileChange, PushPreview,
    UserSettings,
};
use crate::receipt::{MemberReceipts, Receipt};
use crate::signal::{Signal, SignalDelivery, TypingDraft};
use crate::stream::{FromOwner, NodeReply, NodeRequest, StreamEnd, ToOwner};
use crate::{ErrorCode, command::Command};

pub(super) fn unknown() -> Unknown {
    Unknown::new(4711, Bytes::from_static(b"of a newer node"))
}

pub(super) fn shard() -> ShardId {
    ShardId { zone: ZoneId(1), home: RegionId(2), durability: Durability::MultiRegion, n: 3 }
}

pub(super) fn conversation() -> ConversationId {
    ConversationId { kind: ConversationKind::Group, shard: shard(), unique: [7; 16] }
}

pub(super) fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

pub(super) fn actor() -> Actor {
    let tenant = TenantId::new("demo").unwrap();
    Actor { tenant, user: user("ann"), device: Some(DeviceId::new("phone").unwrap()) }
}

pub(super) fn message() -> Message {
    Message {
        seq: 8,
        sender: user("ann"),
        device: Some(DeviceId::new("phone").unwrap()),
        draft: draft(),
        recovered: false,
        reply_no: None,
        withheld_from: None,
        revision: None,
        unknown: Default::default(),
    }
}

pub(super) fn revised() -> Revised {
    let edit = Revision { by: user("ann"), ts_ms: 290, deleted: false, sent_fingerprint: 7 };
    Revised {
        message: Message { revision: Some(edit), reply_no: Some(1), ..message() },
        sent_ver: 7,
        sent_epoch: Epoch(1),
        sent_ts_ms: 200,
        client_msg_id: ClientMsgId::new("e-1").unwrap(),
        fingerprint: 8,
        pins: Some(vec![3]),
        detached: vec!["med_1".into()],
        recovered_from: None,
        added_mentions: 0,
    }
}

pub(super) fn reacted() -> Reacted {
    Reacted {
        seq: 8,
        by: user("bob"),
        emoji: "👍".into(),
        active: true,
        count: 2,
        client_msg_id: ClientMsgId::new("r-1").unwrap(),
        fingerprint: 9,
        author: user("ann"),
        sent_as: ClientMsgId::new("m-1").unwrap(),
        recovered_from: None,
        generation: 0,
        removed: None,
    }
}

/// One body of each non-text kind.
pub(super) fn bodies() -> Vec<(&'static str, Body)> {
    let sealed = Sealed {
        key_id: "z1/7".into(),
        nonce: Bytes::from_static(&[1; 12]),
        ciphertext: Bytes::from_static(&[2; 21]),
    };
    let opaque = Opaque { scheme: "mls".into(), content: Bytes::from_static(&[3; 9]) };
    vec![
        ("sealed", Body::Sealed(sealed)),
        ("opaque", Body::Opaque(opaque)),
        ("unknown", Body::Unknown(unknown())),
    ]
}

pub(super) fn draft() -> Draft {
    Draft {
        client_msg_id: ClientMsgId::new("m-1").unwrap(),
        body: "hello".into(),
        reply_to: Some(2),
        thread: None,
        mentions: vec![user("bob")],
        meta: Some(r#"{"b":1,"a":2}"#.into()),
        attachments: Vec::new(),
        sender_alias: None,
        unknown: Default::default(),
    }
}

/// A draft with every field set.
pub(super) fn full_draft() -> Draft {
    let attachment = crate::message::Attachment {
        media_id: "med_1".into(),
        name: "a.png".into(),
        content_type: "image/png".into(),
        bytes: 100,
        width: Some(4),
        height: Some(3),
        duration_ms: None,
    };
    let sender_alias = Some(user("hook:1").into());
    Draft { attachments: vec![attachment], sender_alias, ..draft() }
}

pub(super) fn created() -> Created {
    let members = vec![(user("ann"), Role::Owner), (user("bob"), Role::Member)];
    let tenant = TenantId::new("demo").unwrap();
    Created { tenant, name: Some("tea".into()), by: user("ann"), members, follows_members: false }
}

pub(super) fn members_changed() -> MembersChanged {
    MembersChanged {
        by: user("ann"),
        added: vec![(user("cem"), Role::Member)],
        removed: vec![user("bob")],
        roles: vec![(user("dan"), Role::Admin)],
        head_seq: 8,
        member_count: 3,
        invite: Some(invite()),
        authority: crate::change::Authority::Member,
        restated: Vec::new(),
        recovered_from: None,
        restriction: None,
    }
}

pub(super) fn invite() -> Invite {
    Invite {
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
        stretch: crate::timeline::Stretch(0),
    }
}

pub(super) fn pinned() -> Pinned {
    Pinned {
        seq: 8,
        by: user("bob"),
        pinned: true,
        pins: vec![3, 8],
        author: user("ann"),
        sent_as: ClientMsgId::new("m-1").unwrap(),
        recovered_from: None,
    }
}

pub(super) fn invites_changed() -> InvitesChanged {
    InvitesChanged { by: user("ann"), invites: vec![invite()], revokes_all: false }
}

pub(super) fn settings() -> Vec<Setting> {
    vec![
        Setting::Name("tea".into()),
        Setting::Topic("green, not black".into()),
        Setting::AvatarMediaId("med_1".into()),
        Setting::PostPolicy(PostPolicy::Admins),
        Setting::JoinPolicy(JoinPolicy::Link),
        Setting::Unknown(unknown()),
    ]
}

pub(super) fn settings_changed() -> SettingsChanged {
    let (by, settings) = (user("ann"), settings());
    SettingsChanged { by, settings, recovered_from: Some(Epoch(1)) }
}

pub(super) fn joined() -> Joined {
    Joined {
        conversation: conversation(),
        name: Some("tea".into()),
        joined_seq: 9,
        at_ver: 3,
        since: Default::default(),
    }
}

pub(super) fn left() -> Left {
    Left { conversation: conversation(), at_ver: 4, since: Default::default() }
}

pub(super) fn activity() -> Activity {
    Activity { conversation: conversation(), seq: 8, ts_ms: 300, until_ms: 900 }
}

pub(super) fn active() -> Active {
    Active { conversations: vec![activity()] }
}

pub(super) fn profile_changed() -> ProfileChanged {
    let PersonView { profile, private } = person();
    let settings = private.unwrap().settings;
    ProfileChanged {
        by: user("ann"),
        profile,
        settings,
        since: since(),
        is_replacement: true,
        has_new_name: true,
        requested: ProfileChange::default(),
    }
}

pub(super) fn blocked() -> Blocked {
    Blocked { by: user("ann"), user: user("bob"), active: true, since: since() }
}

pub(super) fn listed() -> Listed {
    let kind = crate::change::ListedKind::User;
    Listed {
        user: user("ann"),
        display_name: "Ann".into(),
        since: since(),
        kind,
        is_first: false,
        username: "ann.lee".into(),
    }
}

pub(super) fn configured() -> Configured {
    Configured { conversation: conversation(), settings: conversation_settings(), since: since() }
}

pub(super) fn since() -> StreamPosition {
    StreamPosition { epoch: Epoch(2), ver: 9 }
}

pub(super) fn conversation_settings() -> ConversationSettings {
    let notify = Notify::Mentions;
    ConversationSettings {
        notify_source: crate::person::NotifySource::Conversation,
        muted_until_ms: 900,
        notify,
        archived: false,
        pinned: true,
        marked_unread: false,
    }
}

pub(super) fn settings_change() -> ConversationSettingsChange {
    ConversationSettingsChange { pinned: Some(true), ..Default::default() }
}

pub(super) fn profile_change() -> ProfileChange {
    ProfileChange { display_name: Some("Ann".into()), ..Default::default() }
}

pub(super) fn person() -> PersonView {
    let display_name = "Ann".into();
    let profile = Profile { display_name, avatar_media_id: "m-1".into(), ..Profile::default() };
    let settings = UserSettings { push_preview: PushPreview::Sender, ..Default::default() };
    let private = PrivateData {
        settings,
        blocked: vec![user("bob")],
        since: since(),
        conversations: vec![7],
        marked_unread: Vec::new(),
        has_signed_in: false,
        channels: vec![9],
    };
    PersonView { profile, private: Some(private) }
}

pub(super) fn home() -> Home {
    Home { generation: 2, shard: shard() }
}

pub(super) fn tenure() -> Tenure {
    Tenure {
        shard: shard(),
        after: Epoch(1),
        until: Epoch(5),
        ended_ts_ms: 1_000,
        starts: vec![(Epoch(2), Slot(40))],
    }
}

pub(super) fn moved_out() -> MovedOut {
    MovedOut { to: home(), head_seq: 8, tenures: vec![tenure()], followed_ms: None }
}

pub(super) fn moved_in() -> MovedIn {
    MovedIn {
        here: home(),
        from: shard(),
        epoch_base: Epoch(6),
        tenures: vec![tenure()],
        followed_ms: None,
    }
}

pub(super) fn change(event: Event) -> Change {
    Change { conversation: conversation(), ver: 9, epoch: Epoch(2), ts_ms: 300, event }
}

pub(super) fn changes() -> Vec<(String, Change)> {
    [
        ("created", Event::Created(created())),
        ("message", Event::Message(message())),
        ("members-changed", Event::MembersChanged(members_changed())),
        ("joined", Event::User(UserEvent::Joined(joined()))),
        ("left", Event::User(UserEvent::Left(left()))),
        ("moved-out", Event::MovedOut(moved_out())),
        ("moved-in", Event::MovedIn(moved_in())),
        ("revised", Event::Revised(revised())),
        ("reacted", Event::Reacted(reacted())),
        ("unknown", Event::Unknown(unknown())),
        (
            "consented",
            Event::User(UserEvent::Consented(crate::change::Consented {
                conversation: conversation(),
                since: since(),
            })),
        ),
        ("active", Event::User(UserEvent::Active(active()))),
        ("settings-changed", Event::SettingsChanged(settings_changed())),
        ("pinned", Event::Pinned(pinned())),
        ("invites-changed", Event::InvitesChanged(invites_changed())),
        ("profile-changed", Event::User(UserEvent::ProfileChanged(profile_changed()))),
        ("blocked", Event::Blocked(blocked())),
        ("configured", Event::User(UserEvent::Configured(configured()))),
        ("listed", Event::Table(TableEvent::Listed(listed()))),
    ]
    .map(|(name, event)| (name.to_owned(), change(event)))
    .into_iter()
    .chain(bodies().into_iter().map(|(kind, body)| {
        let message = Message { draft: Draft { body, ..draft() }, ..message() };
        (format!("message-{kind}"), change(Event::Message(message)))
    }))
    .collect()
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let (add, remove) = (vec![user("cem")], vec![user("bob")]);
    let roles = vec![(user("dan"), Role::Admin)];
    let group = UserCommand::create_group("tea", vec![user("bob")]);
    let Joined { conversation, name, joined_seq, at_ver, .. } = joined();
    let amend = |amendment| {
        let client_msg_id = ClientMsgId::new("e-1").unwrap();
        UserCommand::Amend { client_msg_id, seq: 8, amendment }.into()
    };
    let react = Amendment::React { emoji: "👍".into(), active: true };
    let active = true;
    vec![
        ("create-group", group.into()),
        ("open-direct", UserCommand::OpenDirect { with: user("bob") }.into()),
        ("send", UserCommand::Send(draft()).into()),
        (
            "send-after",
            UserCommand::SendAfter { predecessor: draft().client_msg_id, draft: draft() }.into(),
        ),
        ("change-members", UserCommand::change_members(add, remove, roles).into()),
        ("edit", amend(Amendment::Edit(draft().into()))),
        ("delete", amend(Amendment::Delete)),
        ("react", amend(react)),
        ("post", MeshCommand::Post(draft()).into()),
        ("post-parts", MeshCommand::PostParts(vec![draft()]).into()),
        ("dry-run", dry_run()),
        (
            "stream",
            UserCommand::Stream { active: true, draft: Some(typing_draft()), thread: None }.into(),
        ),
        (
            "reset-text",
            MeshCommand::ResetText { field: crate::command::TextField::Topic, text: "tea".into() }
                .into(),
        ),
        ("remove", MeshCommand::Remove { client_msg_id: "e-1".parse().unwrap(), seq: 8 }.into()),
        (
            "note-joined",
            MeshCommand::NoteJoined {
                conversation,
                name,
                joined_seq,
                at_ver,
                since: Default::default(),
            }
            .into(),
        ),
        (
            "note-left",
            MeshCommand::NoteLeft { conversation, at_ver, since: Default::default() }.into(),
        ),
        ("move", MeshCommand::Move { to: shard() }.into()),
        (
            "accept-transfer",
            MeshCommand::AcceptTransfer { generation: 2, ver: 9, from: shard(), epoch: Epoch(4) }
                .into(),
        ),
        ("expect-transfer", MeshCommand::ExpectTransfer(expected_transfer()).into()),
        ("unknown", Command::Unknown(unknown())),
        (
            "note-consented",
            MeshCommand::NoteConsented { conversation: joined().conversation, since: since() }
                .into(),
        ),
        ("note-active", MeshCommand::NoteActive { conversations: vec![activity()] }.into()),
        ("register", UserCommand::Register.into()),
        ("sign_in", UserCommand::SignIn.into()),
        ("adopt_name", UserCommand::AdoptName("Ann".into()).into()),
        ("join_open", UserCommand::JoinOpen { is_automatic: true }.into()),
        ("create_default_group", MeshCommand::CreateDefaultGroup("general".into()).into()),
        ("change-settings", UserCommand::ChangeSettings(settings()).into()),
        ("leave", UserCommand::Leave { barred: Vec::new() }.into()),
        ("pin", UserCommand::Pin { seq: 8, pinned: true }.into()),
        (
            "invite",
            UserCommand::Invite { key: [9; 16], max_uses: Some(5), ttl_ms: 600, generation: 0 }
                .into(),
        ),
        ("join", UserCommand::Join { key: [9; 16] }.into()),
        ("revoke-invites", UserCommand::RevokeInvites { key: Some([9; 16]) }.into()),
        ("change-profile", UserCommand::ChangeProfile(profile_change()).into()),
        ("block", UserCommand::Block { user: user("bob"), active, since: Some(since()) }.into()),
        ("configure", UserCommand::Configure { conversation, change: settings_change() }.into()),
        (
            "note-blocked",
            MeshCommand::NoteBlocked { user: user("bob"), active, since: since() }.into(),
        ),
        (
            "note-listed",
            MeshCommand::NoteListed {
                display_name: "Ann".into(),
                username: "ann.lee".into(),
                since: since(),
            }
            .into(),
        ),
    ]
}

pub(super) fn queries() -> Vec<(&'static str, Query)> {
    vec![
        ("history", Query::History { before: Some(9), after: None, limit: 50, notes: true }),
        ("changes", Query::Changes { after_ver: 4, limit: 50 }),
        ("view", Query::View { members_after: Some(user("bob")) }),
        ("inbox", Query::Inbox { after: Some(conversation()), limit: 20 }),
        ("unknown", Query::Unknown(unknown())),
        (
            "recent",
            Query::Recent {
                after: Some(inbox_cursor()),
                limit: 20,
                read: vec![(conversation(), 12)],
            },
        ),
        ("conversation-count", Query::ConversationCount),
        ("inbox-entry", Query::InboxEntry { candidates: vec![conversation()] }),
        ("leaves", Query::Leaves { after_ms: 5, until_ms: 7 }),
        ("receipts", Query::Receipts { seq: Some(7), since_ms: None }),
        ("thread", Query::Thread { root: 2, before: None, after: Some(3), limit: 20 }),
        ("person", Query::Person { user: user("bob") }),
        ("people", Query::People { begins: "an".into(), limit: 20, after: None }),
        (
            "people-after",
            Query::People {
                begins: "an".into(),
                limit: 20,
                after: Some(("ann".into(), user("u1"))),
            },
        ),
        ("listing", Query::Listing { is_admin: true }),
    ]
}

pub(super) fn ack() -> Ack {
    Ack { seq: 8, epoch: Epoch(2), ts_ms: 300, duplicate: true, ver: 9 }
}

pub(super) fn member() -> MemberView {
    MemberView { user_id: user("ann"), role: Role::Owner, joined_seq: 1 }
}

pub(super) fn view() -> View {
    View {
        conversation: conversation(),
        name: Some("tea".into()),
        acting_region: RegionId(2),
        epoch: Epoch(2),
        head_seq: 8,
        head_ver: 9,
        members: vec![member()],
        members_next: Some(user("ann")),
        follows_members: true,
        member_count: 2,
        settings: settings(),
        pins: vec![3, 8],
        first_seq: 2,
        named_ms: 100,
    }
}

pub(super) fn inbox_item() -> InboxItem {
    InboxItem {
        conversation: conversation(),
        name: Some("tea".into()),
        at_ver: 3,
        joined_seq: 9,
        head_seq: 12,
        read_seq: 10,
        last_ts_ms: 300,
        preview: inbox_preview(),
        settings: conversation_settings(),
        preview_ver: 0,
    }
}

pub(super) fn inbox_preview() -> InboxPreview {
    let last = LastMessage {
        seq: 12,
        sender: user("bob"),
        preview: "hi".into(),
        ts_ms: 300,
        deleted: false,
        attachment_count: 2,
    };
    let counterpart = Some(user("bob"));
    InboxPreview {
        last: Some(last),
        mentions: 1,
        counterpart,
        uncounted: 0,
        avatar: None,
        app_settings: Vec::new(),
        replies: 0,
    }
}

pub(super) fn inbox_cursor() -> InboxCursor {
    InboxCursor { as_of_ms: 900, active_ms: 300, conversation: conversation(), is_pinned: true }
}

pub(super) fn delivery() -> Delivery {
    let change = change(Event::MembersChanged(members_changed()));
    Delivery { change: change.into(), view: Some(Box::new(view())), trace: None }
}

pub(super) fn refusal() -> Refusal {
    Refusal { retry_after_ms: Some(500), ..Refusal::new(ErrorCode::Overloaded, "too much") }
}

pub(super) fn annotations() -> MessageAnnotations {
    let reactions = vec![Reaction { emoji: "👍".into(), count: 2, me: true }];
    MessageAnnotations {
        seq: 8,
        reactions,
        thread_replies: 1,
        thread_last_seq: 9,
        ..MessageAnnotations::default()
    }
}

pub(super) fn receipt() -> Receipt {
    let (conversation, user) = (conversation(), user("ann"));
    let device = Some(DeviceId::new("phone").unwrap());
    Receipt {
        conversation,
        user,
        read: false,
        device,
        seq: 8,
        private: true,
        away: false,
        epoch: Epoch(1),
    }
}

pub(super) fn member_receipts() -> MemberReceipts {
    let devices = vec![(DeviceId::new("phone").unwrap(), 8)];
    MemberReceipts {
        user_id: user("ann"),
        read_seq: Some(7),
        delivered_seq: 8,
        devices,
        is_private: false,
    }
}

pub(super) fn answers() -> Vec<(&'static str, Answer)> {
    let messages = vec![change(Event::Message(message())).into()];
    let (head_seq, head_ver) = (8, 9);
    vec![
        ("ack", Answer::Ack(ack())),
        ("view", Answer::View { view: Box::new(view()), created: true }),
        (
            "history",
            Answer::History {
                messages,
                head_seq,
                head_ver,
                has_more: true,
                notes: vec![annotations()],
                first_seq: 2,
            },
        ),
        ("changes", Answer::Changes { changes: vec![delivery()], head_ver }),
        ("inbox", Answer::Inbox { lines: vec![inbox_item()], next: None, head_ver }),
        ("noted", Answer::Noted),
        (
            "watching",
            Answer::Watching {
                head_ver,
                head_seq,
                members: vec![user("ann")],
                head_epoch: Some(Epoch(2)),
                pair: vec![user("ann"), user("bob")],
                head_ts_ms: Some(1_767_225_600_000),
                joined_seqs: vec![4],
                receipt_age_ms: Some(250),
                head_age_ms: 90,
                restore: crate::Restore { era: crate::Era(2), shared_until_ms: Some(9) },
                visibility: crate::change::HistoryVisibility::Joined,
            },
        ),
        ("moving", Answer::Moving(home())),
        ("transfer-accepted", Answer::TransferAccepted { everywhere: true }),
        ("unknown", Answer::Unknown(unknown())),
        ("recent", Answer::Recent { lines: vec![inbox_item()], next: Some(inbox_cursor()) }),
        ("conversation-count", Answer::ConversationCount(7)),
        (
            "inbox-entry",
            Answer::InboxEntry {
                conversation: Some(conversation()),
                is_member: true,
                at_ver: 3,
                head_ver: 7,
            },
        ),
        ("leaves", Answer::Leaves(vec![(conversation(), 3, 7)])),
        ("receipts", Answer::Receipts { members: vec![member_receipts()], read_count: Some(2) }),
        ("invited", Answer::Invited { expires_at_ms: 900 }),
        ("person", Answer::Person(Box::new(person()))),
        ("blocked", Answer::Blocked { since: Some(since()) }),
        ("configured", Answer::Configured(conversation_settings())),
        ("people", Answer::People { matches: vec![("ann".into(), user("ann"))], is_split: false }),
    ]
}

pub(super) fn to_owner() -> Vec<(String, ToOwner)> {
    let conversation = conversation();
    let commands = commands().into_iter().map(|(name, command)| {
        let frame = ToOwner::Command { rid: 1, actor: actor(), conversation, command, trace: None };
        (format!("command-{name}"), frame)
    });
    let queries = queries().into_iter().map(|(name, query)| {
        let frame = ToOwner::Query { rid: 2, actor: Some(actor()), conversation, query };
        (format!("query-{name}"), frame)
    });
    let (after_ver, after_epoch) = (Some(1), Some(Epoch(2)));
    let users = vec![user("ann")];
    let others = [
        (
            "watch",
            ToOwner::Watch { rid: 3, conversation, after_ver, users, after_epoch, relayed: true },
        ),
        ("unwatch", ToOwner::Unwatch { conversation }),
        ("signal", ToOwner::Signal { actor: actor(), conversation, signal: typing() }),
        ("signal-receipt", ToOwner::Signal { actor: actor(), conversation, signal: read() }),
        ("unsupported", ToOwner::Unsupported { kind: 99 }),
        ("unknown", ToOwner::Unknown(unknown())),
    ];
    let others = others.map(|(name, frame)| (name.to_owned(), frame));
    commands.chain(queries).chain(others).collect()
}

fn dry_run() -> Command {
    Command::DryRun { command: Box::new(UserCommand::Send(draft()).into()), is_confirmed: true }
}

fn typing_draft() -> TypingDraft {
    TypingDraft { client_msg_id: draft().client_msg_id, offset: 3, text: "lo".into() }
}

fn typing() -> Signal {
    Signal::Typing { active: true, thread: None }
}

fn read() -> Signal {
    Signal::Receipt { read: true, seq: 8, private: false, away: false }
}

pub(super) fn signal_delivery() -> SignalDelivery {
    SignalDelivery { conversation: conversation(), user: user("ann"), signal: typing() }
}

pub(super) fn stream_ends() -> Vec<(&'static str, StreamEnd)> {
    let owner: NodeId = "r1/core/2".parse().unwrap();
    vec![
        ("not-owner", StreamEnd::NotOwner { owner: Some(owner) }),
        ("stopping", StreamEnd::Stopping),
        ("unknown", StreamEnd::Unknown(unknown())),
    ]
}

pub(super) fn from_owner() -> Vec<(String, FromOwner)> {
    let conversation = conversation();
    let replies = answers().into_iter().map(|(name, answer)| {
        (format!("reply-{name}"), FromOwner::Reply { rid: 4, result: Ok(answer) })
    });
    let ends =
        stream_ends().into_iter().map(|(name, end)| (format!("end-{name}"), FromOwner::End(end)));
    let others = [
        ("reply-refused", FromOwner::Reply { rid: 4, result: Err(refusal()) }),
        ("feed", FromOwner::Feed { deliveries: vec![delivery()] }),
        ("lagged", FromOwner::Lagged { conversation }),
        ("signal", FromOwner::Signal(signal_delivery())),
        ("moved", FromOwner::Moved { rid: Some(6), conversation, placement: home() }),
        ("unsupported", FromOwner::Unsupported { kind: 99 }),
        ("unknown", FromOwner::Unknown(unknown())),
    ];
    let others = others.map(|(name, frame)| (name.to_owned(), frame));
    replies.chain(ends).chain(others).collect()
}

pub(super) fn node_requests() -> Vec<(&'static str, NodeRequest)> {
    vec![
        ("handover", NodeRequest::Handover { rid: 5, shard: shard(), committed: None }),
        (
            "end-session",
            NodeRequest::EndSession {
                rid: 6,
                session: 7,
                user: user("ann"),
                tenant: TenantId::new("demo").unwrap(),
                ticket: 1 << 100,
                made_ms: 1_767_225_600_000,
            },
        ),
        ("unknown", NodeRequest::Unknown(unknown())),
    ]
}

pub(super) fn node_replies() -> Vec<(&'static str, NodeReply)> {
    vec![
        ("done", NodeReply::Done { rid: 5, result: Ok(()) }),
        ("refused", NodeReply::Done { rid: 5, result: Err(refusal()) }),
        (
            "session-ended",
            NodeReply::SessionEnded {
                rid: 5,
                device: crate::presence::DevicePresence {
                    watches: vec![user("bob")],
                    ..Default::default()
                },
            },
        ),
        ("unsupported", NodeReply::Unsupported { kind: 99 }),
        ("unknown", NodeReply::Unknown(unknown())),
    ]
}

fn expected_transfer() -> crate::command::ExpectedTransfer {
    let unprojected = crate::Slot(7)..crate::Slot(9);
    crate::command::ExpectedTransfer { generation: 2, from: shard(), epoch: Epoch(4), unprojected }
}
