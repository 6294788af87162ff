//! One suite for every soft state: the contract as cases. A state passes when [`suite`] returns.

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
    SESSIONS_MAX, SessionEntry, SoftState, UserKey,
};

/// Runs all cases. The state is new: it knows nobody.
///
/// # Panics
/// In the first case that does not hold.
pub async fn suite(state: &dyn SoftState) {
    sessions_are_listed_until_they_end(state).await;
    names_may_have_any_character(state).await;
    a_user_has_so_many_sessions_at_living_edges(state).await;
    what_a_user_makes_grow_is_bounded(state).await;
    a_device_is_remembered_until_it_is_forgotten(state).await;
    a_run_is_told_once_which_sessions_to_end(state).await;
    everything_that_is_taken_at_once_is_counted(state).await;
    pages_are_kept_for_others(state).await;
}

fn user(name: &str) -> UserKey {
    UserKey { tenant: name_of("demo"), user: UserId::new(name).expect("a name") }
}

fn name_of(tenant: &str) -> TenantId {
    TenantId::new(tenant).expect("a name")
}

fn run(edge: u32) -> EdgeRun {
    EdgeRun { edge: format!("r1/edge/{edge}").parse().expect("a node"), number: 0xa000_0000 + edge }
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
    assert_eq!(state.sessions(&ann).await.expect("an answer"), []);
    assert_eq!(state.last_seen(&[user("ann")]).await.expect("an answer"), [None]);
    let (phone, web) = (session(&ann, "phone1", 1, 1), session(&ann, "web1", 2, 1));
    state.keep(&[web.clone(), phone.clone()]).await.expect("it is kept");
    state.keep(std::slice::from_ref(&phone)).await.expect("it is kept again");
    let both = state.sessions(&ann).await.expect("an answer");
    assert_eq!(both, [phone.clone(), web.clone()]);
    state.forget(&[phone]).await.expect("it is forgotten");
    assert_eq!(state.sessions(&ann).await.expect("an answer"), [web]);
    let seen = state.last_seen(&[user("nobody"), ann.clone()]).await.expect("an answer");
    let devices = state.devices(&ann).await.expect("an answer");
    assert_eq!(seen, [None, devices.first().map(|device| device.last_seen_ms)]);
    assert_eq!(devices.len(), 2, "{devices:?}");
}

async fn names_may_have_any_character(state: &dyn SoftState) {
    let odd =
        UserKey { tenant: name_of("a:{b}"), user: UserId::new("c/d é%2f*").expect("a name") };
    let even = UserKey { tenant: name_of("a:{b}"), user: UserId::new("c").expect("a name") };
    let open = session(&odd, "mein Gerät {7}", 1, 3);
    state.keep(std::slice::from_ref(&open)).await.expect("it is kept");
    assert_eq!(state.sessions(&odd).await.expect("an answer"), [open]);
    assert_eq!(state.sessions(&even).await.expect("an answer"), []);
}

async fn a_user_has_so_many_sessions_at_living_edges(state: &dyn SoftState) {
    let (bob, living) = (user("bob"), BTreeSet::from([run(1), run(2)]));
    let admit = |device, edge, number| {
        let (living, session) = (&living, session(&bob, device, edge, number));
        async move { state.admit(&session, 2, living).await.expect("an answer") }
    };
    assert!(admit("phone1", 3, 1).await, "of an edge that is dead by now");
    assert!(admit("phone1", 1, 1).await && admit("phone2", 2, 1).await);
    assert!(!admit("phone3", 1, 2).await, "a third phone");
    assert!(admit("phone2", 2, 1).await, "the same session again");
    assert!(admit("web1", 1, 3).await, "another type");
    state.forget(&[session(&bob, "phone1", 1, 1)]).await.expect("it is forgotten");
    assert!(admit("phone3", 1, 2).await, "there is room again");
    let carol = user("carol");
    let all_at_once = (0..20).map(|number| {
        let (living, session) = (&living, session(&carol, "phone1", 1, number));
        async move { state.admit(&session, 5, living).await.expect("an answer") }
    });
    let admitted = join_all(all_at_once).await;
    assert_eq!(admitted.iter().filter(|admitted| **admitted).count(), 5);
}

