//! Performs operations on the mesh.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hearth_stories::user::{self, text};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::client::Client;
use super::operation::{Action, Operation, RoomAction, Transport, Via};
use super::parse::{Ids, RoomIds};
use super::state::{
    APP, BOT, Kind, Restriction, Setting, TENANT_ADMIN, User, display_name, users_and_app,
};
use super::testbed::{self, REGIONS, Reply, Testbed};

/// The documented time in which services notice a change of an account. No route shows when they
/// have, and an earlier operation would have an unspecified outcome.
const ACCOUNT_LAG: Duration = Duration::from_secs(3);
const ERASURE_POLL_INTERVAL: Duration = Duration::from_millis(500);
const EMOJI: &str = "👍";
const EMOJI_IN_PATH: &str = "%F0%9F%91%8D";

/// The users of one seed.
pub(super) struct Tenant<'a> {
    pub(super) clients: BTreeMap<User, Client<'a>>,
    pub(super) ids: Ids,
}

impl<'a> Tenant<'a> {
    /// Creates the bot, and signs in every user with a profile.
    pub(super) async fn start(testbed: &'a Testbed<'a>, seed: u64) -> Self {
        let mut this = Self { clients: BTreeMap::new(), ids: Ids::default() };
        for (index, user) in users_and_app().enumerate() {
            let mut client = Client::new(testbed, testbed::tenant(seed), user, index % REGIONS);
            if user != BOT {
                client.token = client.issue_token(&client.phone());
                let settings = json!({"show_last_seen": true, "push_preview": "full"});
                let profile = json!({"display_name": display_name(user), "settings": settings});
                // The tenant may not let users edit their profiles.
                let via = if user == APP { Via::OwnToken } else { Via::App };
                client.call_via(via, "PATCH /v1/users/me", &profile).await.unwrap();
            }
            this.clients.insert(user, client);
        }
        let bot = json!({"name": display_name(BOT)});
        let bot = this.clients[TENANT_ADMIN].call("POST /v1/bots", bot).await.unwrap();
        this.ids.bot = text(&bot["user_id"]);
        this.client(BOT).token = text(&bot["token"]);
        let ids = &this.ids;
        join_all(this.clients.values_mut().map(|client| client.sign_in(ids))).await;
        this
    }

    /// Resumes the bot after its creator's sign-out, unless it was deleted.
    async fn resume_bot(&mut self) {
        let admin = &self.clients[TENANT_ADMIN];
        let Some(bot) = admin.get("/v1/bots").await.unwrap()["bots"].get(0).cloned() else {
            return;
        };
        assert_eq!(bot["paused"], true);
        let suspensions = admin.get("/v1/moderation/suspensions").await.unwrap();
        let is_suspended = suspensions.to_string().contains(&self.ids.bot);
        self.client(BOT).until_refused("unauthenticated").await;
        let resume = format!("POST /v1/bots/{}/resume", self.ids.bot);
        self.clients[TENANT_ADMIN].call(&resume, Value::Null).await.unwrap();
        if is_suspended {
            self.client(BOT).until_refused("forbidden").await;
        } else {
            self.sign_in(BOT).await;
        }
    }

