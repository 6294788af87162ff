//! Conformance suite for the [`SoftState`] contract. An implementation passes if [`suite`] returns.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use wire::{
    ConversationId, ConversationKind, DeviceId, Durability, RegionId, ShardId, TenantId, UserId,
    ZoneId,
};

use crate::contract::{
    Charge, EdgeRun, LONGEST_WAIT, PAGE_BYTES_MAX, PAGES_MAX, PageKey, SEEN_DEVICES_MAX,
    SESSIONS_MAX, SessionEntry, SessionLimit, SoftState, UserKey,
};

/// Runs all cases. The state must be empty.
///
/// # Panics
/// Panics at the first case that fails.
pub async fn suite(state: &dyn SoftState) {
    sessions_are_listed_until_they_end(state).await;
    names_may_have_any_character(state).await;
    the_session_limit_counts_only_live_edges(state).await;
    sessions_and_devices_per_user_are_bounded(state).await;
    a_device_is_remembered_until_it_is_forgotten(state).await;
    a_heartbeat_returns_the_live_runs(state).await;
    concurrent_charges_are_all_counted(state).await;
    a_purge_removes_pages_and_only_the_selected_users(state).await;
    history_pages_are_cached_within_bounds(state).await;
}

fn user(name: &str) -> UserKey {
    UserKey { tenant: tenant_id("demo"), user: UserId::new(name).expect("valid name") }
}

fn tenant_id(tenant: &str) -> TenantId {
    TenantId::new(tenant).expect("valid name")
}

fn run(edge: u32) -> EdgeRun {
    EdgeRun {
        edge: format!("r1/edge/{edge}").parse().expect("valid node id"),
        number: 0xa000_0000 + edge,
    }
}

fn session(user: &UserKey, device: &str, edge: u32, number: u64) -> SessionEntry {
    SessionEntry {
        user: user.clone(),
        device: DeviceId::new(device).ok(),
        device_type: device.trim_end_matches(|c: char| c.is_ascii_digit()).to_owned(),
        run: run(edge),
        number,
        since_ms: 1_700_000_000_000,
    }
}

async fn sessions_are_listed_until_they_end(state: &dyn SoftState) {
    let ann = user("ann");
    assert_eq!(state.sessions(&ann).await.expect("call succeeds"), []);
    assert_eq!(state.last_seen(&[user("ann")]).await.expect("call succeeds"), [None]);
    let (phone, web) = (session(&ann, "phone1", 1, 1), session(&ann, "web1", 2, 1));
    state.register(&[web.clone(), phone.clone()]).await.expect("write succeeds");
    state.register(std::slice::from_ref(&phone)).await.expect("repeated write succeeds");
    let both = state.sessions(&ann).await.expect("call succeeds");
    assert_eq!(both, [phone.clone(), web.clone()]);
    state.unregister(&[phone]).await.expect("removal succeeds");
    assert_eq!(state.sessions(&ann).await.expect("call succeeds"), [web]);
    let seen = state.last_seen(&[user("nobody"), ann.clone()]).await.expect("call succeeds");
    let devices = state.devices(&ann).await.expect("call succeeds");
    assert_eq!(seen, [None, devices.first().map(|device| device.last_seen_ms)]);
    assert_eq!(devices.len(), 2, "{devices:?}");
}

async fn names_may_have_any_character(state: &dyn SoftState) {
    let odd = UserKey {
        tenant: tenant_id("a:{b}"),
        user: UserId::new("c/d é%2f*").expect("valid name"),
    };
    let plain = UserKey { tenant: tenant_id("a:{b}"), user: UserId::new("c").expect("valid name") };
    let open = session(&odd, "mein Gerät {7}", 1, 3);
    state.register(std::slice::from_ref(&open)).await.expect("write succeeds");
    assert_eq!(state.sessions(&odd).await.expect("call succeeds"), [open]);
    assert_eq!(state.sessions(&plain).await.expect("call succeeds"), []);
}

