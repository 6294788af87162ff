//! Tests for stranded changes that conflict with newer ones. The main test is an exhaustive model:
//! a fork and its salvage must end in the same state as running the same requests in real-time
//! order.

use wire::change::{HistoryVisibility, JoinPolicy, RestrictionKind, Setting};

use super::amend::{delete, edit, react, read};
use super::freeze::freeze;
use super::open::{JOIN, set_policy};
use super::reactions::remove;
use super::restrictions::restrict;
use super::succession::{as_tenant_admin, assign};
use super::*;
use crate::log::LogFrame;
use crate::visibility::Viewer;

/// One region's copy of a group, driven as its shard owner would.
#[derive(Clone)]
struct Side {
    state: Conversation,
    log: Vec<Recorded>,
    epoch: u64,
    has_forks: bool,
    reads_conflicts: bool,
    batches: u64,
}

impl Side {
    /// Returns a group in which `ann` has sent message 1.
    fn new() -> Self {
        let (state, log) = (group(), Vec::new());
        let mut side =
            Self { state, log, epoch: 1, has_forks: false, reads_conflicts: true, batches: 0 };
        side.run("ann", send("first", "10"));
        side
    }

    fn successor(&self) -> Self {
        Self { epoch: 2, has_forks: true, ..self.clone() }
    }

    fn load(&mut self, needed: Option<RequiredMessage>) {
        if let Some(needed) = needed {
            let generation = self.state.messages_generation();
            self.state.load_message(generation, &needed, read(&self.log, &needed));
        }
    }

    fn commit(&mut self, change: Change) {
        self.state.apply(&change, at(self.epoch, change.ver)).unwrap();
        self.log.push(change.into());
    }

    fn run(&mut self, by: &str, command: impl Into<Command>) {
        let command = command.into();
        self.load(self.state.needs_message(&actor(by), &command));
        let context = DecisionContext { has_forks: self.has_forks, ..context(NOW, self.epoch) };
        if let Decision::Commit(changes) = self.state.decide(context, &actor(by), command, None) {
            changes.into_iter().for_each(|change| self.commit(change));
        }
    }

    /// Salvages from the start of the fork, with one batch per change.
    fn salvage(&mut self, stranded: &[Recorded]) {
        let mut messages = StrandedMessages::default();
        for change in stranded {
            self.batches += 1;
            let mut batch = Conflicts::new(at(1, self.batches));
            batch.track(change, &mut messages);
            if self.reads_conflicts && self.state.needs_conflicts(&batch) {
                self.log.iter().for_each(|change| batch.observe(change));
                self.state.load_conflicts(batch);
            }
            let first_seq = messages.first_seq();
            self.load(self.state.needs_message_to_recover(change, first_seq));
            if let Some(recovered) = self.state.recover(context(NOW, 2), change, None, first_seq) {
                self.commit(recovered);
            }
        }
    }

    fn message(&self, seq: u64) -> Message {
        let loaded = read(&self.log, &RequiredMessage { seq, user: None });
        loaded.change.unwrap().event.message().unwrap().clone()
    }

    /// Describes everything that the modelled requests can change.
    fn visible(&self) -> String {
        let mine = read(&self.log, &RequiredMessage { seq: 1, user: Some(user("ann")) });
        let roles: Vec<_> = self.state.members.iter().map(|(id, it)| (id, it.role)).collect();
        let mut settings = self.state.settings.list();
        settings.retain(|setting| *setting != Setting::Topic("".into()));
        let (body, pins) = (self.message(1).draft.body, &self.state.pins);
        let restricted =
            ["bob", "eve"].map(|name| self.state.restrictions.in_force(&user(name), NOW));
        format!("{body:?} {:?} {pins:?} {roles:?} {settings:?} {restricted:?}", mine.user_reactions)
    }
}

/// Builds a request with the given id that sets one subject to one of two values.
type Request = fn(&str, bool) -> Command;

fn members(add: &[&str], remove: &[&str], roles: &[(&str, Role)]) -> Command {
    let users = |names: &[&str]| names.iter().map(|name| user(name)).collect();
    let roles = roles.iter().map(|(name, role)| (user(name), *role)).collect();
    UserCommand::change_members(users(add), users(remove), roles).into()
}

