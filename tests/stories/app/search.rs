//! The backend's search of its whole tenant.

use hearth_stories::mesh::Mesh;
use hearth_stories::opensearch::OpenSearch;
use hearth_stories::user::text;
use serde_json::json;

use super::{app, app_of, start, world};

#[tokio::test]
async fn the_embedded_index_is_searched_by_tenant() {
    Box::pin(search_by_tenant(start("one-region", ""))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn opensearch_is_searched_by_tenant() {
    let Some(server) = OpenSearch::start().await else { return };
    let world = world("one-region", "");
    let zone = &world.parse::<toml::Table>().unwrap()["tenant"][0]["zone"];
    let services = format!("[search.opensearch.{zone}]\nurl = '{}'\nreplicas = 0", server.url);
    let mesh = Mesh::with_files(&[("--world", &world), ("--services", &services)], &[]);
    Box::pin(search_by_tenant(mesh)).await;
}

async fn search_by_tenant(mesh: Mesh) {
    let (app, other) = (app(&mesh), app_of(&mesh, "other"));
    let mut groups = Vec::new();
    for (sender, body) in [(&app, "lamp a"), (&app, "lamp b"), (&other, "lamp c"), (&app, "lamp d")]
    {
        let group = sender.group(&["ann"]).await;
        sender.send_spaced(&group, body).await;
        groups.push(group);
    }
    other.expect_hits("lamp", &["lamp c"]).await;
    app.expect_hits("lamp", &["lamp d", "lamp b", "lamp a"]).await;
    let first = app.get("/v1/search?q=lamp&limit=2").await;
    let rest =
        app.list(&format!("/v1/search?q=lamp&cursor={}", text(&first["next"])), "hits").await;
    assert_eq!((rest.len(), &rest[0]["conversation_id"]), (1, &json!(groups[0])));
    assert_eq!(app.get("/v1/search?q=...").await["hits"], json!([]));

    app.request_ok("POST", "/v1/erasures", json!({"conversation_id": groups[3]})).await;
    app.expect_hits("lamp", &["lamp b", "lamp a"]).await;
}
