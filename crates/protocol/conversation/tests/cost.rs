//! A performance regression test that does not depend on timing. Valgrind counts the instructions
//! and allocations of one fixed code path on a single thread.
//!
//! The path covers all the logic that runs for a message: parsing its JSON, encoding it for the
//! mesh, deciding, logging and projecting it, reading it from the feed, and serializing it for
//! clients. Tasks, sockets and the store are excluded; `hearth bench throughput` measures those.

#![allow(clippy::unwrap_used)]

use std::hint::black_box;
use std::io::Write as _;
use std::process::Command;

use hearth_conversation::log::LogFrame;
use hearth_conversation::moving::DecisionContext;
use hearth_conversation::projection::project;
use hearth_conversation::sequencer::{Conversation, Decision};
use hearth_conversation::shard::Starts;
use wire::change::{Event, Recorded};
use wire::client::event::{Envelope, MessagePayload};
use wire::client::request::{Request, RequestBody};
use wire::command::{Actor, UserCommand};
use wire::stream::ToOwner;
use wire::{
    ConversationId, ConversationKind, Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId,
};

/// Baseline per message in the test build on x86-64, and the allowed relative increase. The
/// instruction count varies with the compiler and processor. Update the baseline when a change
/// justifies its cost.
const INSTRUCTIONS: (f64, f64) = (110_000.0, 0.25);
const ALLOCATIONS: (f64, f64) = (58.8, 0.05);

/// Set in the child process that valgrind measures, to the number of frames to commit.
const FRAMES_VARIABLE: &str = "HEARTH_COST_FRAMES";
const FRAMES: u64 = 50;
const MESSAGES_PER_FRAME: u64 = 16;

#[test]
#[ignore = "ci: valgrind"]
fn a_message_costs_no_more_instructions_and_allocations_than_it_did() {
    if let Ok(frames) = std::env::var(FRAMES_VARIABLE) {
        return commit(frames.parse().unwrap());
    }
    // Subtracting one run from the other cancels out the cost of process startup.
    let Some((short, long)) = counts(FRAMES).zip(counts(2 * FRAMES)) else {
        assert!(std::env::var_os("HEARTH_CI").is_none(), "valgrind is required in CI");
        // Write directly to stderr, because the test harness captures the output of passing tests.
        return writeln!(
            std::io::stderr(),
            "SKIPPED: measuring the cost of a message requires valgrind"
        )
        .unwrap();
    };
    let limits = [("instructions", INSTRUCTIONS), ("allocations", ALLOCATIONS)];
    let per_message = [0, 1].map(|i| (long[i] - short[i]) / (FRAMES * MESSAGES_PER_FRAME) as f64);
    println!("per message: {:.0} instructions, {:.1} allocations", per_message[0], per_message[1]);
    for (per_message, (metric, (baseline, margin))) in per_message.into_iter().zip(limits) {
        assert!(per_message > 0.0, "no {metric} were counted");
        assert!(
            per_message <= baseline * (1.0 + margin),
            "{per_message:.1} {metric} per message; the baseline is {baseline}"
        );
    }
}

/// Counts the instructions and allocations of a process that commits `frames` frames. Returns
/// `None` if valgrind is not installed.
fn counts(frames: u64) -> Option<[f64; 2]> {
    let count = |options: &[&str], label: &str| {
        let mut valgrind = Command::new("valgrind");
        valgrind.args(options).arg(std::env::current_exe().unwrap()).arg("--ignored");
        let output = valgrind.env(FRAMES_VARIABLE, frames.to_string()).output().ok()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{stderr}");
        let (_, after) =
            stderr.split_once(label).unwrap_or_else(|| panic!("no {label} in {stderr}"));
        after.split_whitespace().next()?.replace(',', "").parse().ok()
    };
    let instructions = count(&["--tool=callgrind", "--callgrind-out-file=/dev/null"], "refs:")?;
    Some([instructions, count(&["--tool=memcheck"], "total heap usage:")?])
}

fn commit(frames: u64) {
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n: 0 };
    let id = ConversationId { kind: ConversationKind::Group, shard, unique: [7; 16] };
    let actor =
        Actor { tenant: "demo".parse().unwrap(), user: "ann".parse().unwrap(), device: None };
    let (epoch, now_ms) = (Epoch(1), 1_700_000_000_000);
    let starts: Starts = [(epoch, Slot(0))].into_iter().collect();
    let context = DecisionContext {
        now_ms,
        shard,
        epoch,
        starts: &starts,
        edit_window_ms: None,
        custom_reactions: &[],
        timeline: &wire::timeline::UNREAD,
        has_forks: false,
        era: wire::Era(0),
    };
    let mut group = Conversation::empty(id);
    let mut decide = |command, slot| {
        let Decision::Commit(changes) = group.decide(context, &actor, command, None) else {
            panic!("the command was not committed")
        };
        changes.iter().for_each(|change| group.apply(change, Position { epoch, slot }).unwrap());
        changes.into_iter().map(Recorded::from)
    };
    let create = UserCommand::create_group("tea", Vec::new());
    decide(create.into(), Slot(0)).for_each(drop);
    for slot in (1..=frames).map(Slot) {
        let sends =
            (0..MESSAGES_PER_FRAME).map(|n| send_command(id, &actor, &format!("m-{}-{n}", slot.0)));
        let changes = sends.flat_map(|command| decide(command, slot)).collect();
        let frame = LogFrame { epoch, slot, ts_ms: now_ms, changes, receipts: Vec::new() };
        black_box((frame.to_bytes(), project(&frame)));
        for fed in frame.changes.iter().map(|it| Recorded::from_bytes(it.bytes().clone()).unwrap())
        {
            let Event::Message(message) = &fed.event else { panic!("expected a message event") };
            let payload = MessagePayload::new(&fed, message);
            black_box(Envelope::for_change(&fed, "message.new", payload).to_json());
        }
    }
}

/// Builds a client's send frame and converts it to the command that the owner receives.
fn send_command(id: ConversationId, actor: &Actor, name: &str) -> wire::command::Command {
    let body = "x".repeat(256);
    let text = format!(
        r#"{{"type":"message.send","conversation_id":"{id}","client_msg_id":"{name}","payload":{{"body":"{body}"}}}}"#
    );
    let RequestBody::Send { conversation, draft } = Request::parse(&text).unwrap().body else {
        panic!("expected a send request")
    };
    let (actor, command) = (actor.clone(), UserCommand::Send(draft).into());
    let bytes = ToOwner::Command { rid: 2, actor, conversation, command, trace: None }.to_bytes();
    let ToOwner::Command { command, .. } = ToOwner::from_bytes(&bytes).unwrap() else {
        panic!("expected a command frame")
    };
    command
}
