use wire::ConversationKind::{Channel, Direct, Group};
use wire::{ConversationId, ConversationKind, Durability, ErrorCode, RegionId, ShardId, ZoneId};

use super::*;

const GRACE_MS: u64 = 500;

fn id(kind: ConversationKind, n: u128) -> ConversationId {
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
    ConversationId { kind, shard, unique: n.to_be_bytes() }
}

fn parse(body: &Value) -> Result<Policy, Refusal> {
    Policy::parse(body.as_object().unwrap(), |id| id.parse().ok())
}

fn put(schedule: Schedule, now_ms: u64, body: &Value) -> Schedule {
    schedule.replace(parse(body).unwrap(), now_ms, GRACE_MS)
}

/// Returns the periods of a direct conversation, two groups and a channel.
fn periods(schedule: &Schedule, now_ms: u64) -> [Option<u64>; 4] {
    let policy = schedule.in_force(now_ms);
    [id(Direct, 1), id(Group, 1), id(Group, 2), id(Channel, 1)].map(|id| policy.period_of(id))
}

fn listing(numbers: std::ops::Range<u128>) -> Value {
    let ids: Value = numbers.map(|n| (id(Group, n).to_string(), policy::KEEP_S_MAX)).collect();
    json!({"keep_s": 1, "conversations": ids})
}

#[test]
fn the_most_specific_period_applies_after_the_grace() {
    let (kinds, group) = (json!({"group": 5, "channel": null}), id(Group, 2).to_string());
    let body = json!({"keep_s": 9, "kinds": kinds, "conversations": {group: 70}});
    let schedule = put(Schedule::default(), 1_000, &body);
    assert_eq!(schedule.effective_ms, 1_500);
    assert_eq!(periods(&schedule, 1_499), [None; 4]);
    assert_eq!(periods(&schedule, 1_500), [Some(9), Some(5), Some(70), None]);
    assert_eq!(put(schedule.clone(), 1_200, &body), schedule, "a repeat changes nothing");
}

#[test]
fn a_mixed_change_lengthens_at_once_and_shortens_later() {
    let uniform = json!({"keep_s": 10});
    let first = put(Schedule::default(), 1_000, &uniform);
    assert_eq!(put(first.clone(), 2_000, &json!({"keep_s": 11})).effective_ms, 2_000);
    let mixed = put(first, 2_000, &json!({"keep_s": 5, "kinds": {"group": 20}}));
    assert_eq!(periods(&mixed, 2_000), [10, 20, 20, 10].map(Some));
    assert_eq!(periods(&mixed, 2_500), [5, 20, 20, 5].map(Some));
    // The longer period is already in force, so undoing it needs a grace of its own.
    let undone = put(mixed, 2_400, &uniform);
    assert_eq!(periods(&undone, 2_899), [10, 20, 20, 10].map(Some));
    assert_eq!(periods(&undone, 2_900), [Some(10); 4]);
}

#[test]
fn a_policy_that_is_replaced_during_its_grace_never_applies() {
    let mistake = put(Schedule::default(), 1_000, &json!({"keep_s": 1}));
    let corrected = put(mistake.clone(), 1_400, &json!({"keep_s": 100}));
    assert_eq!(periods(&corrected, 1_899), [None; 4]);
    assert_eq!(periods(&corrected, 1_900), [Some(100); 4]);
    let withdrawn = put(mistake, 1_400, &json!({"keep_s": null}));
    assert_eq!((withdrawn.effective_ms, periods(&withdrawn, 9_000)), (1_400, [None; 4]));
}

#[test]
fn successive_full_policies_fit_into_a_table_entry_and_keep_their_grace() {
    let mut schedule = put(Schedule::default(), 1_000, &listing(0..1_000));
    for n in 1..4 {
        schedule = put(schedule, 2_000, &listing(n * 1_000..(n + 1) * 1_000));
        let stored = serde_json::to_vec(&schedule).unwrap();
        assert!(stored.len() < 128 * 1024);
        assert_eq!(serde_json::from_slice::<Schedule>(&stored).unwrap(), schedule);
        assert_eq!(periods(&schedule, 2_499)[1], Some(policy::KEEP_S_MAX));
        assert_eq!(periods(&schedule, 2_500)[1], Some(1));
    }
}

#[test]
fn an_unwritten_audit_entry_is_stored_with_the_policy_and_survives_later_policies() {
    let mut stored =
        json!({"policy": {"keep_s": 10}, "previous": null, "effective_ms": 1, "unaudited": []});
    for keep_s in [20, 5, 30] {
        let loaded = serde_json::from_value(stored).unwrap();
        let schedule = put(loaded, 1_000, &json!({"keep_s": keep_s}));
        stored = json!(schedule.requested(UserId::new("ann").unwrap(), 1_000));
    }
    let Schedule { unaudited, .. } = serde_json::from_value(stored).unwrap();
    let audited: Value = unaudited.iter().map(|it| it.detail["keep_s"].clone()).collect();
    assert_eq!(audited, json!([20, 5, 30]));
}

#[test]
fn a_malformed_policy_is_rejected_with_the_name_of_the_field() {
    for (body, field) in [
        (json!({}), "keep_s:"),
        (json!({"keep_s": 0}), "keep_s:"),
        (json!({"keep_s": -1}), "keep_s:"),
        (json!({"keep_s": 1.5}), "keep_s:"),
        (json!({"keep_s": "9"}), "keep_s:"),
        (json!({"keep_s": u64::MAX}), "keep_s:"),
        (json!({"keep_days": 9}), "keep_days:"),
        (json!({"keep_s": 9, "kinds": []}), "kinds:"),
        (json!({"keep_s": 9, "kinds": {"user": 9}}), "kinds.user:"),
        (json!({"keep_s": 9, "kinds": {"group": true}}), "kinds.group:"),
        (json!({"keep_s": 9, "conversations": {"tea": 9}}), "conversations.tea:"),
        (listing(0..1_001), "conversations:"),
    ] {
        let refusal = parse(&body).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::BadRequest);
        assert!(refusal.message.starts_with(field), "{refusal}");
    }
}
