//! Generates the table of who sees which event, by applying [`sight`] to examples.

use wire::change::{
    Change, Closed, Created, Event, Expired, Followed, InvitesChanged, MembersChanged, Message,
    Pinned, Reacted, Revised, Role, SettingsChanged,
};
use wire::codec::UnknownFields;
use wire::message::Draft;
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, RegionId, ShardId, TenantId,
    UserId, ZoneId,
};

use super::{Sight, Viewer, sight, withheld};

const PAGE: &str = "../../../docs/reference/permissions.md";
const MARKER: &str = "<!-- events -->";

#[test]
fn the_reference_has_the_current_table() {
    let (page, table) = (std::fs::read_to_string(PAGE).unwrap(), format!("\n\n{}\n", table()));
    let mut parts: Vec<&str> = page.split(MARKER).collect();
    if std::env::var_os("HEARTH_BLESS").is_some() {
        parts[1] = &table;
        std::fs::write(PAGE, parts.join(MARKER)).unwrap();
    }
    assert_eq!(parts[1], table, "run this test with HEARTH_BLESS=1 to update the page");
}

fn table() -> String {
    let [ann, bob, newcomer] = ["ann", "bob", "newcomer"].map(user);
    let (group, channel) = (ConversationKind::Group, ConversationKind::Channel);
    let blocked = std::slice::from_ref(&ann);
    let viewers = [
        ("Ann, in a group", group, Viewer::member(&ann)),
        ("Another member", group, Viewer::member(&bob)),
        (
            "Joined later, history hidden",
            group,
            Viewer { first_seq: 5, ..Viewer::member(&newcomer) },
        ),
        ("Has blocked Ann", group, Viewer { blocked, ..Viewer::member(&bob) }),
        ("Ann, in a channel", channel, Viewer::member(&ann)),
        ("Another reader", channel, Viewer::member(&bob)),
    ];
    let titles = viewers.map(|(title, ..)| title).join(" | ");
    let mut table = format!("| Change | {titles} |\n|---|{}\n", "---|".repeat(viewers.len()));
    for (title, mut change) in examples(&newcomer) {
        let cells = viewers.map(|(_, kind, viewer)| {
            change.conversation.kind = kind;
            label(sight(&viewer, &change))
        });
        table += &format!("| {title} | {} |\n", cells.join(" | "));
    }
    table
}

fn label(sight: Sight) -> &'static str {
    match sight {
        Sight::Nothing => "nothing",
        Sight::Placeholder => "`ver` only",
        Sight::Whole => "yes",
        Sight::Redacted { .. } => "without hidden pins",
        Sight::Deleted => "as deleted",
        Sight::Folded => "folded",
        Sight::Count => "count only",
        Sight::Joined(_) => "joined",
        Sight::Left => "left",
        Sight::OwnRole(_) => "own role",
    }
}

fn examples(newcomer: &UserId) -> Vec<(&'static str, Change)> {
    let tenant = TenantId::new("demo").unwrap();
    let as_admin = || vec![(user("ann"), Role::Admin)];
    let created = Created {
        tenant: tenant.clone(),
        name: None,
        by: user("ann"),
        members: as_admin(),
        follows_members: false,
    };
    let recovered = Message { withheld_from: withheld::add(None, &[newcomer]), ..message(7) };
    let settings = SettingsChanged { by: user("ann"), settings: Vec::new(), recovered_from: None };
    let invites = InvitesChanged { by: user("ann"), invites: Vec::new(), revokes_all: true };
    let expired = Expired { first_seq: 2, detached: Vec::new(), pins: Some(vec![3]), after_ver: 0 };
    let followed = Followed { user: user("ann"), root: 7, from_seq: 8, is_root_recovered: false };
    vec![
        ("Ann creates the conversation alone", change(Event::Created(created))),
        ("An old message of Ann", sent(3)),
        ("A new message of Ann", sent(7)),
        ("An old message of Ann is recovered after a failover", change(Event::Message(recovered))),
        ("Ann edits or deletes an old message", revised(3, None)),
        ("Ann edits or deletes a new message", revised(7, None)),
        ("Ann reacts to an old message", reacted(3, 1)),
        ("Ann reacts to a new message", reacted(7, 1)),
        ("Ann is the 101st to react", reacted(7, 101)),
        ("An old message is pinned", pinned(3, vec![3])),
        ("A new message is pinned", pinned(7, vec![3, 7])),
        ("Ann follows a thread", change(Event::Followed(followed))),
        ("Ann is added", members(|changed| changed.added = as_admin())),
        ("Ann gets another role", members(|changed| changed.roles = as_admin())),
        ("Ann leaves, or is removed or banned", members(|it| it.removed = vec![user("ann")])),
        ("The name, topic or a policy changes", change(Event::SettingsChanged(settings))),
        ("An invite link is created or revoked", change(Event::InvitesChanged(invites))),
        ("Messages expire", change(Event::Expired(expired))),
        ("The conversation is erased", change(Event::Closed(Closed { tenant }))),
    ]
}

pub(super) fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

fn request_id() -> ClientMsgId {
    ClientMsgId::new("c").unwrap()
}

pub(super) fn change(event: Event) -> Change {
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
    let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
    Change { conversation, ver: 9, epoch: Epoch(1), ts_ms: 1, event }
}

pub(super) fn message(seq: u64) -> Message {
    Message {
        seq,
        sender: user("ann"),
        device: None,
        draft: Draft::text(request_id(), "hello"),
        recovered: false,
        reply_no: None,
        withheld_from: None,
        revision: None,
        unknown: UnknownFields::default(),
    }
}

pub(super) fn sent(seq: u64) -> Change {
    change(Event::Message(message(seq)))
}

pub(super) fn revised(seq: u64, pins: Option<Vec<u64>>) -> Change {
    change(Event::Revised(Revised {
        message: message(seq),
        sent_ver: 1,
        sent_epoch: Epoch(1),
        sent_ts_ms: 1,
        client_msg_id: request_id(),
        fingerprint: 0,
        pins,
        detached: Vec::new(),
        recovered_from: None,
        added_mentions: 0,
    }))
}

pub(super) fn pinned(seq: u64, pins: Vec<u64>) -> Change {
    change(Event::Pinned(Pinned {
        seq,
        by: user("ann"),
        pinned: true,
        pins,
        author: user("ann"),
        sent_as: request_id(),
        recovered_from: None,
    }))
}

pub(super) fn reacted(seq: u64, count: u32) -> Change {
    change(Event::Reacted(Reacted {
        seq,
        by: user("ann"),
        emoji: "👍".into(),
        active: true,
        count,
        client_msg_id: request_id(),
        fingerprint: 0,
        author: user("ann"),
        sent_as: request_id(),
        recovered_from: None,
        generation: 0,
        removed: None,
    }))
}

pub(super) fn members(edit: impl FnOnce(&mut MembersChanged)) -> Change {
    let mut changed = MembersChanged {
        by: user("owner"),
        added: Vec::new(),
        removed: Vec::new(),
        roles: Vec::new(),
        head_seq: 7,
        member_count: 4,
        invite: None,
        authority: wire::change::Authority::Member,
        restated: Vec::new(),
        recovered_from: None,
        restriction: None,
    };
    edit(&mut changed);
    change(Event::MembersChanged(changed))
}