async fn the_session_limit_counts_only_live_edges(state: &dyn SoftState) {
    let (bob, live_runs) = (user("bob"), BTreeSet::from([run(1), run(2)]));
    let limit = SessionLimit { per_device_type: 2, per_user: 3 };
    let admit = |device, edge, number| {
        let (live_runs, session) = (&live_runs, session(&bob, device, edge, number));
        async move { state.admit(&session, limit, live_runs).await.expect("call succeeds") }
    };
    assert!(admit("phone1", 3, 1).await, "a session at a dead edge");
    assert!(admit("phone1", 1, 1).await && admit("phone2", 2, 1).await);
    assert!(!admit("phone3", 1, 2).await, "a third phone");
    assert!(admit("phone2", 2, 1).await, "the same session again");
    assert!(admit("web1", 1, 3).await, "another device type");
    assert!(!admit("tablet1", 2, 4).await, "a fourth session");
    state.unregister(&[session(&bob, "phone1", 1, 1)]).await.expect("removal succeeds");
    assert!(admit("phone3", 1, 2).await, "a closed session frees capacity");
    let (carol, limit) = (user("carol"), SessionLimit { per_device_type: 5, per_user: 50 });
    let all_at_once = (0..20).map(|number| {
        let (live_runs, session) = (&live_runs, session(&carol, "phone1", 1, number));
        async move { state.admit(&session, limit, live_runs).await.expect("call succeeds") }
    });
    let admitted = join_all(all_at_once).await;
    assert_eq!(admitted.iter().filter(|admitted| **admitted).count(), 5);
}

async fn sessions_and_devices_per_user_are_bounded(state: &dyn SoftState) {
    let dan = user("dan");
    let many: Vec<_> = (0..300).map(|n| session(&dan, &format!("phone{n}"), 1, n)).collect();
    state.register(&many).await.expect("sessions are registered");
    assert_eq!(state.sessions(&dan).await.expect("call succeeds").len(), SESSIONS_MAX);
    assert_eq!(state.devices(&dan).await.expect("call succeeds").len(), SEEN_DEVICES_MAX);
}

async fn a_device_is_remembered_until_it_is_forgotten(state: &dyn SoftState) {
    let eve = user("eve");
    let (phone, nameless) = (session(&eve, "phone1", 1, 1), session(&eve, "", 1, 2));
    assert_eq!(nameless.device, None);
    state.register(&[phone.clone(), nameless.clone()]).await.expect("sessions are registered");
    state.unregister(&[phone, nameless]).await.expect("sessions are removed");
    let devices = state.devices(&eve).await.expect("call succeeds");
    let names: Vec<_> = devices.iter().map(|device| device.device.as_str()).collect();
    assert_eq!(names, ["phone1"], "unnamed devices are not listed");
    state.remove_device(&eve, &devices[0].device).await.expect("removal succeeds");
    state.unregister(&[session(&eve, "phone1", 1, 1)]).await.expect("removal succeeds");
    let devices = state.devices(&eve).await.expect("call succeeds");
    assert_eq!(devices, [], "closing the last session does not restore the device");
    assert!(
        state.last_seen(&[eve]).await.expect("call succeeds")[0].is_some(),
        "the user keeps a last-seen time"
    );
}

async fn a_heartbeat_returns_the_live_runs(state: &dyn SoftState) {
    let first = state.heartbeat(&run(1)).await.expect("call succeeds");
    assert_eq!(first.live_runs, BTreeSet::from([run(1)]));
    let second = state.heartbeat(&run(2)).await.expect("call succeeds");
    assert_eq!(second.live_runs, BTreeSet::from([run(1), run(2)]));
}

