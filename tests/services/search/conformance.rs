//! Conformance tests that every search engine must pass, through the public API.

use futures_util::future::join_all;
use hearth_stories::mesh::Mesh;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

use super::EU;
use super::user::{User, snippets};

const TEXTS: [&str; 10] = [
    "red fox",
    "The quick red fox is running home",
    "fox, red",
    "red foxes run",
    "😀 Café in der Straße",
    "今日は日本語を勉強します",
    "本日 한국어를 ภาษาไทย",
    "see https://example.org/a_b?c=1",
    "ПРИВЕТ, мир",
    "foxtrot OR tango",
];

/// Queries and their expected hits, as indexes into [`TEXTS`].
const CASES: [(&str, &[usize]); 26] = [
    ("FOX", &[3, 2, 1, 0]),
    ("runs", &[3, 1]),
    ("home quick", &[1]),
    ("home tango", &[]),
    ("\"red fox\"", &[1, 0]),
    ("\"foxes", &[3]),
    ("fo", &[]),
    ("fo*", &[9, 3, 2, 1, 0]),
    ("runn* \"quick red\"", &[1]),
    ("red fox&order=best", &[0, 1, 2, 3]),
    ("foxes&order=best", &[3, 2, 0, 1]),
    ("fox*&order=best", &[2, 0, 1, 9, 3]),
    ("cafe STRASSE", &[4]),
    ("😀", &[4]),
    ("日本語", &[5]),
    ("本日", &[6]),
    ("本", &[6, 5]),
    ("한국어 ไทย", &[6]),
    ("example.org", &[7]),
    ("org.example", &[]),
    ("прив*", &[8]),
    ("or", &[9]),
    ("home OR tango", &[]),
    ("words:fox", &[]),
    ("*", &[]),
    ("\\\0(\"{[", &[]),
];

pub(super) async fn run(mesh: &Mesh, tenant: &str, engine: &str) {
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| User::at(mesh, EU, tenant, name));
    tokio::join!(
        Box::pin(queries(&ann)),
        Box::pin(filters_and_pages(&ann, &bob)),
        Box::pin(revisions(&ann)),
        Box::pin(rights(&ann, &bob, &eve)),
        Box::pin(garbage(&ann)),
    );
    let zone = if engine == "embedded" { "global" } else { "eu" };
    let purges = format!("hearth_search_purges_total{{zone=\"{zone}\"}}");
    let admin = mesh.admin(EU);
    eventually("a purge", || async { (http::counter(&admin, &purges).await > 0).then_some(()) })
        .await;
    let token =
        mesh.must(&["token", "--user", "root", "--tenant", tenant, "--role", "tenant_admin"]);
    rebuild(&User { edge: mesh.edge(EU), token: token.trim().to_owned() }, &ann, engine).await;
}

async fn queries(ann: &User) {
    let group = ann.group(&[]).await;
    let mut acks = Vec::new();
    for text in TEXTS {
        acks.push(ann.say(&group, text).await);
    }
    ann.finds("tango", &[TEXTS[9]]).await;
    cases(ann).await;
    let hit = json!({
        "conversation_id": group, "seq": 5, "sender": "ann", "ts_ms": acks[4]["ts_ms"],
        "snippet": TEXTS[4], "highlights": [[3, 7], [15, 21]],
    });
    assert_eq!(
        ann.page("stra* cafe").await,
        json!({"hits": [hit], "next": null, "complete": true})
    );
}

async fn cases(ann: &User) {
    for (q, wanted) in CASES {
        let wanted: Vec<&str> = wanted.iter().map(|n| TEXTS[*n]).collect();
        assert_eq!(snippets(&ann.page(q).await), wanted, "{q}");
    }
}

