//! Tests for the state that a failover and its salvage leave behind.

mod cold;

use std::time::Duration;

use conversation::log::LogFrame;
use conversation::projection::project_all;
use hearth_core_region::FailoverReport;
use wire::change::{Event, RestrictionKind, Role, Setting};
use wire::command::{Actor, Amendment, Answer, Draft, Query, UserCommand};
use wire::signal::Signal;
use wire::stream::ToOwner;
use wire::{ClientMsgId, ConversationId, RegionId, ShardId, Slot};

use super::amendments::{amend, edit, react};
use super::edge::{Edge, actor, newest, send, user};
use super::failover::{start_three_regions, wait_replicated};
use super::harness::{DEADLINE, Harness, node};
use super::notes::wait_for_inbox;

const HOME: RegionId = RegionId(1);
const AWAY: RegionId = RegionId(2);

/// A single-region group with one message, whose home region is about to be lost.
struct Outage {
    harness: Harness,
    shard: ShardId,
    edge: Edge,
    group: ConversationId,
    /// The group's owner.
    ann: Actor,
}

impl Outage {
    /// Cuts replication to the successor, so that all further changes are stranded. The home region
    /// still renews its lease through the third region.
    async fn start() -> Self {
        Self::start_after(Vec::new()).await
    }

    /// Like [`Outage::start`], but first runs these commands as the group's owner.
    async fn start_after(commands: Vec<UserCommand>) -> Self {
        let (mut harness, shard) = start_three_regions().await;
        let edge = harness.edge(&node("r2/edge/1"));
        let (ann, group) = (actor("local", "ann"), edge.group_in(shard));
        edge.create(&ann, group, &["bob"]).await;
        edge.send(&ann, group, "first", "x").await;
        for command in commands {
            edge.request(&ann, group, command).await.unwrap();
        }
        wait_for_inbox(&edge, "local", ann.user.as_str(), group, true).await;
        wait_replicated(&harness, "r1/core/1", shard, AWAY).await;
        harness.simulated().cut(HOME, AWAY);
        Self { harness, shard, edge, group, ann }
    }

    async fn run(
        &self,
        by: &Actor,
        id: ConversationId,
        commands: impl IntoIterator<Item = UserCommand>,
    ) {
        for command in commands {
            self.edge.request(by, id, command).await.unwrap();
        }
    }

    /// Kills the home region's core and fails over before any other core has detected that.
    async fn fail_over(&mut self) -> FailoverReport {
        self.harness.kill(&node("r1/core/1"));
        self.harness.cores[&node("r2/core/1")].core.fail_over(HOME, true).await.unwrap()
    }

    async fn replicate_stranded_rows(&self) {
        let store = self.harness.store(AWAY);
        let log = self.harness.store(HOME).read_log(self.shard, Slot(0), 1_000).await.unwrap();
        let frames: Vec<_> = log.iter().map(|row| LogFrame::from_row(row).unwrap()).collect();
        store.project(self.shard, project_all(&frames)).await.unwrap();
    }