async fn concurrent_charges_are_all_counted(state: &dyn SoftState) {
    let seconds = Duration::from_secs;
    let charge = |user: &str, kind, cost| {
        let user = UserId::new(user).ok();
        Charge { tenant: tenant_id("demo"), user, kind, cost, burst: seconds(50) }
    };
    // The bucket refills a little while the test runs.
    let one_by_one = (0..70).map(|_| async {
        state.charge(&[charge("ann", "send", seconds(1))]).await.expect("call succeeds")[0]
    });
    let waits = join_all(one_by_one).await;
    let longest = waits.iter().max().copied().unwrap_or_default();
    assert!(longest > seconds(5) && longest <= seconds(20), "{longest:?}");
    assert!(waits.iter().filter(|wait| wait.is_zero()).count() >= 50);
    let others = [
        charge("bob", "send", seconds(1)),
        charge("ann", "frame", seconds(1)),
        charge("", "send", seconds(1)),
        charge("ann", "send", seconds(3_600)),
    ];
    let waits = state.charge(&others).await.expect("call succeeds");
    assert_eq!(waits[..3], [Duration::ZERO; 3]);
    assert!(waits[3] > seconds(20) && waits[3] <= LONGEST_WAIT, "{waits:?}");
}

async fn history_pages_are_cached_within_bounds(state: &dyn SoftState) {
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 1 };
    let conversation = |n| ConversationId { kind: ConversationKind::Group, shard, unique: [n; 16] };
    let key = |n, page: usize| PageKey {
        tenant: tenant_id("demo"),
        conversation: conversation(n),
        page: format!("after {page}"),
    };
    let bytes = Bytes::from_static(b"\0any bytes\xff");
    assert_eq!(state.page(&key(1, 0)).await.expect("call succeeds"), None);
    state.put_page(&key(1, 0), bytes.clone()).await.expect("write succeeds");
    assert_eq!(state.page(&key(1, 0)).await.expect("call succeeds"), Some(bytes.clone()));
    assert_eq!(state.page(&key(2, 0)).await.expect("call succeeds"), None);
    let large = Bytes::from(vec![0; PAGE_BYTES_MAX + 1]);
    state
        .put_page(&key(1, 1), large)
        .await
        .expect("an oversized page is discarded without an error");
    assert_eq!(state.page(&key(1, 1)).await.expect("call succeeds"), None);
    for page in 0..3 * PAGES_MAX {
        state.put_page(&key(1, page), bytes.clone()).await.expect("write succeeds");
    }
    let mut cached = 0;
    for page in 0..3 * PAGES_MAX {
        cached += usize::from(state.page(&key(1, page)).await.expect("call succeeds").is_some());
    }
    assert!((1..=PAGES_MAX).contains(&cached), "{cached}");
}

async fn a_purge_removes_pages_and_only_the_selected_users(state: &dyn SoftState) {
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 2 };
    let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [9; 16] };
    let page = PageKey { tenant: tenant_id("demo"), conversation, page: "first".to_owned() };
    state.put_page(&page, Bytes::from_static(b"text")).await.expect("write succeeds");
    assert!(state.page(&page).await.expect("call succeeds").is_some());
    let charge = |user: &UserKey, cost_s| Charge {
        tenant: user.tenant.clone(),
        user: Some(user.user.clone()),
        kind: "send",
        cost: Duration::from_secs(cost_s),
        burst: Duration::from_secs(30),
    };
    // Enough users for every server of a cluster.
    let users: Vec<_> = (0..24).map(|n| user(&format!("é/{{{n}}}%"))).collect();
    for user in &users {
        state.register(&[session(user, "phone", 1, 1)]).await.expect("write succeeds");
        state.charge(&[charge(user, 90)]).await.expect("write succeeds");
    }
    let is_erased = |user: &UserKey| users[..20].contains(user);
    state.purge(&is_erased).await.expect("purge succeeds");
    for user in &users {
        let is_gone = [
            state.sessions(user).await.expect("call succeeds").is_empty(),
            state.devices(user).await.expect("call succeeds").is_empty(),
            state.charge(&[charge(user, 20)]).await.expect("call succeeds")[0].is_zero(),
        ];
        assert_eq!(is_gone, [is_erased(user); 3], "{user:?}");
    }
    assert_eq!(state.page(&page).await.expect("call succeeds"), None);
}
