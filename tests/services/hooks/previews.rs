//! Tests of link previews, against the pages that `receiver.cjs` serves.

use hearth_stories::http;
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

use super::receiver::Receiver;
use super::sign_in;

pub(super) async fn links_are_previewed_within_the_egress_rules(mesh: &Mesh, site: &Receiver) {
    let [ann, bob, eve] = ["linker", "reader", "eve"].map(|name| sign_in(mesh, "demo", name, &[]));
    let group = ann.group(&["reader"]).await;
    let link = |page: &str| format!("{}/site/{page}#part", site.url);
    let path = |group: &str, seq: u64| format!("/v1/conversations/{group}/messages/{seq}/preview");
    let (first, none) = (path(&group, 1), json!({"preview": null}));

    ann.send(&group, &format!("See {}.", link("moved"))).await;
    let image = json!({"content_type": "image/gif", "data": "R0lGODlhAQABAAAAADs="});
    let preview =
        json!({"url": link("moved"), "title": "Lamps & more", "description": null, "image": image});
    let (own, other) = tokio::join!(ann.get(&first), bob.get(&first));
    assert_eq!([&own["preview"], &other["preview"]], [&preview; 2]);
    assert_eq!(eve.request("GET", &first, Value::Null).await.code(), "not_a_member");

    for (page, seq) in ["to-private", "huge", "missing", "loop"].into_iter().zip(2..) {
        ann.send(&group, &link(page)).await;
        assert_eq!(bob.get(&path(&group, seq)).await, none, "{page}");
    }
    ann.send(&group, &format!("{}/console/", mesh.admin("eu-west"))).await;
    assert_eq!(bob.get(&path(&group, 6)).await, none);
    let pinned = sign_in(mesh, "demo-eu", "linker", &[]);
    let pinned_group = pinned.group(&[]).await;
    pinned.send(&pinned_group, &link("page")).await;
    assert_eq!(pinned.get(&path(&pinned_group, 1)).await, none);

    let visits =
        [["moved", "page", "image", "to-private", "huge", "missing"], ["loop"; 6]].concat();
    assert_eq!(http::get(&site.url, "/site", "").await.body, json!(visits));

    ann.request_ok("DELETE", &first.replace("/preview", "?client_msg_id=d"), Value::Null).await;
    assert_eq!(bob.request("GET", &first, Value::Null).await.code(), "not_found");
}
