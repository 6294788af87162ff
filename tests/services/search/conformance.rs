//! Conformance tests that every search engine must pass, through the public API.

use futures_util::future::join_all;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::search::snippets;
use hearth_stories::user::{Retry, User};
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

use super::EU;
use super::user::{seq_of, sign_in};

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
const CASES: [(&str, &[usize]); 27] = [
    // The last word is also a prefix, unless a space follows it.
    ("FOX", &[9, 3, 2, 1, 0]),
    ("FOX ", &[3, 2, 1, 0]),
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
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| sign_in(mesh, EU, tenant, name));
    tokio::join!(
        Box::pin(queries(&ann)),
        Box::pin(spellings_and_files(mesh, tenant)),
        Box::pin(filters_and_pages(&ann, &bob)),
        Box::pin(revisions(&ann)),
        Box::pin(permissions(&ann, &bob, &eve)),
        Box::pin(invalid_queries(&ann)),
    );
    let zone = if engine == "embedded" { "global" } else { "eu" };
    let purges = format!("hearth_search_purges_total{{zone=\"{zone}\"}}");
    eventually("a purge", || async { (mesh.counter(&purges).await > 0).then_some(()) }).await;
    let token =
        mesh.run_ok(&["token", "--user", "root", "--tenant", tenant, "--role", "tenant_admin"]);
    rebuild(
        &User::with_token(mesh.edge(EU), token.trim().to_owned()).retrying(Retry::Unavailable),
        &ann,
        engine,
    )
    .await;
}

async fn queries(ann: &User) {
    let group = ann.group(&[]).await;
    let mut acks = Vec::new();
    for text in TEXTS {
        acks.push(ann.send_spaced(&group, text).await);
    }
    ann.expect_hits("tango", &[TEXTS[9]]).await;
    cases(ann).await;
    let hit = json!({
        "conversation_id": group, "seq": 5, "sender": "ann", "ts_ms": acks[4]["ts_ms"],
        "snippet": TEXTS[4], "highlights": [[3, 7], [15, 21]],
    });
    assert_eq!(
        ann.search_page("stra* cafe").await,
        json!({"hits": [hit], "next": null, "complete": true})
    );
}

async fn cases(ann: &User) {
    for (q, expected) in CASES {
        let expected: Vec<&str> = expected.iter().map(|n| TEXTS[*n]).collect();
        assert_eq!(snippets(&ann.search_page(q).await), expected, "{q}");
    }
}

pub(super) async fn spellings_and_files(mesh: &Mesh, tenant: &str) {
    let user = sign_in(mesh, EU, tenant, "uma");
    let group = user.group(&[]).await;
    let texts = [
        "Işık w Łodzi",
        "C++ on Thursday",
        "C# on ASP.NET",
        "plan c: a net",
        "بالمَدْرَسَة",
        "tried #ubuntu-de, @zoe",
        "ubuntu de zoe",
    ];
    for text in texts {
        user.send_spaced(&group, text).await;
    }
    user.expect_hits("ubuntu", &[texts[6], texts[5]]).await;
    for (q, n, highlight) in [
        ("ışık", 0, [0, 4]),
        ("lodzi", 0, [7, 12]),
        ("c++", 1, [0, 3]),
        ("thurs", 1, [7, 15]),
        ("c#", 2, [0, 2]),
        (".net", 2, [9, 13]),
        ("asp.net&order=best", 2, [6, 13]),
        ("c", 3, [5, 6]),
        ("مدرسه", 4, [0, 12]),
        ("try", 5, [0, 5]),
        ("#ubuntu", 5, [6, 13]),
        ("#ub*", 5, [6, 13]),
        ("#ubuntu-de&order=best", 5, [6, 16]),
        ("@zoe", 5, [18, 22]),
    ] {
        let page = user.expect_hits(q, &[texts[n]]).await;
        assert_eq!(page["hits"][0]["highlights"], json!([highlight]), "{q}");
    }

    let file = User::new(mesh, EU, tenant, "uma").upload(b"not a picture").await;
    let message = json!({
        "conversation_id": group, "client_msg_id": "file", "body": "as promised",
        "attachments": [{"media_id": file}],
    });
    let sent = user.request_ok("POST", "/v1/messages", message).await;
    // These are more than a query for one hit verifies, so the engine has to apply `has` itself.
    join_all((0..9).map(|_| user.send_spaced(&group, "later"))).await;
    user.expect_hits("later", &["later"; 9]).await;
    user.expect_hits("a.png", &["lamp ä.png"]).await;
    user.expect_hits("promised lamp", &["as promised\nlamp ä.png"]).await;
    user.expect_hits("lamp&has=image", &[]).await;
    let files = user.request_ok("GET", "/v1/search?has=file&limit=1", Value::Null).await;
    assert_eq!(files["hits"][0]["attachments"][0]["media_id"], file);
    user.edit(&group, seq_of(&sent), "revised").await;
    user.expect_hits("revised&has=file", &["revised"]).await;
    user.unsend(&group, seq_of(&sent)).await;
    user.expect_hits("lamp", &[]).await;
}