const REQUESTS: [Request; 10] = [
    |_, on| restrict("bob", on.then_some(RestrictionKind::Mute)),
    |_, on| restrict("eve", on.then_some(RestrictionKind::Ban)),
    |id, on| if on { react(id, 1, "👍", true) } else { remove(id, "👍", None) },
    |id, on| if on { react(id, 1, "👍", true) } else { remove(id, "👍", Some("ann")) },
    |id, on| edit(id, 1, if on { "20" } else { "30" }),
    |id, on| react(id, 1, "👍", on),
    |_, on| UserCommand::Pin { seq: 1, pinned: on }.into(),
    |_, on| if on { members(&["eve"], &[], &[]) } else { members(&[], &["eve"], &[]) },
    |_, on| members(&[], &[], &[("bob", if on { Role::Admin } else { Role::Member })]),
    |_, on| {
        UserCommand::ChangeSettings(vec![Setting::Topic(if on { "tea" } else { "" }.into())]).into()
    },
];

/// Explores every sequence of three stranded requests, with an optional newer request before and
/// after a first salvage that is interrupted at any point. Returns the number of runs whose result
/// differs from sequential execution. `mutate` may break the successor.
fn violations(request: Request, mutate: impl Fn(&mut Side)) -> usize {
    let (base, mut violations) = (Side::new(), 0);
    let options = [None, Some(false), Some(true)];
    for values in 0..8 {
        let mut lost = base.clone();
        (0..3).for_each(|n| lost.run("ann", request(&format!("l{n}"), (values >> n) & 1 == 1)));
        let stranded = &lost.log[base.log.len()..];
        for interrupted in 0..=stranded.len() {
            for (early, late) in options.into_iter().flat_map(|a| options.map(|b| (a, b))) {
                let (mut expected, mut survivor) = (lost.clone(), base.successor());
                mutate(&mut survivor);
                for (id, value, until) in [("a", early, interrupted), ("b", late, stranded.len())] {
                    if let Some(value) = value {
                        expected.run("ann", request(id, value));
                        survivor.run("ann", request(id, value));
                    }
                    survivor.salvage(&stranded[..until]);
                }
                violations += usize::from(survivor.visible() != expected.visible());
            }
        }
    }
    violations
}

#[test]
fn a_fork_and_its_salvage_end_like_sequential_execution() {
    assert_eq!(REQUESTS.map(|request| violations(request, |_| {})), [0; 10]);
}

#[test]
fn a_salvage_that_ignores_newer_changes_is_caught() {
    let caught = REQUESTS.map(|it| violations(it, |side| side.reads_conflicts = false) > 0);
    // Restrictions and settings carry their own position.
    assert_eq!(caught, [false, false, true, true, true, true, true, true, true, false]);
}

#[test]
fn a_successor_that_does_not_commit_requests_without_effect_is_caught() {
    let caught = REQUESTS.map(|it| violations(it, |side| side.has_forks = false) > 0);
    // Edits and reactions are always committed.
    assert_eq!(caught, [true, true, false, false, false, false, true, true, true, true]);
}

/// Returns whether a freeze after the fork loses a request from before it. `recover` gets the frozen
/// survivor and the stranded changes.
fn is_lost_by_freeze(
    by: &str,
    request: &Command,
    recover: impl Fn(&mut Side, &[Recorded]),
) -> bool {
    let mut lost = Side::new();
    lost.run("ann", set_policy(JoinPolicy::Open));
    let (mut survivor, fork) = (lost.successor(), lost.log.len());
    lost.run(by, request.clone());
    survivor.run("app:", freeze(true));
    recover(&mut survivor, &lost.log[fork..]);
    lost.run("app:", freeze(true));
    (survivor.visible(), survivor.state.head_seq) != (lost.visible(), lost.state.head_seq)
}

#[test]
fn a_freeze_does_not_stop_the_salvage_of_earlier_changes() {
    let mut requests = Vec::from(REQUESTS.map(|request| ("ann", request("l", true))));
    let leave = UserCommand::Leave { barred: Vec::new() };
    requests.extend([("bob", send("l", "promise")), ("eve", JOIN.into()), ("ann", leave.into())]);
    for (by, request) in requests {
        assert!(!is_lost_by_freeze(by, &request, Side::salvage), "{request:?}");
        // The mutant authorizes the request again.
        assert!(
            is_lost_by_freeze(by, &request, |side, _| side.run(by, request.clone())),
            "{request:?}"
        );
    }
}

