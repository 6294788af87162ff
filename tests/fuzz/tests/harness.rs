//! Replays the fuzz corpus without libFuzzer, and tests the helpers that the targets share.

use std::panic::catch_unwind;
use std::sync::Mutex;

use hearth_fuzz::{TARGETS, documented_frames, golden, join_parts, parts, within_bounds};
// When built with coverage instrumentation, the crate has to link libFuzzer, which reads the
// counters.
use libfuzzer_sys as _;

/// Memory use is measured for the whole process, so the tests that measure it must not overlap.
static MEASURING: Mutex<()> = Mutex::new(());

#[test]
fn every_target_passes_on_its_corpus() {
    let _exclusive = MEASURING.lock();
    for target in TARGETS {
        let (name, corpus) = (target.name(), target.corpus());
        assert!(!corpus.is_empty(), "{name} has no inputs");
        for input in corpus {
            let passed = catch_unwind(|| target.run(&input)).is_ok();
            assert!(passed, "{name} failed on \"{}\"", input.escape_ascii());
        }
    }
}

#[test]
fn a_parser_that_allocates_too_much_memory_is_caught() {
    let _exclusive = MEASURING.lock();
    within_bounds(b"1 MB", |_| drop(vec![0_u8; 1 << 20]));
    let greedy = || within_bounds(b"16 MB", |_| drop(vec![0_u8; 16 << 20]));
    assert!(catch_unwind(greedy).is_err());
}

#[test]
fn samples_are_decoded_and_parts_survive_a_round_trip() {
    assert_eq!(golden("hello 00ff\nlong name 10\n"), [vec![0, 0xff], vec![0x10]]);
    assert!(documented_frames().count() > 10);
    let whole = join_parts(["one", "", "three"]);
    assert_eq!(parts(&whole).collect::<Vec<_>>(), [&b"one"[..], b"", b"three"]);
    assert_eq!(parts(&whole[..whole.len() - 1]).last(), Some(&b"thre"[..]));
}