    /// Replicates the rows of the stranded changes, and then lets the salvage run to its end.
    async fn salvage(&self) {
        self.replicate_stranded_rows().await;
        let store = self.harness.store(AWAY);
        self.harness.simulated().heal(HOME, AWAY);
        let closed = async {
            while !store.lease(self.shard).await.unwrap().forks.is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(DEADLINE, closed).await.expect("the fork is closed");
    }

    async fn query(&self, query: Query) -> Answer {
        self.edge.query(&self.ann, self.group, query).await.unwrap()
    }

    /// Sends a read receipt and waits until it is stored.
    async fn read(&self, by: &Actor, seq: u64) {
        let signal = Signal::Receipt { read: true, seq, private: false, away: false };
        let frame = ToOwner::Signal { actor: by.clone(), conversation: self.group, signal };
        let mut stream = self.edge.open(self.shard).await;
        stream.send_raw(frame.to_bytes()).await;
        let stored = async {
            while self.cursors(by).await != (Some(seq), seq) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(DEADLINE, stored).await.expect("the receipt is stored");
    }

    /// Returns a member's read and delivered seqs.
    async fn cursors(&self, of: &Actor) -> (Option<u64>, u64) {
        let answer = self.query(Query::Receipts { seq: None, since_ms: None }).await;
        let Answer::Receipts { members, .. } = answer else { panic!("{answer:?}") };
        let member = members.iter().find(|it| it.user_id == of.user).unwrap();
        (member.read_seq, member.delivered_seq)
    }

    /// Returns the read seq and the unread count of a member's inbox line.
    async fn unread(&self, of: &Actor) -> (u64, u64) {
        // The clock is paused, so this returns only after the projector has become idle.
        tokio::time::sleep(Duration::from_secs(2)).await;
        let store = self.harness.store(AWAY);
        let lines = store.inbox_lines(&of.user, &[self.group]).await.unwrap();
        let previews = store.inbox_previews(&of.user, &[], &lines).await.unwrap();
        let read_seq = lines[0].read_seq;
        (read_seq, lines[0].head_seq() - read_seq - u64::from(previews[0].uncounted))
    }

    /// Returns the events in the surviving log from the failover on, as they were delivered live.
    async fn events_since_fork(&self) -> Vec<Event> {
        let log = self.harness.store(AWAY).read_log(self.shard, Slot(0), 10_000).await.unwrap();
        let epoch = log.iter().map(|row| row.at.epoch).max();
        let rows = log.iter().filter(|row| Some(row.at.epoch) == epoch);
        let changes = rows.flat_map(|row| LogFrame::from_row(row).unwrap().changes);
        let changes = changes.filter(|it| it.conversation == self.group && Some(it.epoch) == epoch);
        changes.map(|change| change.event.clone()).collect()
    }

    /// Returns the seq, the number of replies, and the count and `me` of the reaction, for each
    /// message that has any.
    async fn annotations(&self) -> Vec<(u64, u32, Option<(u32, bool)>)> {
        let Answer::History { notes, .. } = self.query(newest(200)).await else { panic!("a page") };
        let notes = notes.iter();
        notes
            .map(|it| (it.seq, it.thread_replies, it.reactions.first().map(|it| (it.count, it.me))))
            .collect()
    }
}

fn reply(name: &str, root: u64) -> UserCommand {
    let draft = Draft::text(ClientMsgId::new(name).unwrap(), "x");
    UserCommand::Send(Draft { thread: Some(root), ..draft })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_before_the_failure_is_detected_reports_a_possible_loss() {
    let mut outage = Outage::start().await;
    outage.run(&outage.ann, outage.group, [send("lost", "x")]).await;
    let report = outage.fail_over().await;
    let estimate = report.shards.iter().find(|it| it.shard == outage.shard).unwrap();
    assert!(!report.planned && estimate.window_ms > Some(0), "{report:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reused_seq_inherits_nothing_from_the_lost_message() {
    let (mut outage, bob) = (Outage::start().await, actor("local", "bob"));
    let lost = [send("lost", "x"), react("r", 2), reply("t", 2)];
    outage.run(&outage.ann, outage.group, lost).await;
    outage.fail_over().await;
    outage.run(&bob, outage.group, [send("new", "x")]).await;
    outage.salvage().await;
    let recovered = (3, 1, Some((1, true)));
    assert_eq!(outage.annotations().await, [recovered]);

    outage.run(&bob, outage.group, [react("r", 2), reply("t", 2)]).await;
    assert_eq!(outage.annotations().await, [(2, 1, Some((1, false))), recovered]);
    let reactors = Query::Reactors { seq: 2, emoji: "👍".into(), after: None, limit: 9 };
    let expected = Answer::Reactors { users: vec![user("bob")], next: None };
    assert_eq!(outage.query(reactors).await, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranded_reaction_is_added_to_the_newer_ones() {
    let mut outage = Outage::start().await;
    outage.run(&outage.ann, outage.group, [react("r", 1)]).await;
    outage.fail_over().await;
    outage.run(&actor("local", "bob"), outage.group, [react("r", 1)]).await;
    outage.salvage().await;
    assert_eq!(outage.annotations().await, [(1, 0, Some((2, true)))]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stranded_replies_and_their_deletions_count_once() {
    let mut outage = Outage::start().await;
    let lost = [reply("t-1", 1), reply("t-2", 1), amend("d", 2, Amendment::Delete)];
    outage.run(&outage.ann, outage.group, lost).await;
    outage.fail_over().await;
    outage.run(&outage.ann, outage.group, [send("new", "x")]).await;
    outage.salvage().await;
    assert_eq!(outage.annotations().await, [(1, 1, None)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranded_deletion_is_recovered_although_its_row_arrived_first() {
    let mut outage = Outage::start().await;
    outage.run(&outage.ann, outage.group, [amend("d", 1, Amendment::Delete)]).await;
    outage.fail_over().await;
    outage.salvage().await;
    let answer = outage.query(Query::Changes { after_ver: 2, limit: 9 }).await;
    let Answer::Changes { changes, head_ver: 3 } = answer else { panic!("{answer:?}") };
    assert!(matches!(&changes[0].change.event, Event::Revised(it) if it.message.is_deleted()));
}

fn members(add: &[&str], remove: &[&str], roles: &[(&str, Role)]) -> UserCommand {
    let users = |names: &[&str]| -> Vec<_> { names.iter().map(|name| user(name)).collect() };
    let roles = roles.iter().map(|(name, role)| (user(name), *role)).collect();
    UserCommand::change_members(users(add), users(remove), roles)
}

/// Strands a ban, a removal, an addition and a topic by the admin `bob`, who then leaves or is the
/// subject of the owner's `later` command. Describes what the salvage recovers.
async fn recovered_from_admin(later: Option<UserCommand>) -> Vec<String> {
    let setup = members(&["cid", "dan"], &[], &[("bob", Role::Admin)]);
    let (mut outage, bob) = (Outage::start_after(vec![setup]).await, actor("local", "bob"));
    let kind = Some(RestrictionKind::Ban);
    let lost = [
        UserCommand::Restrict { user: user("cid"), kind, until_ms: None },
        members(&["eve"], &["dan"], &[]),
        UserCommand::ChangeSettings(vec![Setting::Topic("tea".into())]),
    ];
    outage.run(&bob, outage.group, lost).await;
    outage.fail_over().await;
    let by = if later.is_some() { &outage.ann } else { &bob };
    outage
        .run(by, outage.group, [later.unwrap_or(UserCommand::Leave { barred: Vec::new() })])
        .await;
    outage.salvage().await;
    let mut recovered = Vec::new();
    for event in outage.events_since_fork().await.iter().skip(1) {
        if let Event::MembersChanged(changed) = event {
            recovered.extend(changed.removed.iter().map(|user| format!("-{user}")));
            recovered.extend(changed.added.iter().map(|(user, _)| format!("+{user}")));
        } else if let Event::SettingsChanged(_) = event {
            recovered.push("topic".to_owned());
        }
    }
    recovered
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_changes_of_an_admin_who_has_left_are_recovered() {
    assert_eq!(recovered_from_admin(None).await, ["-cid", "-dan", "+eve", "topic"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_changes_of_a_removed_admin_are_recovered_without_their_grants() {
    let later = members(&[], &["bob"], &[]);
    assert_eq!(recovered_from_admin(Some(later)).await, ["-cid", "-dan", "topic"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ban_by_a_demoted_admin_removes_even_a_new_owner() {
    let later = members(&[], &[], &[("bob", Role::Member), ("cid", Role::Owner)]);
    assert_eq!(recovered_from_admin(Some(later)).await, ["-cid", "-dan", "topic"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_message_marks_nothing_newer_as_read_by_its_sender() {
    let (mut outage, bob) = (Outage::start().await, actor("local", "bob"));
    outage.run(&bob, outage.group, [send("lost", "x")]).await;
    outage.fail_over().await;
    outage.run(&outage.ann, outage.group, ["a", "b", "c"].map(|id| send(id, "x"))).await;
    outage.salvage().await;
    assert_eq!(outage.unread(&bob).await, (1, 3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranded_receipt_does_not_cover_reused_seqs() {
    let (mut outage, bob) = (Outage::start().await, actor("local", "bob"));
    outage.run(&outage.ann, outage.group, ["l-1", "l-2"].map(|id| send(id, "x"))).await;
    outage.read(&bob, 3).await;
    outage.fail_over().await;
    outage.run(&outage.ann, outage.group, ["a", "b", "c"].map(|id| send(id, "x"))).await;
    outage.salvage().await;
    assert_eq!(outage.unread(&bob).await, (1, 5));
    assert_eq!(outage.cursors(&bob).await, (Some(1), 1));
    outage.read(&bob, 2).await;
    outage.read(&bob, 3).await;
    assert_eq!(outage.unread(&bob).await, (3, 3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranded_receipt_neither_covers_new_messages_nor_masks_receipts_after_a_move() {
    let (mut outage, bob) = (Outage::start().await, actor("local", "bob"));
    outage.run(&outage.ann, outage.group, ["l-1", "l-2"].map(|id| send(id, "x"))).await;
    outage.read(&bob, 3).await;
    outage.fail_over().await;
    outage.salvage().await;
    outage.harness.add(&node("r1/core/1"));
    outage.harness.simulated().repair(HOME);
    let core = &outage.harness.cores[&node("r2/core/1")].core;
    let to = core.move_conversation(outage.group, AWAY).await.unwrap();
    assert_eq!(outage.unread(&bob).await, (1, 2));

    // The new owner has to look up the epoch of any message but the last.
    let signal = Signal::Receipt { read: true, seq: 2, private: false, away: false };
    let frame = ToOwner::Signal { actor: bob.clone(), conversation: outage.group, signal };
    let mut stream = outage.edge.open(to.shard).await;
    stream.send_raw(frame.to_bytes()).await;
    stream
        .query(Some(&bob), outage.group, Query::Receipts { seq: None, since_ms: None })
        .await
        .unwrap()
        .unwrap();
    assert_eq!(outage.unread(&bob).await, (2, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn text_that_was_replaced_in_the_lost_region_is_not_published_again() {
    let mut outage = Outage::start().await;
    let (ann, group) = (outage.ann.clone(), outage.group);
    outage.run(&ann, group, [send("a", "secret"), send("b", "secret")]).await;
    outage.run(&ann, group, [edit("e-1", 2, "secret 2"), edit("e-2", 3, "secret 2")]).await;
    // The final revisions are in a later page of the log.
    outage.run(&ann, group, (0..520).map(|n| react(&format!("r-{n}"), 1))).await;
    outage.run(&ann, group, [amend("d", 2, Amendment::Delete), edit("e-3", 3, "clean")]).await;
    outage.fail_over().await;
    outage.salvage().await;
    let events = outage.events_since_fork().await;
    let messages = events.iter().filter_map(|event| {
        if let Event::Revised(it) = event { Some(&it.message) } else { event.message() }
    });
    let texts: Vec<_> = messages.map(|it| (it.seq, it.draft.body.text().unwrap())).collect();
    assert_eq!(texts, [(2, ""), (3, "clean"), (3, "clean"), (2, ""), (3, "clean")]);
    let retry = outage.edge.request(&ann, group, send("a", "secret")).await;
    assert!(super::edge::ack(retry).duplicate);
}