#[test]
fn a_stranded_freeze_applies_unless_it_was_lifted_since() {
    for is_lifted in [false, true] {
        let mut lost = Side::new();
        let mut survivor = lost.successor();
        lost.run("app:", freeze(true));
        if is_lifted {
            survivor.run("app:", freeze(false));
        }
        survivor.salvage(&lost.log[1..]);
        assert!(survivor.state.settings.has_value(&Setting::Frozen(!is_lifted)));
    }
}

#[test]
fn only_the_superseded_part_of_a_membership_change_is_dropped() {
    let mut lost = Side::new();
    let mut survivor = lost.successor();
    lost.run("ann", members(&["dan", "eve"], &["bob"], &[]));
    survivor.run("ann", members(&["bob", "fay"], &["eve"], &[]));
    survivor.salvage(&lost.log[1..]);
    let names: Vec<&str> = survivor.state.members.keys().map(UserId::as_str).collect();
    assert_eq!(names, ["ann", "bob", "dan", "fay"]);
}

#[test]
fn a_user_who_became_the_owner_by_succession_does_not_escape_a_stranded_ban_or_removal() {
    let removals = |name| {
        let ban = restrict(name, Some(RestrictionKind::Ban));
        [
            ("ann", ban),
            ("ann", members(&[], &[name], &[])),
            (name, UserCommand::Leave { barred: Vec::new() }.into()),
        ]
    };
    let mut base = Side::new();
    base.run("ann", members(&["cid", "dan"], &[], &[]));
    for first in removals("bob") {
        for second in removals("cid") {
            let mut expected = base.clone();
            expected.run(first.0, first.1.clone());
            expected.run(second.0, second.1);
            let stranded = expected.log[base.log.len()..].to_vec();
            expected.run("ann", UserCommand::Leave { barred: Vec::new() });
            for interrupted in 0..=stranded.len() {
                let mut survivor = base.successor();
                survivor.salvage(&stranded[..interrupted]);
                survivor.run("ann", UserCommand::Leave { barred: Vec::new() });
                survivor.salvage(&stranded);
                survivor.salvage(&stranded);
                assert_eq!(survivor.visible(), expected.visible(), "{stranded:?}");
            }
        }
    }
}

#[test]
fn a_stranded_change_by_a_tenant_admin_keeps_its_authority() {
    let mut lost = Side::new();
    let mut survivor = lost.successor();
    lost.run("bob", as_tenant_admin(assign("eve", Role::Owner), &[]));
    lost.run("bob", as_tenant_admin(assign("ann", Role::Member), &[]));
    survivor.salvage(&lost.log[1..]);
    assert_eq!(survivor.state.members[&user("ann")].role, Role::Member);
    assert_eq!(survivor.visible(), lost.visible());
}

#[test]
fn a_stranded_succession_skips_an_heir_who_has_been_muted_since() {
    let mut lost = Side::new();
    lost.run("ann", members(&["bot:1", "cid"], &[], &[]));
    let mut survivor = lost.successor();
    lost.run("ann", UserCommand::Leave { barred: Vec::new() });
    survivor.run("ann", restrict("bob", Some(RestrictionKind::Mute)));
    survivor.salvage(&lost.log[2..]);
    let roles: Vec<Role> = survivor.state.members.values().map(|member| member.role).collect();
    assert_eq!(roles, [Role::Member, Role::Member, Role::Owner]);
}

#[test]
fn a_demotion_beside_a_muted_owner_and_the_departure_of_its_heir_merge_in_either_order() {
    let mut base = Side::new();
    base.run("ann", members(&["cid", "dan"], &[], &[("bob", Role::Owner)]));
    base.run("ann", restrict("bob", Some(RestrictionKind::Mute)));
    let demotion = ("ann", members(&[], &[], &[("ann", Role::Member)]));
    let departure = ("cid", Command::from(UserCommand::Leave { barred: Vec::new() }));
    // Once `ann` is an ordinary member, she is the senior one.
    for (stranded, later, heir) in [(&demotion, &departure, "dan"), (&departure, &demotion, "ann")]
    {
        let (mut lost, mut survivor) = (base.clone(), base.successor());
        lost.run(stranded.0, stranded.1.clone());
        survivor.run(later.0, later.1.clone());
        survivor.salvage(&lost.log[base.log.len()..]);
        assert!(!survivor.state.members.contains_key(&user("cid")));
        assert_eq!(survivor.state.members[&user(heir)].role, Role::Owner);
    }
}

