//! Tests that a conversation moves towards its senders unless somebody has chosen its home.

use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::user::User;
use serde_json::{Value, json};

/// The number of messages within which a conversation must have moved.
const MESSAGES: usize = 50;

async fn chat(user: &User, id: &str) {
    for _ in 0..MESSAGES {
        user.send(id, "hi").await;
    }
}

async fn home(user: &User, id: &str) -> (Value, Value) {
    let mut group = user.get(&format!("/v1/groups/{id}")).await;
    (group["home_region"].take(), group["home_pinned"].take())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conversation_follows_its_senders_unless_its_home_was_chosen() {
    let tenant = |name: &str, setting: &str| {
        format!("[[tenant]]\nname = '{name}'\nzone = 'global'\ndurability = 'region'\n{setting}\n")
    };
    let tenants = tenant("off", "follow_members = false") + &tenant("fixed", "home = 'ap-south'");
    let mut mesh = Mesh::in_world(&(small_world() + &tenants));
    let users = |mesh: &Mesh, tenant| {
        (User::new(mesh, "ap-south", tenant, "ann"), User::new(mesh, "us-east", tenant, "bob"))
    };
    let group = |fields: Value| {
        let mut request = json!({"name": "tea", "members": ["bob"]});
        request.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        request
    };
    let (ann, bob) = users(&mesh, "demo");
    let free = [
        ann.create_group(group(json!({}))).await,
        ann.create_group(group(json!({"durability": "region"}))).await,
        ann.direct("bob").await,
    ];
    let chosen = ann.create_group(group(json!({"home_region": "ap-south"}))).await;
    let moved = bob.create_group(group(json!({}))).await;
    mesh.run_ok(&["conversation", "move", &moved, "--to", "ap-south"]);
    let mut staying = vec![("demo", chosen, true), ("demo", moved, true)];
    let pinned = [
        ann.create_group(group(json!({}))).await,
        User::new(&mesh, "ap-south", "demo", "cem").direct("bob").await,
    ];
    for id in pinned {
        mesh.run_ok(&["conversation", "move", &id, "--to", "ap-south"]);
        assert_eq!(home(&bob, &id).await, (json!("ap-south"), json!(true)));
        staying.push(("demo", id, true));
    }
    for (tenant, is_pinned) in [("off", false), ("fixed", true)] {
        let id = users(&mesh, tenant).0.create_group(group(json!({}))).await;
        staying.push((tenant, id, is_pinned));
    }

    // Ann's edge watches none of them.
    bob.until_joined(&free[2]).await;
    let mut socket = bob.connect().await;
    for (tenant, id, _) in &staying {
        chat(&users(&mesh, tenant).1, id).await;
    }
    for id in &free {
        chat(&bob, id).await;
        let is_move = |event: &Value| {
            event["conversation_id"] == *id && event["payload"]["home_region"] == "us-east"
        };
        assert_eq!(socket.next_where("the move", is_move).await["type"], "conversation.updated");
    }
    // The conversations have just moved, so they do not follow Ann back.
    for id in &free {
        chat(&ann, id).await;
    }
    assert_eq!(mesh.counter("hearth_automatic_moves_total").await, 3);

    mesh.stop();
    mesh.start_adding(&["--wan"]);
    for (tenant, id, is_pinned) in &staying {
        assert_eq!(home(&users(&mesh, tenant).1, id).await, (json!("ap-south"), json!(is_pinned)));
    }

    // No edge remembers the moves. They find the new home although the old one cannot redirect them,
    // and nothing takes over a single-region shard.
    let ann = User::new(&mesh, "eu-west", "demo", "ann");
    eventually("a local inbox", || async {
        (ann.status("GET", "/v1/inbox", json!(null)).await == 200).then_some(())
    })
    .await;
    mesh.run_ok(&["region", "kill", "ap-south"]);
    assert_eq!(home(&ann, &free[1]).await, (json!("us-east"), json!(false)));
    let mut socket = users(&mesh, "demo").1.connect().await;
    ann.send(&free[1], "found").await;
    socket.next_where("the message", |event| event["payload"]["body"] == "found").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_depends_on_a_lost_region_that_a_conversation_has_left_or_would_get() {
    let additions = "[[tenant]]\nname = 'local'\nzone = 'global'\ndurability = 'region'\n\
                     [[region]]\nid = 9\nname = 'goa'\nlat = 15.5\nlon = 73.8\ncores = 0\n";
    let mesh = Mesh::in_world(&(small_world() + additions));
    let user = |name, region| User::new(&mesh, region, "local", name);
    let (ann, bob) = (user("ann", "ap-south"), user("bob", "eu-west"));
    let (direct, group) = (ann.direct("bob").await, ann.group(&["bob"]).await);
    let hooks = format!("/v1/conversations/{group}/hooks");
    let hook = ann.request_ok("POST", &hooks, json!({"name": "CI"})).await["url"].take();
    for id in [&direct, &group] {
        // Bob's edge learns the original home.
        bob.send(id, "hi").await;
        mesh.run_ok(&["conversation", "move", id, "--to", "us-east"]);
    }
    mesh.run_ok(&["region", "kill", "ap-south"]);

    let path = hook.as_str().unwrap().strip_prefix(&ann.edge).unwrap();
    bob.request_ok("POST", path, json!({"body": "from a service"})).await;
    bob.send(&group, "from an edge").await;
    bob.request_ok("PUT", "/v1/blocks/ann", Value::Null).await;
    assert_eq!(user("ann", "us-east").try_send(&direct).await, "blocked");
    let cem = user("cem", "goa");
    for id in [cem.direct("bob").await, cem.group(&[]).await] {
        assert_eq!(home(&cem, &id).await.0, "eu-west");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unpinned_conversation_follows_its_senders_until_it_is_moved_again() {
    let mesh = Mesh::in_world(&small_world());
    let user = |name, region| User::new(&mesh, region, "demo", name);
    let (ann, bob) = (user("ann", "ap-south"), user("bob", "us-east"));
    let request = json!({"name": "tea", "members": ["bob"], "home_region": "ap-south"});
    let id = ann.create_group(request).await;
    for region in ["ap-south", "eu-west", "ap-south"] {
        mesh.run_ok(&["conversation", "unpin", &id]);
        mesh.run_ok(&["conversation", "move", &id, "--to", region]);
        assert_eq!(home(&bob, &id).await, (json!(region), json!(true)));
    }
    for _ in 0..2 {
        mesh.run_ok(&["conversation", "unpin", &id]);
        assert_eq!(home(&bob, &id).await, (json!("ap-south"), json!(false)));
    }
    chat(&bob, &id).await;
    eventually("the automatic move", || async {
        (home(&bob, &id).await == (json!("us-east"), json!(false))).then_some(())
    })
    .await;
}