async fn what_a_user_makes_grow_is_bounded(state: &dyn SoftState) {
    let dan = user("dan");
    let many: Vec<_> = (0..300).map(|n| session(&dan, &format!("phone{n}"), 1, n)).collect();
    state.keep(&many).await.expect("they are kept");
    assert_eq!(state.sessions(&dan).await.expect("an answer").len(), SESSIONS_MAX);
    assert_eq!(state.devices(&dan).await.expect("an answer").len(), SEEN_DEVICES_MAX);
}

async fn a_device_is_remembered_until_it_is_forgotten(state: &dyn SoftState) {
    let eve = user("eve");
    let (phone, nameless) = (session(&eve, "phone1", 1, 1), session(&eve, "", 1, 2));
    assert_eq!(nameless.device, None);
    state.keep(&[phone.clone(), nameless.clone()]).await.expect("they are kept");
    state.forget(&[phone, nameless]).await.expect("they are forgotten");
    let devices = state.devices(&eve).await.expect("an answer");
    let names: Vec<_> = devices.iter().map(|device| device.device.as_str()).collect();
    assert_eq!(names, ["phone1"], "one without a name is none to come back to");
    state.forget_device(&eve, &devices[0].device).await.expect("it is forgotten");
    state.forget(&[session(&eve, "phone1", 1, 1)]).await.expect("it is forgotten");
    let devices = state.devices(&eve).await.expect("an answer");
    assert_eq!(devices, [], "the end of its last session does not bring it back");
    assert!(state.last_seen(&[eve]).await.expect("an answer")[0].is_some(), "the user was here");
}

async fn a_run_is_told_once_which_sessions_to_end(state: &dyn SoftState) {
    let first = state.beat(&run(1)).await.expect("an answer");
    assert_eq!((first.living, first.end), (BTreeSet::from([run(1)]), vec![]));
    let second = state.beat(&run(2)).await.expect("an answer");
    assert_eq!(second.living, BTreeSet::from([run(1), run(2)]));
    state.end_session(&run(1), 7).await.expect("it is noted");
    state.end_session(&run(1), 8).await.expect("it is noted");
    assert_eq!(state.beat(&run(2)).await.expect("an answer").end, [0; 0]);
    assert_eq!(state.beat(&run(1)).await.expect("an answer").end, [7, 8]);
    assert_eq!(state.beat(&run(1)).await.expect("an answer").end, [0; 0]);
}

async fn everything_that_is_taken_at_once_is_counted(state: &dyn SoftState) {
    let seconds = Duration::from_secs;
    let charge = |user: &str, kind, cost| {
        let user = UserId::new(user).ok();
        Charge { tenant: name_of("demo"), user, kind, cost, burst: seconds(50) }
    };
    // The test itself takes some of the time that the bucket is charged.
    let one_by_one = (0..70).map(|_| async {
        state.charge(&[charge("ann", "send", seconds(1))]).await.expect("an answer")[0]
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
    let waits = state.charge(&others).await.expect("an answer");
    assert_eq!(waits[..3], [Duration::ZERO; 3]);
    assert!(waits[3] > seconds(20) && waits[3] <= LONGEST_WAIT, "{waits:?}");
}

async fn pages_are_kept_for_others(state: &dyn SoftState) {
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 1 };
    let conversation = |n| ConversationId { kind: ConversationKind::Group, shard, unique: [n; 16] };
    let key = |n, page: usize| PageKey {
        tenant: name_of("demo"),
        conversation: conversation(n),
        page: format!("after {page}"),
    };
    let bytes = Bytes::from_static(b"\0any bytes\xff");
    assert_eq!(state.page(&key(1, 0)).await.expect("an answer"), None);
    state.keep_page(&key(1, 0), bytes.clone()).await.expect("it is kept");
    assert_eq!(state.page(&key(1, 0)).await.expect("an answer"), Some(bytes.clone()));
    assert_eq!(state.page(&key(2, 0)).await.expect("an answer"), None);
    let large = Bytes::from(vec![0; PAGE_BYTES_MAX + 1]);
    state.keep_page(&key(1, 1), large).await.expect("it is thrown away");
    assert_eq!(state.page(&key(1, 1)).await.expect("an answer"), None);
    for page in 0..3 * PAGES_MAX {
        state.keep_page(&key(1, page), bytes.clone()).await.expect("it is kept");
    }
    let mut kept = 0;
    for page in 0..3 * PAGES_MAX {
        kept += usize::from(state.page(&key(1, page)).await.expect("an answer").is_some());
    }
    assert!((1..=PAGES_MAX).contains(&kept), "{kept}");
}