#[test]
fn a_newer_edit_supersedes_the_authors_deletion_but_not_a_moderators() {
    for (deleter, is_deleted) in [("bob", false), ("ann", true)] {
        let mut lost = Side::new();
        lost.run("bob", send("second", "rude"));
        let mut survivor = lost.successor();
        lost.run(deleter, delete("d", 2));
        survivor.run("bob", edit("e", 2, "ruder"));
        survivor.salvage(&lost.log[2..]);
        assert_eq!(survivor.message(2).is_deleted(), is_deleted, "deleted by {deleter}");
    }
}

#[test]
fn a_stranded_reply_follows_its_stranded_root_to_the_new_seq() {
    for is_root_resent in [false, true] {
        let mut lost = Side::new();
        let mut survivor = lost.successor();
        lost.run("ann", send("root", "question"));
        let reply = Draft { reply_to: Some(2), thread: Some(2), ..draft("reply", "answer") };
        lost.run("bob", UserCommand::Send(reply));
        survivor.run("bob", send("other", "meanwhile"));
        if is_root_resent {
            survivor.run("ann", send("root", "question"));
        }
        survivor.salvage(&lost.log[1..]);
        let Message { draft, reply_no, .. } = survivor.message(4);
        assert_eq!((draft.thread, draft.reply_to, reply_no), (Some(3), Some(3), Some(1)));
    }
}

#[test]
fn stranded_amendments_find_a_message_from_before_the_fork_and_one_resent_before_a_takeover() {
    let mut lost = Side::new();
    let mut survivor = lost.successor();
    lost.run("bob", send("second", "helo"));
    lost.run("ann", edit("e-1", 1, "older"));
    lost.run("bob", edit("e-2", 2, "hello"));
    survivor.run("ann", send("other", "meanwhile"));
    survivor.run("bob", send("second", "helo"));
    survivor.state = Conversation::load(survivor.state.id(), rows_of(&survivor.state));
    let mut messages = StrandedMessages::default();
    let mut batch = Conflicts::new(at(1, 1));
    lost.log[1..].iter().for_each(|change| batch.track(change, &mut messages));
    survivor.log[1..].iter().for_each(|change| batch.observe(change));
    survivor.state.load_conflicts(batch);
    let target = |change| survivor.state.needs_message_to_recover(change, messages.first_seq());
    assert_eq!([2, 3].map(|n| target(&lost.log[n]).map(|it| it.seq)), [Some(1), Some(3)]);
}

