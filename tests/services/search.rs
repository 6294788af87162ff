//! Tests search across three regions, and that both search engines return the same results.

mod conformance;
mod user;

use std::fs;
use std::path::PathBuf;

use hearth_stories::files;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::opensearch::OpenSearch;
use hearth_stories::user::search::snippets;
use hearth_stories::{eventually, http};
use serde_json::json;

use self::user::{seq_of, sign_in};

const EU: &str = "eu-west";

fn index_files(mesh: &Mesh, region: &str) -> Vec<PathBuf> {
    files::list(&mesh.dir().join(region).join("services/search"))
}

/// Returns whether an embedded index contains `word`. The term dictionary stores a word's bytes
/// consecutively only if they are rare. They are then in reverse order, each followed by one extra
/// byte.
fn is_indexed_in(mesh: &Mesh, region: &str, word: &str) -> bool {
    // The first and last character may be shared with neighbouring terms.
    let middle = &word.as_bytes()[2..word.len() - 2];
    index_files(mesh, region).iter().any(|file| {
        let bytes = fs::read(file).unwrap_or_default();
        bytes.windows(middle.len() * 2).any(|it| it.iter().step_by(2).eq(middle.iter().rev()))
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: opensearch"]
async fn both_engines_return_the_same_results_and_a_lost_index_is_rebuilt() {
    let Some(server) = OpenSearch::start().await else { return };
    let url = &server.url;
    // Searches are charged by their duration, so a slow machine would exhaust the default budget.
    let mesh = Mesh::with_services(&format!(
        "[search]\npurge_after_s = 1\nuser_cost_per_minute = 60000\n\
         [search.opensearch.eu]\nurl = '{url}'\nshards = 2\nreplicas = 0"
    ));
    tokio::join!(
        Box::pin(conformance::run(&mesh, "demo", "embedded")),
        Box::pin(conformance::run(&mesh, "demo-eu", "opensearch")),
    );

    let (pinned, other) = (sign_in(&mesh, EU, "demo-eu", "zoe"), sign_in(&mesh, EU, "demo", "zoe"));
    for (user, word) in [(&pinned, "inside"), (&other, "outside")] {
        user.send_spaced(&user.group(&[]).await, word).await;
        user.expect_hits(word, &[word]).await;
    }
    let request =
        async |method, path: &str| http::request(method, url, path, None, "").await.unwrap();
    assert_eq!(request("GET", "/hearth-*/_count?q=words:outside").await.body["count"], 0);
    assert!(
        request("GET", "/hearth-*/_count?q=words:inside").await.body["count"].as_u64() > Some(0)
    );

    eventually("the indexes to be deleted", || async {
        (request("DELETE", "/hearth-*").await.status == 200).then_some(())
    })
    .await;
    pinned.expect_hits("inside", &["inside"]).await;

    // Search is unavailable in a zone whose cluster is down. Messaging and the other zone keep
    // working.
    drop(server);
    assert_eq!(pinned.search("inside").await.code(), "home_unavailable");
    pinned.send_spaced(&pinned.group(&[]).await, "still here").await;
    other.expect_hits("outside", &["outside"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_spellings_symbols_unfinished_words_and_file_names_are_found() {
    Box::pin(conformance::spellings_and_files(&Mesh::in_world(&small_world()), "demo-eu")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_region_finds_a_message_after_moves_crashes_and_index_corruption() {
    let mut mesh = Mesh::with_services("[search]\npurge_after_s = 1\nlanguages.demo-eu = 'german'");
    let regions = mesh.regions();
    let in_each_region = |mesh: &Mesh| [0, 1, 2].map(|n| sign_in(mesh, &regions[n], "demo", "ann"));
    let ann = in_each_region(&mesh);
    for (ann, region) in ann.iter().zip(&regions) {
        ann.expect_hits("lamp", &[]).await;
        assert!(
            index_files(&mesh, region).is_empty(),
            "no index is created before the first message"
        );
    }
    a_pinned_tenant_is_indexed_in_its_zone_alone(&mesh).await;

    let group = ann[0].group(&[]).await;
    let request = json!({"name": "local", "members": [], "durability": "region"});
    let local = ann[2].create_group(request).await;
    ann[2].send_spaced(&local, "lamp local").await;
    let first = ann[0].send_spaced(&group, "candle one").await;
    mesh.run_ok(&["conversation", "move", &group, "--to", &regions[1]]);
    ann[0].edit(&group, seq_of(&first), "lamp one").await;
    for ann in &ann {
        ann.expect_hits("lamp", &["lamp one", "lamp local"]).await;
    }

    // With its home region down, results from the single-region group cannot be verified.
    mesh.run_ok(&["region", "kill", &regions[2]]);
    ann[0].send_spaced(&group, "lamp two").await;
    eventually("the hits from the surviving regions", || async {
        let page = ann[0].search("lamp").await.body;
        assert_ne!(page["complete"], true, "{page}");
        (snippets(&page) == ["lamp two", "lamp one"]).then_some(())
    })
    .await;
    mesh.run_ok(&["region", "restore", &regions[2]]);
    ann[2].expect_hits("lamp", &["lamp two", "lamp one", "lamp local"]).await;

    // One index resumes from its last commit, one is corrupt, and one is only partially created.
    ann[0].send_spaced(&group, "lamp three").await;
    mesh.kill_9();
    for (region, suffix, content) in
        [(&regions[1], ".idx", "garbage"), (&regions[2], "meta.json", "")]
    {
        let mut targets = index_files(&mesh, region);
        targets.retain(|file| file.to_string_lossy().ends_with(suffix));
        assert!(!targets.is_empty());
        targets.iter().for_each(|file| fs::write(file, content).unwrap());
    }
    mesh.start();
    for ann in in_each_region(&mesh) {
        ann.expect_hits("lamp", &["lamp three", "lamp two", "lamp one", "lamp local"]).await;
    }
}

async fn a_pinned_tenant_is_indexed_in_its_zone_alone(mesh: &Mesh) {
    let (secret, control) = ("драгоценность", "λογαριασμο");
    let (pinned, namesake) =
        (sign_in(mesh, EU, "demo-eu", "ann"), sign_in(mesh, EU, "demo", "ann"));
    let group = pinned.group(&[]).await;
    let sent = pinned.send_spaced(&group, secret).await;
    pinned.send_spaced(&group, "Häuser").await;
    namesake.send_spaced(&namesake.group(&[]).await, control).await;
    pinned.expect_hits("Haus", &["Häuser"]).await;
    pinned.expect_hits(secret, &[secret]).await;
    pinned.expect_hits(control, &[]).await;
    assert_eq!(namesake.search(&format!("{secret}&conversation_id={group}")).await.status, 404);
    for region in &mesh.regions() {
        let namesake = sign_in(mesh, region, "demo", "ann");
        namesake.expect_hits(control, &[control]).await;
        namesake.expect_hits(secret, &[]).await;
        assert!(is_indexed_in(mesh, region, control), "in {region}");
        assert_eq!(is_indexed_in(mesh, region, secret), region == EU, "in {region}");
        let response = sign_in(mesh, region, "demo-eu", "ann").search(secret).await;
        assert_eq!(response.status == 421, region != EU);
    }
    pinned.unsend(&group, seq_of(&sent)).await;
    eventually("a purged index", || async { (!is_indexed_in(mesh, EU, secret)).then_some(()) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_with_the_same_id_in_another_tenant_finds_nothing_in_a_shared_index() {
    let rival = "\n[[tenant]]\nname = 'rival'\nzone = 'global'\ndurability = 'region'\n";
    let mesh = Mesh::in_world(&(hearth_stories::mesh::load_world("three-regions") + rival));
    let [ann, rival] = ["demo", "rival"].map(|tenant| sign_in(&mesh, EU, tenant, "ann"));
    let group = ann.group(&[]).await;
    rival.send_spaced(&rival.group(&[]).await, "plan b").await;
    ann.send_spaced(&group, "plan a1").await;
    ann.send_spaced(&group, "plan a2").await;
    ann.expect_hits("plan", &["plan a2", "plan a1"]).await;
    let cursor = ann.search_page("plan&limit=1").await["next"].as_str().unwrap().to_owned();
    for q in ["plan", "pl*&sender=ann", &format!("plan&cursor={cursor}")] {
        rival.expect_hits(q, &["plan b"]).await;
    }
    rival.expect_hits(&format!("plan&conversation_id={group}"), &[]).await;
}
