//! Tests for group settings and for leaving a group.

use wire::change::{JoinPolicy, PostPolicy, Setting, SettingsChanged};
use wire::command::Amendment;

use super::*;
use crate::projection::{SettingRow, project};

fn set(settings: Vec<Setting>) -> Command {
    UserCommand::ChangeSettings(settings).into()
}

fn changed(decision: &Decision) -> &SettingsChanged {
    match decision {
        Decision::Commit(changes) => match &changes[0].event {
            Event::SettingsChanged(changed) => changed,
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

#[test]
fn admins_can_change_settings_and_only_effective_changes_are_reported() {
    let mut group = group();
    let requested = vec![
        Setting::Topic("green".into()),
        Setting::Name("tea".into()),
        Setting::PostPolicy(PostPolicy::All),
        Setting::Name("Tee".into()),
    ];
    assert_eq!(code(run(&mut group, "bob", set(requested.clone()))), ErrorCode::Forbidden);
    let decision = run(&mut group, "ann", set(requested.clone()));
    let expected = [Setting::Name("Tee".into()), Setting::Topic("green".into())];
    assert_eq!(
        changed(&decision).settings,
        expected,
        "the last value wins and unchanged settings are omitted"
    );
    let view = group.view(REGION, None, None);
    assert_eq!((view.name.as_deref(), view.settings), (Some("Tee"), expected.to_vec()));
    let again = run(&mut group, "ann", set(requested));
    assert_eq!(again, Decision::AlreadyApplied(Outcome::View { created: false }));
    assert_eq!(group.head_ver(), 2);
}

#[test]
fn invalid_settings_are_rejected() {
    let mut group = group();
    for (setting, expected) in [
        (Setting::Name("".into()), ErrorCode::BadRequest),
        (Setting::Topic("a\u{202e}b".into()), ErrorCode::BadRequest),
        (Setting::Topic("x".repeat(1_025).into()), ErrorCode::TooLarge),
        (Setting::Unknown(Unknown::new(99, &b"x"[..])), ErrorCode::UnknownType),
    ] {
        assert_eq!(code(run(&mut group, "ann", set(vec![setting]))), expected);
    }
    assert_eq!(code(run(&mut group, "ann", set(vec![]))), ErrorCode::BadRequest);
    let topic = || set(vec![Setting::Topic("x".into())]);
    assert_eq!(code(run(&mut group, "cat", topic())), ErrorCode::NotAMember);
}

#[test]
fn if_only_admins_may_post_members_can_react_but_not_send_or_edit() {
    let mut group = group();
    run(&mut group, "bob", send("b-1", "hello"));
    run(&mut group, "ann", set(vec![Setting::PostPolicy(PostPolicy::Admins)]));
    assert_eq!(code(run(&mut group, "bob", send("b-2", "no"))), ErrorCode::Forbidden);
    let amend = |name: &str, amendment| UserCommand::Amend {
        client_msg_id: ClientMsgId::new(name).unwrap(),
        seq: 1,
        amendment,
    };
    let edit = amend("e-1", Amendment::Edit(draft("e-1", "no").into()));
    assert_eq!(code(run(&mut group, "bob", edit)), ErrorCode::Forbidden);
    assert_eq!(ack(&run(&mut group, "bob", send("b-1", "hello"))).seq, 1, "a retry of a send");
    let react = amend("r-1", Amendment::React { emoji: "👍".into(), active: true });
    assert_eq!(ack(&run(&mut group, "bob", react)).ver, 4);
    assert_eq!(ack(&run(&mut group, "ann", send("a-1", "news"))).seq, 2);
    run(&mut group, "ann", set(vec![Setting::PostPolicy(PostPolicy::All)]));
    assert_eq!(ack(&run(&mut group, "bob", send("b-2", "yes"))).seq, 3);
}

/// Returns the setting rows that these changes project to.
fn rows(changes: &[Change]) -> Vec<SettingRow> {
    let changes = changes.iter().cloned().map(Recorded::from).collect();
    let (epoch, slot) = (Epoch(1), Slot(1));
    let frame = crate::log::LogFrame { epoch, slot, ts_ms: NOW, changes, receipts: vec![] };
    project(&frame).iter().filter_map(|row| row.read::<SettingRow>()).collect()
}

#[test]
fn only_a_rename_changes_the_time_at_which_a_group_was_named() {
    let (mut group, mut log) = (group(), Vec::new());
    assert_eq!(group.outline(REGION).named_ms, NOW);
    for (now_ms, setting) in
        [(NOW + 5, Setting::Name("Tee".into())), (NOW + 9, Setting::Topic("green".into()))]
    {
        let decision = group.decide(context(now_ms, 1), &actor("ann"), set(vec![setting]), None);
        let Decision::Commit(changes) = decision else { panic!("{decision:?}") };
        group.apply(&changes[0], at(1, changes[0].ver)).unwrap();
        log.extend(changes);
    }
    assert_eq!(group.outline(REGION).named_ms, NOW + 5);
    let loaded = LoadedConversation { settings: rows(&log), ..LoadedConversation::default() };
    assert_eq!(loaded.named_ms(), NOW + 5);
}

#[test]
fn a_reloaded_group_keeps_its_settings() {
    let mut group = group();
    let mut log = Vec::new();
    for settings in [
        vec![Setting::Name("Tee".into()), Setting::PostPolicy(PostPolicy::Admins)],
        vec![Setting::JoinPolicy(JoinPolicy::Link), Setting::Name("Tea".into())],
    ] {
        let Decision::Commit(changes) = run(&mut group, "ann", set(settings)) else { panic!() };
        log.extend(changes);
    }
    let head = crate::projection::HeadRow {
        conversation: group.id(),
        head_ver: 3,
        epoch: Epoch(1),
        ts_ms: NOW,
        at: at(1, 1),
    };
    let loaded =
        LoadedConversation { head: Some(head), settings: rows(&log), ..Default::default() };
    let loaded = Conversation::load(group.id(), loaded);
    assert_eq!(loaded.outline(REGION).settings, group.outline(REGION).settings);
    assert_eq!(loaded.outline(REGION).name.as_deref(), Some("Tea"));
}

#[test]
fn a_stranded_setting_is_recovered_unless_it_was_set_again_since() {
    let mut group = group();
    let stranded = |ver, settings| Change {
        conversation: id(ConversationKind::Group, [7; 16]),
        ver,
        epoch: Epoch(1),
        ts_ms: NOW,
        event: Event::SettingsChanged(SettingsChanged {
            by: user("ann"),
            settings,
            recovered_from: None,
        }),
    };
    // The region is lost, and the next owner receives a different topic.
    let topic = set(vec![Setting::Topic("new".into())]);
    let Decision::Commit(changes) = group.decide(context(NOW, 2), &actor("ann"), topic, None)
    else {
        panic!("committed")
    };
    group.apply(&changes[0], at(2, 5)).unwrap();
    let old = vec![Setting::Name("first".into()), Setting::Topic("old".into())];
    for stranded in [stranded(2, old), stranded(3, vec![Setting::Name("second".into())])] {
        let recovered = group.recover(context(NOW, 2), &stranded, None, u64::MAX).unwrap();
        group.apply(&recovered, at(2, 6)).unwrap();
    }
    let view = group.outline(REGION);
    assert_eq!(view.name.as_deref(), Some("second"), "both were stranded, and the later one wins");
    assert!(view.settings.contains(&Setting::Topic("new".into())));
    let duplicate = stranded(3, vec![Setting::Name("second".into())]);
    assert_eq!(
        group.recover(context(NOW, 2), &duplicate, None, u64::MAX),
        None,
        "the setting was already recovered"
    );
}

#[test]
fn leaving_removes_the_member_and_the_group_keeps_an_owner() {
    let mut group = group();
    run(&mut group, "ann", UserCommand::Leave { barred: Vec::new() });
    assert_eq!(
        code(run(&mut group, "ann", UserCommand::Leave { barred: Vec::new() })),
        ErrorCode::NotAMember
    );
    let members = group.view(REGION, None, None).members;
    assert_eq!((members.len(), members[0].role), (1, Role::Owner));
    let mut direct = Conversation::empty(id(
        ConversationKind::Direct,
        ConversationId::direct_key(&actor("ann").tenant, &user("ann"), &user("bob")),
    ));
    run(&mut direct, "ann", UserCommand::OpenDirect { with: user("bob") });
    assert_eq!(
        code(run(&mut direct, "ann", UserCommand::Leave { barred: Vec::new() })),
        ErrorCode::BadRequest
    );
}

#[test]
fn only_admins_mention_everyone_in_a_large_group() {
    let to_all = |name: &str| Draft { mentions: vec![UserId::everyone()], ..draft(name, "@all") };
    assert_eq!(ack(&run(&mut group(), "bob", UserCommand::Send(to_all("a")))).seq, 1);

    let mut large = Conversation::empty(id(ConversationKind::Group, [8; 16]));
    let others = (1..wire::limits::MENTION_ALL_MEMBERS).map(|n| user(&format!("u{n}")));
    // Ann is the author of every message that `run` loads.
    let members = others.chain([user("ann")]).collect();
    run(&mut large, "bob", UserCommand::create_group("hall", members));
    assert_eq!(code(run(&mut large, "ann", UserCommand::Send(to_all("a")))), ErrorCode::Forbidden);
    run(&mut large, "ann", send("b", "hello"));
    let amendment = Amendment::Edit(to_all("c").into());
    let edit = UserCommand::Amend { client_msg_id: to_all("c").client_msg_id, seq: 1, amendment };
    let decision = run(&mut large, "ann", edit);
    assert!(matches!(decision, Decision::Reject(refusal) if refusal.message.contains("everyone")));
    assert_eq!(ack(&run(&mut large, "bob", UserCommand::Send(to_all("d")))).seq, 2);
}

#[test]
fn the_id_that_mentions_everyone_cannot_be_a_member() {
    let mut group = Conversation::empty(id(ConversationKind::Group, [8; 16]));
    let create = UserCommand::create_group("tea", vec![UserId::everyone()]);
    assert_eq!(code(run(&mut group, "ann", create)), ErrorCode::BadRequest);
}

#[test]
fn a_group_is_created_with_its_settings_or_not_at_all() {
    let mut group = Conversation::empty(id(ConversationKind::Group, [7; 16]));
    let create = |setting| UserCommand::CreateGroup {
        follows_members: false,
        name: "tea".into(),
        members: Vec::new(),
        settings: vec![setting],
    };
    let invalid = create(Setting::Topic("\u{0}".into()));
    assert_eq!(code(run(&mut group, "ann", invalid)), ErrorCode::BadRequest);
    assert_eq!(group.head_ver(), 0);
    let joined = wire::change::HistoryVisibility::Joined;
    for _ in 0..2 {
        run(&mut group, "ann", create(Setting::HistoryVisibility(joined)));
        assert_eq!((group.head_ver(), group.history_visibility()), (2, joined));
    }
}