async fn filters_and_pages(ann: &User, bob: &User) {
    let group = ann.group(&["bob"]).await;
    let direct = ann.direct("bob").await;
    let request = json!({"kind": "channel", "name": "news", "members": ["bob"]});
    let channel = ann.create_group(request).await;
    ann.send_spaced(&group, "tea 1").await;
    let ts_ms = bob.send_spaced(&direct, "tea 2").await["ts_ms"].clone();
    ann.send_spaced(&channel, "tea 3").await;
    bob.expect_hits("tea", &["tea 3", "tea 2", "tea 1"]).await;
    bob.expect_hits("tea&sender=ann", &["tea 3", "tea 1"]).await;
    bob.expect_hits(&format!("tea&conversation_id={direct}"), &["tea 2"]).await;
    bob.expect_hits(&format!("tea&before_ms={ts_ms}"), &["tea 1"]).await;
    bob.expect_hits(&format!("tea&after_ms={ts_ms}"), &["tea 3"]).await;
    bob.expect_hits(&format!("tea&before_ms=0&after_ms={}", u64::MAX), &[]).await;

    // Send concurrently, so that some messages have the same timestamp.
    let first = bob.send_spaced(&group, "page first").await["ts_ms"].as_u64().unwrap();
    let texts: Vec<_> =
        (0..23).map(|n| format!("{} {n}", ["page", "pages", "a page"][n % 3])).collect();
    join_all(
        texts.iter().zip([&group, &direct].iter().cycle()).map(|(it, to)| ann.send_spaced(to, it)),
    )
    .await;
    for order in ["newest", "best"] {
        let q = format!("page&order={order}");
        let all = eventually("all pages", || async {
            Some(bob.search_page(&format!("{q}&limit=100")).await)
                .filter(|it| snippets(it).len() == 24)
        })
        .await;
        let mut cursor = String::new();
        for expected in snippets(&all).chunks(6) {
            let page = bob.search_page(&format!("{q}&limit=6{cursor}")).await;
            assert_eq!(snippets(&page), expected, "{q}");
            cursor = page["next"].as_str().map(|it| format!("&cursor={it}")).unwrap_or_default();
        }
        assert_eq!(cursor, "");
    }
    // The engine itself has to apply the filter, because a query for one hit gives up after eight
    // non-matching results.
    bob.expect_hits("page&limit=1&sender=bob", &["page first"]).await;
    bob.expect_hits(&format!("page&limit=1&before_ms={}", first + 1), &["page first"]).await;
    bob.request_ok("PUT", "/v1/blocks/ann", Value::Null).await;
    bob.expect_hits("page&limit=1", &["page first"]).await;
    bob.request_ok("DELETE", "/v1/blocks/ann", Value::Null).await;
    bob.expect_hits("tea", &["tea 3", "tea 2", "tea 1"]).await;
}

/// Checks that old text is not found once an edit or deletion is acknowledged, even if the index
/// lags.
async fn revisions(ann: &User) {
    let group = ann.group(&[]).await;
    let (first, second) =
        (ann.send_spaced(&group, "apple 1").await, ann.send_spaced(&group, "apple 2").await);
    ann.expect_hits("apple", &["apple 2", "apple 1"]).await;
    ann.edit(&group, seq_of(&first), "pear").await;
    ann.expect_hits("apple", &["apple 2"]).await;
    ann.unsend(&group, seq_of(&second)).await;
    ann.expect_hits("apple", &[]).await;
    assert_eq!(ann.expect_hits("pear", &["pear"]).await["hits"][0]["ts_ms"], first["ts_ms"]);
}

async fn permissions(ann: &User, bob: &User, eve: &User) {
    let request = json!({"name": "talk", "members": ["bob"], "history_visibility": "joined"});
    let group = ann.create_group(request).await;
    let members = format!("/v1/groups/{group}/members");
    let finds_nothing = async |user: &User| {
        user.expect_hits("vault&limit=1", &[]).await;
        user.expect_hits(&format!("va*&conversation_id={group}"), &[]).await;
    };
    join_all((0..10).map(|_| bob.send_spaced(&group, "vault old"))).await;
    bob.expect_hits("vault", &["vault old"; 10]).await;
    finds_nothing(eve).await;

    ann.request_ok("POST", &members, json!({"add": ["eve"]})).await;
    ann.send_spaced(&group, "vault new").await;
    eve.expect_hits("vault&limit=1", &["vault new"]).await;

    ann.request_ok("POST", &members, json!({"remove": ["eve"]})).await;
    finds_nothing(eve).await;
    bob.request_ok("POST", &format!("/v1/groups/{group}/leave"), Value::Null).await;
    finds_nothing(bob).await;
}

async fn invalid_queries(ann: &User) {
    let parameters = [
        "limit=0",
        "limit=-1",
        "order=worst",
        "has=pets",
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
    let status = || admin.request_ok("GET", "/v1/search/status", Value::Null);
    let request_rebuild = async |user: &User| {
        http::call("POST", &user.edge, "/v1/search/rebuild", &user.token, Value::Null).await.status
    };
    let before = status().await;
    assert_eq!(before["engine"], engine);
    assert_eq!(
        [request_rebuild(ann).await, request_rebuild(admin).await, request_rebuild(admin).await],
        [403, 202, 429]
    );
    eventually("a new generation", || async {
        assert_eq!(
            snippets(&ann.search_page("pear").await),
            ["pear"],
            "queries keep working during the rebuild"
        );
        (status().await["generation"] != before["generation"]).then_some(())
    })
    .await;
    cases(ann).await;
}