    fn client(&mut self, user: User) -> &mut Client<'a> {
        self.clients.get_mut(user).unwrap()
    }

    async fn sign_in(&mut self, user: User) {
        self.clients.get_mut(user).unwrap().sign_in(&self.ids).await;
    }

    /// Sends the request of an operation.
    pub(super) async fn perform(&mut self, operation: &Operation) -> Reply {
        self.client(operation.actor).via = operation.via;
        let reply = self.request(operation).await;
        self.client(operation.actor).via = Via::OwnToken;
        reply
    }

    async fn request(&mut self, operation: &Operation) -> Reply {
        let client = self.clients.get_mut(operation.actor).unwrap();
        let ids = &self.ids;
        let suspension = |user: User| format!("/v1/moderation/suspensions/{}", ids.user(user));
        let (line, body): (String, Value) = match operation.action {
            Action::In(room, action) => {
                return Box::pin(perform_in(client, &mut self.ids, operation, room, action)).await;
            }
            Action::Create(Kind::Direct, ref others) => {
                let body = json!({"kind": "direct", "user_id": ids.user(others[0])});
                ("POST /v1/conversations".into(), body)
            }
            Action::Create(kind, ref others) => {
                let kind = if kind == Kind::Channel { "channel" } else { "group" };
                let members: Vec<&str> = others.iter().copied().map(|it| ids.user(it)).collect();
                (
                    "POST /v1/groups".into(),
                    json!({"name": "room", "kind": kind, "members": members}),
                )
            }
            Action::Block(user) => (format!("PUT /v1/blocks/{}", ids.user(user)), Value::Null),
            Action::Unblock(user) => (format!("DELETE /v1/blocks/{}", ids.user(user)), Value::Null),
            Action::ShowPresence(audience) => {
                ("PATCH /v1/users/me".into(), json!({"settings": {"show_presence": audience}}))
            }
            Action::SetStatus => {
                ("PATCH /v1/users/me".into(), json!({"status_text": operation.text()}))
            }
            Action::SubscribeToTenant => subscription(client, None),
            Action::Suspend(user) => {
                (format!("PUT {}", suspension(user)), json!({"reason": "spam"}))
            }
            Action::Reinstate(user) => (format!("DELETE {}", suspension(user)), Value::Null),
            Action::Erase(user) => ("POST /v1/erasures".into(), json!({"user_id": ids.user(user)})),
            Action::DeleteBot => (format!("DELETE /v1/bots/{}", ids.bot), Value::Null),
            Action::RotateBotToken => (format!("POST /v1/bots/{}/token", ids.bot), Value::Null),
            Action::RemoveDevice => (format!("DELETE /v1/devices/{}", client.phone()), Value::Null),
            Action::SignOut(user) => {
                let id = if user == operation.actor { "me" } else { ids.user(user) };
                (format!("POST /v1/users/{id}/sign-out"), Value::Null)
            }
        };
        client.call(&line, body).await
    }

    /// Records the ids in the response to an accepted operation. Waits until the devices that it
    /// locks out have lost their access, and signs them in again if they may.
    pub(super) async fn complete(&mut self, operation: &Operation, response: &Value) {
        let accepted = Instant::now();
        match operation.action {
            Action::Create(..) => {
                let id = text(&response["conversation_id"]);
                self.ids.rooms.push(RoomIds { id, ..RoomIds::default() });
            }
            Action::In(room, RoomAction::Invite) => {
                self.ids.rooms[room].invite_code = text(&response["code"]);
            }
            Action::In(room, RoomAction::CreateHook) => {
                let url = text(&response["url"]);
                self.ids.rooms[room].hook_secret = url.rsplit('/').next().unwrap().to_owned();
                self.ids.rooms[room].hook_id = text(&response["hook_id"]);
            }
            Action::In(_, RoomAction::Erase) => self.until_hidden(response).await,
            Action::Erase(user) => {
                self.ids.erasing = Some(user);
                self.client(user).until_refused("erased").await;
                self.until_hidden(response).await;
            }
            Action::Suspend(user) => self.client(user).until_refused("forbidden").await,
            Action::Reinstate(user) => self.sign_in(user).await,
            Action::DeleteBot => self.client(BOT).until_refused("unauthenticated").await,
            Action::RotateBotToken => {
                self.client(BOT).until_refused("unauthenticated").await;
                self.client(BOT).token = text(&response["token"]);
                self.sign_in(BOT).await;
                self.clients[BOT].resume_subscription().await;
            }
            Action::SignOut(user) => {
                self.client(user).until_refused("unauthenticated").await;
                self.sign_in(user).await;
                self.clients[user].resume_subscription().await;
                if user == TENANT_ADMIN {
                    self.resume_bot().await;
                }
            }
            Action::RemoveDevice => {
                self.clients.get_mut(operation.actor).unwrap().replace_phone(&self.ids).await;
            }
            Action::In(..)
            | Action::Block(_)
            | Action::Unblock(_)
            | Action::ShowPresence(_)
            | Action::SetStatus
            | Action::SubscribeToTenant => {}
        }
        if operation.is_asynchronous() {
            sleep_until(accepted + ACCOUNT_LAG).await;
        }
    }

    async fn until_hidden(&self, erasure: &Value) {
        let path = format!("/v1/erasures/{}", text(&erasure["erasure_id"]));
        let deadline = Instant::now() + 3 * hearth_stories::HANG_TIMEOUT;
        while self.clients[TENANT_ADMIN].get(&path).await.unwrap()["state"] == "pending" {
            assert!(Instant::now() < deadline, "{path} stays pending");
            sleep(ERASURE_POLL_INTERVAL).await;
        }
    }
}

