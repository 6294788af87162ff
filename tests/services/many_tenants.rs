//! The cost of tenants that are not used, and of many retention policies in one zone.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use hearth_stories::mesh::{Mesh, load_world, small_world};
use hearth_stories::user::User;
use hearth_stories::{erasure, eventually, http};
use serde_json::{Value, json};

/// Edges poll each list that is in use within this time.
const POLL_PERIOD: Duration = Duration::from_millis(2_500);

/// Adds the tenants `t0`, `t1` and so on to a world.
fn with_tenants(world: &str, count: u64) -> String {
    let keys = "zone = 'global'\ndurability = 'multi-region'\nretention_grace_s = 0";
    let tenants = (0..count).map(|n| format!("\n[[tenant]]\nname = 't{n}'\n{keys}\n"));
    world.to_owned() + &tenants.collect::<String>()
}

/// Returns the row reads of all nodes since the start.
async fn reads(mesh: &Mesh) -> u64 {
    let mut series = mesh.series().await;
    series.retain(|name, _| {
        name.starts_with("hearth_store_requests_total{") && name.contains("operation=\"read\"")
    });
    series.values().sum::<f64>() as u64
}

async fn user(mesh: &Mesh, region: &str, tenant: u64, name: &str) -> User {
    let (edge, body) = (mesh.edge(region), json!({"tenant": format!("t{tenant}"), "user": name}));
    let issued = http::post(&edge, "/v1/dev/token", "", body).await;
    User::with_token(edge, issued.body["token"].as_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_tenant_causes_no_reads_and_its_first_sanctions_still_end_sessions() {
    const TENANTS: u64 = 500;
    let mesh = Mesh::in_world(&with_tenants(&small_world(), TENANTS));
    User::new(&mesh, "eu-west", "demo", "ann").get("/v1/inbox").await;
    let at_start = reads(&mesh).await;
    assert!(at_start < TENANTS, "{at_start} reads");
    mesh.purge("global");
    let of_purge = reads(&mesh).await - at_start;
    assert!(of_purge < TENANTS, "{of_purge} reads");

    let mut sessions = Vec::new();
    for tenant in 0..10 {
        sessions.push(user(&mesh, "us-east", tenant, "bob").await.connect().await);
    }
    eventually("a period without reads", || async {
        let before = reads(&mesh).await;
        tokio::time::sleep(POLL_PERIOD).await;
        (reads(&mesh).await == before).then_some(())
    })
    .await;

    let admin = |tenant| {
        User::with_roles(&mesh, tenant, "ann", &["tenant_admin", "moderator", "compliance"])
    };
    admin("t0")
        .request_ok("PUT", "/v1/moderation/suspensions/bob", json!({"reason": "spam"}))
        .await;
    admin("t1").request_ok("POST", "/v1/users/bob/sign-out", Value::Null).await;
    erasure::request(&admin("t2"), json!({"user_id": "bob"})).await;
    for session in &mut sessions[..3] {
        assert!(session.until_closed().await.is_some());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_tenant_with_accounts_is_prepared_when_its_setup_link_is_requested() {
    const TENANTS: u64 = 500;
    let tenants = with_tenants("", TENANTS).replace("[[tenant]]", "[[tenant]]\naccounts = true");
    let mesh = Mesh::in_world(&(small_world() + &tenants));
    let at_start = reads(&mesh).await;
    assert!(at_start < TENANTS, "{at_start} reads");
    assert!(mesh.run_ok(&["admin", "account", "setup", "--tenant", "t499"]).contains("#setup="));
    let auditor = User::with_roles(&mesh, "t499", "ann", &["tenant_admin", "compliance"]);
    auditor.until_audit_count("account.setup", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn the_policies_of_a_zone_resume_after_a_restart_and_share_one_scan() {
    // Together with their audit logs, these fill more than one segment of the table index.
    const POLICIES: u64 = 70;
    const FOREIGN_GROUPS: u64 = 200;
    let mut mesh = Mesh::in_world(&with_tenants(&small_world(), POLICIES));
    let admin =
        |n| User::with_roles(&mesh, &format!("t{n}"), "ann", &["tenant_admin", "compliance"]);
    let admins: Vec<User> = (0..POLICIES).map(admin).collect();
    for batch in admins.chunks(8) {
        let policy = json!({"keep_s": 2});
        join_all(batch.iter().map(|it| it.request_ok("PUT", "/v1/retention", policy.clone())))
            .await;
    }
    let stranger = User::new(&mesh, "eu-west", "demo", "ann");
    for _ in 0..FOREIGN_GROUPS {
        stranger.group(&[]).await;
    }
    let mut groups = Vec::new();
    for admin in &admins {
        let group = admin.group(&[]).await;
        admin.send(&group, "soon gone").await;
        groups.push(group);
    }
    mesh.stop();
    tokio::time::sleep(Duration::from_secs(2)).await;
    mesh.start();
    for (admin, group) in admins.iter().zip(&groups) {
        let (admin, path) = (admin.in_region(&mesh, "eu-west"), format!("/v1/groups/{group}"));
        eventually("the expiry", || async {
            (admin.get(&path).await["first_seq"] == 2).then_some(())
        })
        .await;
    }
    let reads = reads(&mesh).await;
    println!("{reads} reads");
    assert!(reads < POLICIES * FOREIGN_GROUPS / 2, "{reads} reads");
}

/// Prints the start times. The world without added tenants is the control.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn ten_thousand_tenants_start_with_as_few_reads_as_two() {
    let mut totals = [0; 2];
    for _ in 0..3 {
        for (total, added) in totals.iter_mut().zip([0, 10_000]) {
            let world = with_tenants(&load_world("three-regions"), added);
            let started = Instant::now();
            let mut mesh = Mesh::in_world(&world);
            let ready = started.elapsed();
            tokio::time::sleep(POLL_PERIOD).await;
            let reads = reads(&mesh).await;
            mesh.stop();
            let started = Instant::now();
            mesh.start();
            let again = started.elapsed();
            println!(
                "{added} added tenants: {reads} reads, start {ready:.1?}, restart {again:.1?}"
            );
            *total += reads;
        }
    }
    assert!(totals[1] <= 2 * totals[0], "{totals:?}");
}
