//! Reads one output of the mesh as one user.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::client::Client;
use super::facts::{self, Output};
use super::operation::{COMMON_WORD, Via};
use super::parse::{self, Ids, list, string};

/// The facts, or the code of a refusal.
type Observation = Result<Vec<String>, String>;

pub(super) async fn observe(client: &mut Client<'_>, ids: &Ids, output: Output) -> Vec<String> {
    read(client, ids, output).await.unwrap_or_else(|code| facts::refused(&code))
}

async fn read(client: &mut Client<'_>, ids: &Ids, output: Output) -> Observation {
    Ok(match output {
        Output::Stream(stream) => client.receive(stream, ids).await,
        Output::Details(room) => {
            parse::details(&client.get(&format!("/v1/groups/{}", ids.rooms[room].id)).await?)
        }
        Output::History(room) => {
            let path = format!("/v1/conversations/{}/messages?limit=200", ids.rooms[room].id);
            parse::history(&client.get(&path).await?)
        }
        Output::ActedHistory(room) => {
            let line = format!("GET /v1/conversations/{}/messages?limit=200", ids.rooms[room].id);
            parse::history(&client.call_via(Via::App, &line, &Value::Null).await?)
        }
        Output::Foreign(room) => foreign(client, ids, room).await,
        Output::Changes(room) => {
            let id = &ids.rooms[room].id;
            let path = format!("/v1/conversations/{id}/changes?after_ver=0&limit=200");
            let page = client.get(&path).await?;
            list(&page["changes"]).iter().flat_map(|frame| parse::event(ids, frame)).collect()
        }
        Output::Sync(room) => sync(client, ids, &ids.rooms[room].id).await,
        Output::Files(room) => {
            let mut facts = Vec::new();
            for (seq, id) in &ids.rooms[room].files {
                facts.push(match client.get(&format!("/v1/media/{id}")).await {
                    Ok(_) => format!("file of {seq}"),
                    Err(code) => format!("{} file of {seq}: {code}", facts::REFUSED),
                });
            }
            facts
        }
        Output::Inbox => {
            let page = client.get("/v1/inbox").await?;
            list(&page["conversations"]).iter().map(|row| parse::inbox_row(ids, row)).collect()
        }
        Output::OpenGroups => {
            let page = client.get("/v1/groups").await?;
            list(&page["groups"]).iter().map(|row| parse::open_group(ids, row)).collect()
        }
        Output::Mentions => {
            let page = client.get("/v1/mentions").await?;
            let fact = |it: &Value| format!("{} mention in {}", ids.room_of(it), it["seq"]);
            list(&page["mentions"]).iter().map(fact).collect()
        }
        Output::Profiles => {
            let page = client.get(&format!("/v1/users?ids={}", ids.users().join(","))).await?;
            list(&page["users"]).iter().filter_map(parse::profile).collect()
        }
        Output::WatchedPresence => {
            client.ping().await;
            client.presence.values().filter_map(parse::presence).collect()
        }
        Output::RequestedPresence => {
            let page = client.get(&format!("/v1/presence?ids={}", ids.users().join(","))).await?;
            list(&page["presence"]).iter().filter_map(parse::presence).collect()
        }
        Output::Subscription => {
            let page = client.get("/v1/subscriptions").await?;
            let address = client.address();
            let is_own = |it: &&Value| string(&it["url"]).ends_with(&address);
            let own = list(&page["subscriptions"]).iter().filter(is_own);
            own.map(|it| string(&it["state"]).to_owned()).collect()
        }
        Output::Search => {
            let page = client.get(&format!("/v1/search?q={COMMON_WORD}%20&limit=100")).await?;
            list(&page["hits"]).iter().map(|hit| parse::search_hit(ids, hit)).collect()
        }
    })
}

/// Returns the distinct refusals, and every response with data.
async fn foreign(app: &Client<'_>, ids: &Ids, room: usize) -> Vec<String> {
    let id = &ids.rooms[room].id;
    let mut paths =
        vec![format!("groups/{id}"), format!("search?q={COMMON_WORD}&conversation_id={id}")];
    paths.extend(["messages", "changes", "receipts"].map(|it| format!("conversations/{id}/{it}")));
    paths.extend(ids.rooms[room].files.values().map(|file| format!("media/{file}")));
    let mut facts = BTreeSet::new();
    for path in paths {
        let reply = app.call_via(Via::ForeignApp, &format!("GET /v1/{path}"), &Value::Null).await;
        facts.extend(
            reply.map_or_else(|code| facts::refused(&code), |body| vec![format!("{path}: {body}")]),
        );
    }
    facts.into_iter().collect()
}

async fn sync(client: &mut Client<'_>, ids: &Ids, id: &str) -> Vec<String> {
    let frame = json!({"type": "sync", "payload": {"after_ver": {id: 0}}});
    let mut facts = Vec::new();
    for frame in client.exchange(frame, &["sync.done"]).await {
        match string(&frame["type"]) {
            "sync.done" => {}
            "error" if frame["payload"]["code"] == "overloaded" => {
                return Box::pin(sync(client, ids, id)).await;
            }
            "error" => facts.extend(facts::refused(string(&frame["payload"]["code"]))),
            _ => facts.extend(parse::event(ids, &frame)),
        }
    }
    facts
}