async fn perform_in(
    client: &mut Client<'_>,
    ids: &mut Ids,
    operation: &Operation,
    index: usize,
    action: RoomAction,
) -> Reply {
    let room = &ids.rooms[index];
    let id = room.id.as_str();
    let key = format!("m{}", operation.number);
    let text = operation.text();
    if let Some((kind, payload)) =
        frame(action, &text).filter(|_| client.is_connected() && operation.via == Via::OwnToken)
    {
        let frame =
            json!({"type": kind, "conversation_id": id, "client_msg_id": key, "payload": payload});
        return client.request(frame).await;
    }

    let mut message = json!({"conversation_id": id, "client_msg_id": key, "body": text});
    let path = format!("/v1/conversations/{id}");
    let group = format!("/v1/groups/{id}");
    let members = format!("POST {group}/members");
    let reaction = |seq: usize| format!("{path}/messages/{seq}/reactions/{EMOJI_IN_PATH}");
    let (line, body): (String, Value) = match action {
        RoomAction::Publish if client.is_connected() => return client.publish(id, &text).await,
        RoomAction::SendFile if client.get("/v1/limits").await.is_ok() => {
            let edge = client.testbed.address(client.region, "edge").to_owned();
            let caller = client.caller(operation.via);
            let mut uploader = user::User::with_token(edge, caller.token.to_owned());
            uploader.acting_user = caller.acting_user.map(str::to_owned);
            let file = uploader.upload(b"notes").await;
            message["attachments"] = json!([{"media_id": file}]);
            message["mentions"] = json!(ids.users());
            let ack = client.call("POST /v1/messages", message).await?;
            ids.rooms[index].files.insert(ack["seq"].as_u64().unwrap(), file);
            return Ok(ack);
        }
        RoomAction::Send(_) | RoomAction::SendFile | RoomAction::Publish => {
            ("POST /v1/messages".into(), message)
        }
        RoomAction::Edit(seq, _) => {
            (format!("PATCH {path}/messages/{seq}"), json!({"client_msg_id": key, "body": text}))
        }
        RoomAction::Delete(seq, _) => {
            (format!("DELETE {path}/messages/{seq}?client_msg_id={key}"), Value::Null)
        }
        RoomAction::React(seq, _) => (format!("PUT {}", reaction(seq)), Value::Null),
        RoomAction::Unreact(seq, _) => (format!("DELETE {}", reaction(seq)), Value::Null),
        RoomAction::Pin(seq) => (format!("PUT {path}/pins/{seq}"), Value::Null),
        RoomAction::Add(user) => (members, json!({"add": [ids.user(user)]})),
        RoomAction::Remove(user) => (members, json!({"remove": [ids.user(user)]})),
        RoomAction::SetRole(user, role) => {
            (members, json!({"roles": {ids.user(user): role.name()}}))
        }
        RoomAction::Leave => (format!("POST {group}/leave"), Value::Null),
        RoomAction::Restrict(user, restriction) => {
            let path = format!("{group}/bans/{}", ids.user(user));
            match restriction {
                Some(Restriction::Ban) => (format!("PUT {path}"), json!({"kind": "ban"})),
                Some(Restriction::Mute) => (format!("PUT {path}"), json!({"kind": "mute"})),
                None => (format!("DELETE {path}"), Value::Null),
            }
        }
        RoomAction::Set(Setting::Frozen, is_on) => {
            (format!("PATCH {group}"), json!({"frozen": is_on}))
        }
        RoomAction::Set(setting, is_on) => {
            (format!("PATCH {group}"), json!({setting.key(): setting.value(is_on)}))
        }
        RoomAction::Invite => (format!("POST {group}/invites"), json!({})),
        RoomAction::Join => (format!("POST /v1/invites/{}", room.invite_code), Value::Null),
        RoomAction::JoinOpen => (format!("POST {group}/join"), Value::Null),
        RoomAction::CreateHook => (format!("POST {path}/hooks"), json!({"name": "CI"})),
        RoomAction::PostToHook => {
            let body = json!({"client_msg_id": key, "body": text});
            (format!("POST /v1/hooks/{}", room.hook_secret), body)
        }
        RoomAction::DeleteHook => (format!("DELETE {path}/hooks/{}", room.hook_id), Value::Null),
        RoomAction::Subscribe => subscription(client, Some(id)),
        RoomAction::Erase => ("POST /v1/erasures".into(), json!({"conversation_id": id})),
    };
    client.call(&line, body).await
}

/// Returns the type and payload of the frame for an action that uses the WebSocket.
fn frame(action: RoomAction, text: &str) -> Option<(&'static str, Value)> {
    let reaction = |seq: usize, active: bool| json!({"seq": seq, "emoji": EMOJI, "active": active});
    Some(match action {
        RoomAction::Send(Transport::WebSocket) => ("message.send", json!({"body": text})),
        RoomAction::Edit(seq, Transport::WebSocket) => {
            ("message.edit", json!({"seq": seq, "body": text}))
        }
        RoomAction::Delete(seq, Transport::WebSocket) => ("message.delete", json!({"seq": seq})),
        RoomAction::React(seq, Transport::WebSocket) => ("reaction.set", reaction(seq, true)),
        RoomAction::Unreact(seq, Transport::WebSocket) => ("reaction.set", reaction(seq, false)),
        _uses_http => return None,
    })
}

fn subscription(client: &Client<'_>, conversation: Option<&str>) -> (String, Value) {
    let url = format!("{}/{}", client.testbed.webhook_url, client.address());
    let events =
        ["message.new", "message.edited", "message.deleted", "reaction", "conversation.updated"];
    let body = json!({"url": url, "events": events, "conversation_id": conversation});
    ("POST /v1/subscriptions".into(), body)
}