#[test]
fn a_stranded_message_and_its_edits_are_replayed_with_their_final_content() {
    for (last, text) in [(edit("last", 1, "30"), "30"), (delete("last", 1), "")] {
        let mut lost = Side::new();
        lost.run("ann", edit("e", 1, "20"));
        lost.run("ann", last);
        let changes = lost.log.clone();
        let frame =
            LogFrame { epoch: Epoch(1), slot: Slot(7), ts_ms: NOW, changes, receipts: vec![] };
        let mut revisions = FinalRevisions::default();
        revisions.observe(&frame);
        let frames = [0, 1, 2].map(|n| revisions.frame_after(&lost.log[n]));
        assert_eq!(frames, [Some(frame.at()), Some(frame.at()), None]);
        let replayed = |n: usize| FinalRevisions::apply(&frame, lost.log[n].clone().into_change());
        assert_eq!(replayed(0).unwrap().event.message().unwrap().draft.body.text(), Some(text));
        match replayed(1).unwrap().event {
            Event::Revised(edit) => assert_eq!(edit.message.draft.body.text(), Some("30")),
            Event::Scrubbed(removal) => assert_eq!((text, removal.rows.len()), ("", 1)),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_stranded_deletion_releases_the_files_of_a_message_that_is_recovered_as_deleted() {
    let mut lost = Side::new();
    let mut survivor = lost.successor();
    let attachments = vec![wire::message::Attachment::unresolved("med_1")];
    lost.run("bob", UserCommand::Send(Draft { attachments, ..draft("picture", "") }));
    lost.run("bob", delete("d", 2));
    let event = Event::Message(lost.message(2));
    survivor.salvage(&[Change { event, ..*lost.log[1] }.into(), lost.log[2].clone()]);
    assert!(matches!(&survivor.log[2].event, Event::Revised(it) if it.detached == ["med_1"]));
}

#[test]
fn a_recovered_message_is_withheld_from_those_who_joined_since_if_history_is_hidden() {
    let mut lost = Side::new();
    let hidden = Setting::HistoryVisibility(HistoryVisibility::Joined);
    lost.run("ann", UserCommand::ChangeSettings(vec![hidden]));
    let mut survivor = lost.successor();
    lost.run("ann", send("second", "secret"));
    survivor.run("ann", members(&["eve"], &[], &[]));
    survivor.salvage(&lost.log[2..]);
    let sees = |name| Viewer::member(&user(name)).notices(&survivor.message(2));
    assert_eq!(["ann", "bob", "eve"].map(sees), [true, true, false]);
}

#[test]
fn a_stranded_removal_outlasts_its_requesters_role_but_an_addition_only_their_departure() {
    for (by, request, is_added) in [
        ("bob", UserCommand::Leave { barred: Vec::new() }.into(), true),
        ("ann", members(&[], &["bob"], &[]), false),
        ("ann", members(&[], &[], &[("bob", Role::Member)]), false),
        ("ann", restrict("bob", Some(RestrictionKind::Mute)), false),
    ] {
        let mut lost = Side::new();
        lost.run("ann", members(&["cid"], &[], &[("bob", Role::Admin)]));
        let mut survivor = lost.successor();
        lost.run("bob", members(&["eve"], &["cid"], &[]));
        survivor.run(by, request.clone());
        survivor.salvage(&lost.log[2..]);
        let is_member = |name| survivor.state.members.contains_key(&user(name));
        assert_eq!(["cid", "eve"].map(is_member), [false, is_added], "{request:?}");
    }
}

#[test]
fn a_stranded_join_is_recovered_only_while_the_group_is_open() {
    for policy in [JoinPolicy::Open, JoinPolicy::Invite] {
        let mut lost = Side::new();
        let mut survivor = lost.successor();
        lost.run("ann", set_policy(JoinPolicy::Open));
        lost.run("eve", JOIN);
        survivor.run("ann", set_policy(policy));
        survivor.salvage(&lost.log[1..]);
        assert_eq!(survivor.state.members.contains_key(&user("eve")), policy == JoinPolicy::Open);
    }
}

#[test]
fn revoking_all_invites_includes_stranded_ones() {
    let mut lost = Side::new();
    let mut survivor = lost.successor();
    let key = [1; 16];
    lost.run("ann", UserCommand::Invite { key, max_uses: None, ttl_ms: 60_000, generation: 1 });
    survivor.run("ann", UserCommand::RevokeInvites { key: None });
    survivor.salvage(&lost.log[1..]);
    survivor.run("eve", UserCommand::Join { key });
    assert!(!survivor.state.members.contains_key(&user("eve")));
}

#[test]
fn membership_notes_from_the_lost_side_yield_to_newer_ones_with_lower_vers() {
    let conversation = group().id();
    let since = |epoch, ver| StreamPosition { epoch: Epoch(epoch), ver };
    let joined = |epoch, at_ver| MeshCommand::NoteJoined {
        conversation,
        name: None,
        joined_seq: 1,
        at_ver,
        since: since(epoch, at_ver),
    };
    let left = MeshCommand::NoteLeft { conversation, at_ver: 10, since: since(1, 10) };
    let key = ConversationId::user_key(&actor("bob").tenant, &user("bob"));
    let mut base = Side::new();
    (base.state, base.log) = (Conversation::empty(id(ConversationKind::User, key)), Vec::new());
    base.run("bob", joined(1, 1));
    let membership =
        |side: &Side| side.state.inbox.get(&conversation).map(|it| (it.joined, it.at_ver));

    let (mut lost, mut survivor) = (base.clone(), base.successor());
    lost.run("bob", left);
    survivor.run("bob", joined(2, 6));
    assert_eq!(membership(&survivor), Some((true, 1)), "the membership was only restated");

    // This stream has applied the note from the lost side.
    lost.run("bob", joined(2, 6));
    assert_eq!(membership(&lost), Some((true, 6)));
}
