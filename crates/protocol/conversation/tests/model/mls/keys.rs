//! Single histories for the rules that depend on the clock, on a limit or on an exact interleaving.

use hearth_conversation::shard::Starts;
use wire::change::MlsGroup;
use wire::command::{Answer, MlsCommand};
use wire::{DeviceId, Epoch, ErrorCode};

use super::{Mls, State, actor, commit, device, id, publish};
use crate::search::Model as _;

const MINUTE_MS: u64 = 60_000;

fn start(has_key_packages: bool) -> State {
    Mls { mutant: None, has_key_packages }.start()
}

#[test]
fn a_commit_or_join_that_was_verified_before_a_revocation_cannot_add_the_device() {
    let tablet = DeviceId::new("tablet").unwrap();
    for revocation in [MlsCommand::DeleteDevice(tablet.clone()), MlsCommand::RemoveLeaves] {
        let mut state = start(false);
        let mut addition = commit(id("commit", 0), state.group());
        let MlsCommand::Commit { verified: Some(verified), .. } = &mut addition else { panic!() };
        verified.added.push((actor(1).user, tablet.clone()));
        let join = MlsCommand::Join {
            client_msg_id: id("join", 1),
            device: tablet.clone(),
            key_package: "package".into(),
            last_revocation: state.group().last_revocation,
        };
        state.mls(1, revocation).unwrap();
        state.load(state.log.len());
        assert_eq!(state.mls(0, addition), Err(ErrorCode::MlsStaleEpoch));
        assert_eq!(state.mls(1, join), Err(ErrorCode::MlsStaleEpoch));
    }
}

#[test]
fn the_limit_on_resets_survives_a_takeover_and_ends_after_ten_minutes() {
    let mut state = start(false);
    state.mls(1, MlsCommand::Reset { generation: 0 }).unwrap();
    let mut first = commit(id("commit", 0), state.group());
    let MlsCommand::Commit { verified: Some(verified), .. } = &mut first else { panic!() };
    verified.group_id = "h".into();
    state.mls(0, first).unwrap();
    state.load(state.log.len());
    state.now_ms += 9 * MINUTE_MS;
    let reset = MlsCommand::Reset { generation: 1 };
    assert_eq!(state.mls(1, reset.clone()), Ok(Answer::RateLimited { retry_after_ms: MINUTE_MS }));
    state.now_ms += MINUTE_MS;
    state.mls(1, reset).unwrap();
    assert_eq!(state.group().generation, 2);
}

#[test]
fn a_reset_keeps_only_the_former_group_id_and_the_limits_on_requests() {
    let mut state = start(false);
    state.mls(0, MlsCommand::DeleteDevice(DeviceId::new("tablet").unwrap())).unwrap();
    let last_revocation = state.group().last_revocation;
    // Only a device in the group, or an admin, may report a commit.
    let report = |device| MlsCommand::Unprocessable { device, generation: 0, epoch: 1 };
    let unknown = report(DeviceId::new("tablet").unwrap());
    assert_eq!(state.mls(1, unknown), Err(ErrorCode::MlsClientMismatch));
    state.mls(1, report(device())).unwrap();
    let expected = MlsGroup {
        generation: 1,
        id: "g".into(),
        epoch_ver: state.owner.head_ver(),
        last_revocation,
        member_reset_ts_ms: Some(state.now_ms),
        ..MlsGroup::default()
    };
    assert_eq!(state.group(), expected);
    let same_id = commit(id("commit", 0), expected);
    assert_eq!(state.mls(0, same_id), Err(ErrorCode::BadRequest));
}

#[test]
fn a_reset_by_an_admin_does_not_lift_the_limit_on_resets() {
    let mut state = start(false);
    for (user, generation, group_id) in [(1, 0, "h"), (0, 1, "i")] {
        state.mls(user, MlsCommand::Reset { generation }).unwrap();
        let mut first = commit(id("commit", user), state.group());
        let MlsCommand::Commit { verified: Some(verified), .. } = &mut first else { panic!() };
        verified.group_id = group_id.into();
        state.mls(0, first).unwrap();
    }
    let limited = Answer::RateLimited { retry_after_ms: 10 * MINUTE_MS };
    assert_eq!(state.mls(1, MlsCommand::Reset { generation: 2 }), Ok(limited));
}

#[test]
fn a_group_needs_a_commit_after_a_fork_even_when_the_fork_has_closed() {
    let (mut state, starts) = (start(false), Starts::default());
    state.epoch = Epoch(2);
    let answer = state.owner.mls_group(state.context(&starts), &actor(0), Some(state.epoch));
    assert!(matches!(answer, Ok(Answer::MlsGroup { group, .. }) if group.needs_commit));
    assert!(!state.group().needs_commit);
    let marker = state.owner.mls_fork_marker(state.context(&starts), Some(state.epoch));
    state.append(Vec::from_iter(marker));
    assert!(state.group().needs_commit);
    state.mls(0, commit(id("commit", 0), state.group())).unwrap();
    assert!(!state.group().needs_commit);
}

#[test]
fn a_single_use_package_is_handed_out_for_ninety_days() {
    let mut state = start(true);
    for (days, count) in [(89, 1), (91, 0)] {
        state.now_ms = days * 24 * 60 * MINUTE_MS;
        let Ok(Answer::Claimed(packages)) = state.mls(1, MlsCommand::Claim(actor(0).user)) else {
            panic!()
        };
        assert_eq!(packages.len(), count);
    }
}

#[test]
fn publishing_many_devices_does_not_evict_a_tombstone() {
    let mut state = start(true);
    state.mls(0, MlsCommand::DeleteDevice(device())).unwrap();
    for n in 0..150 {
        // The earlier devices have no valid package left, so their records can be evicted.
        state.now_ms += 100 * 24 * 60 * MINUTE_MS;
        state.mls(0, publish(DeviceId::new(format!("d{n}")).unwrap())).unwrap();
    }
    assert_eq!(state.mls(0, publish(device())), Err(ErrorCode::Forbidden));
}

#[test]
fn requests_to_join_count_towards_the_devices_of_a_user() {
    let mut state = start(false);
    let numbered = |n: usize| DeviceId::new(format!("d{n}")).unwrap();
    for n in 1..wire::limits::MLS_DEVICES_PER_USER {
        let join = MlsCommand::Join {
            client_msg_id: id("join", n),
            device: numbered(n),
            key_package: "package".into(),
            last_revocation: state.group().last_revocation,
        };
        state.mls(1, join).unwrap();
    }
    for (n, error) in [(0, Some(ErrorCode::QuotaExceeded)), (1, None)] {
        let mut addition = commit(id("commit", 0), state.group());
        let MlsCommand::Commit { verified: Some(verified), .. } = &mut addition else { panic!() };
        verified.added.push((actor(1).user, numbered(n)));
        assert_eq!(state.mls(0, addition).err(), error);
    }
}

#[test]
fn a_revocation_stops_only_the_addition_of_its_own_device() {
    for (deleted, error) in [("tablet", Some(ErrorCode::MlsStaleEpoch)), ("invented", None)] {
        let mut state = start(false);
        let mut addition = commit(id("commit", 0), state.group());
        let MlsCommand::Commit { verified: Some(verified), .. } = &mut addition else { panic!() };
        verified.added.push((actor(1).user, DeviceId::new("tablet").unwrap()));
        state.mls(1, MlsCommand::DeleteDevice(DeviceId::new(deleted).unwrap())).unwrap();
        assert_eq!(state.mls(0, addition).err(), error);
    }
}