async fn filters_and_pages(ann: &User, bob: &User) {
    let group = ann.group(&["bob"]).await;
    let direct = ann.create("/v1/conversations", json!({"kind": "direct", "user_id": "bob"})).await;
    let wish = json!({"kind": "channel", "name": "news", "members": ["bob"]});
    let channel = ann.create("/v1/groups", wish).await;
    ann.say(&group, "tea 1").await;
    let ts_ms = bob.say(&direct, "tea 2").await["ts_ms"].clone();
    ann.say(&channel, "tea 3").await;
    bob.finds("tea", &["tea 3", "tea 2", "tea 1"]).await;
    bob.finds("tea&sender=ann", &["tea 3", "tea 1"]).await;
    bob.finds(&format!("tea&conversation_id={direct}"), &["tea 2"]).await;
    bob.finds(&format!("tea&before_ms={ts_ms}"), &["tea 1"]).await;
    bob.finds(&format!("tea&after_ms={ts_ms}"), &["tea 3"]).await;
    bob.finds(&format!("tea&before_ms=0&after_ms={}", u64::MAX), &[]).await;

    // Send concurrently, so that some messages have the same timestamp.
    let first = bob.say(&group, "page first").await["ts_ms"].as_u64().unwrap();
    let texts: Vec<_> =
        (0..23).map(|n| format!("{} {n}", ["page", "pages", "a page"][n % 3])).collect();
    join_all(texts.iter().zip([&group, &direct].iter().cycle()).map(|(it, to)| ann.say(to, it)))
        .await;
    for order in ["newest", "best"] {
        let q = format!("page&order={order}");
        let all = eventually("all pages", || async {
            Some(bob.page(&format!("{q}&limit=100")).await).filter(|it| snippets(it).len() == 24)
        })
        .await;
        let mut cursor = String::new();
        for wanted in snippets(&all).chunks(6) {
            let page = bob.page(&format!("{q}&limit=6{cursor}")).await;
            assert_eq!(snippets(&page), wanted, "{q}");
            cursor = page["next"].as_str().map(|it| format!("&cursor={it}")).unwrap_or_default();
        }
        assert_eq!(cursor, "");
    }
    // The engine itself has to apply the filter, because a query for one hit gives up after eight
    // non-matching results.
    bob.finds("page&limit=1&sender=bob", &["page first"]).await;
    bob.finds(&format!("page&limit=1&before_ms={}", first + 1), &["page first"]).await;
    bob.must("PUT", "/v1/blocks/ann", Value::Null).await;
    bob.finds("page&limit=1", &["page first"]).await;
    bob.must("DELETE", "/v1/blocks/ann", Value::Null).await;
    bob.finds("tea", &["tea 3", "tea 2", "tea 1"]).await;
}

/// Checks that old text is not found once an edit or deletion is acknowledged, even if the index
/// lags.
async fn revisions(ann: &User) {
    let group = ann.group(&[]).await;
    let (first, second) = (ann.say(&group, "apple 1").await, ann.say(&group, "apple 2").await);
    ann.finds("apple", &["apple 2", "apple 1"]).await;
    ann.edit(&group, &first, "pear").await;
    ann.finds("apple", &["apple 2"]).await;
    ann.delete(&group, &second).await;
    ann.finds("apple", &[]).await;
    assert_eq!(ann.finds("pear", &["pear"]).await["hits"][0]["ts_ms"], first["ts_ms"]);
}

async fn rights(ann: &User, bob: &User, eve: &User) {
    let group = ann.group(&["bob"]).await;
    let members = format!("/v1/groups/{group}/members");
    let finds_nothing = async |user: &User| {
        user.finds("vault&limit=1", &[]).await;
        user.finds(&format!("va*&conversation_id={group}"), &[]).await;
    };
    join_all((0..10).map(|_| bob.say(&group, "vault old"))).await;
    bob.finds("vault", &["vault old"; 10]).await;
    finds_nothing(eve).await;

    ann.must("POST", &members, json!({"add": ["eve"]})).await;
    ann.say(&group, "vault new").await;
    eve.finds("vault&limit=1", &["vault new"]).await;

    ann.must("POST", &members, json!({"remove": ["eve"]})).await;
    finds_nothing(eve).await;
    bob.must("POST", &format!("/v1/groups/{group}/leave"), Value::Null).await;
    finds_nothing(bob).await;
}

async fn garbage(ann: &User) {
    let parameters = [
        "limit=0",
        "limit=-1",
        "order=worst",
        "before_ms=noon",
        "sender=%00",
        "cursor=%FF",
        "cursor=1-2-3&order=best",
        "cursor=ffffffffffffffff-0-0",
    ];
    let queries = [String::new(), "a".repeat(257), "a ".repeat(33)];
    for q in parameters.map(|it| format!("a&{it}")).iter().chain(&queries) {
        assert_eq!(ann.search(q).await.code(), "bad_request", "{q}");
    }
    assert_eq!(ann.search("a&conversation_id=cnv_x").await.code(), "not_found");
    let anonymous = http::request("GET", &ann.edge, "/v1/search?q=a", None, "").await;
    assert_eq!(anonymous.unwrap().status, 401);
}

async fn rebuild(admin: &User, ann: &User, engine: &str) {
    let status = || admin.must("GET", "/v1/search/status", Value::Null);
    let order = async |by: &User| by.ask("POST", "/v1/search/rebuild", &Value::Null).await.status;
    let before = status().await;
    assert_eq!(before["engine"], engine);
    assert_eq!([order(ann).await, order(admin).await, order(admin).await], [403, 202, 429]);
    eventually("a new generation", || async {
        assert_eq!(
            snippets(&ann.page("pear").await),
            ["pear"],
            "queries keep working during the rebuild"
        );
        (status().await["generation"] != before["generation"]).then_some(())
    })
    .await;
    cases(ann).await;
}
