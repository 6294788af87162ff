//! A conversation's log, members and messages.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::group::Group;
use super::{Kind, Response, require};
use crate::encoding::{Field, Header, Name, Position};

#[derive(Clone, Default)]
pub(crate) struct Conversation {
    pub(crate) name: Value,
    pub(super) owner: Option<String>,
    /// The `ver` at which each member was added.
    pub(crate) members: BTreeMap<String, u64>,
    /// The frames. Those of messages and edits get their content from `messages` on reading.
    pub(crate) log: Vec<Value>,
    /// The current state of each message, which has only the ciphertext of its last edit.
    pub(crate) messages: Vec<Value>,
    pub(crate) epoch: u64,
    pub(crate) group: Group,
    /// The read receipt of each device.
    pub(crate) receipts: BTreeMap<Name, u64>,
    /// The ciphertext and the ack of each accepted request, by user and `client_msg_id`.
    acks: BTreeMap<String, (Value, Value)>,
    pub(super) sealed_commits: BTreeMap<u64, Value>,
    pub(super) member_reset_ms: u64,
    pub(super) now_ms: u64,
}

/// The changes that a failover has discarded.
#[derive(Default)]
pub(crate) struct Stranded {
    messages: Vec<Value>,
    reports: Vec<Value>,
}

fn request_id(by: &Name, body: &Value) -> String {
    format!("{}/{}", by.user, body["client_msg_id"].text())
}

impl Conversation {
    pub(super) fn new(kind: Kind, members: &[&str]) -> Self {
        let owner = (kind != Kind::Direct).then(|| members[0].to_owned());
        let members = members.iter().map(|user| ((*user).to_owned(), 1)).collect();
        let mut new = Self { owner, members, epoch: 1, ..Self::default() };
        new.append("conversation.joined", json!({}));
        new
    }

    pub(crate) fn head(&self) -> Position {
        Position { ver: self.log.len() as u64, epoch: self.epoch }
    }

    pub(crate) fn append(&mut self, kind: &str, mut payload: Value) {
        payload["ver"] = json!(self.log.len() + 1);
        payload["epoch"] = json!(self.epoch);
        self.log.push(json!({"type": kind, "payload": payload}));
    }

    /// Returns the payloads of all events of a type.
    pub(crate) fn events(&self, kind: &str) -> Vec<Value> {
        self.log.iter().filter(|it| it["type"] == kind).map(|it| it["payload"].clone()).collect()
    }

    pub(crate) fn changes(&self, after: u64, limit: usize) -> Value {
        let frames = self.log.iter().skip(after as usize).take(limit).map(|it| self.render(it));
        let ver = after.saturating_add(limit as u64).min(self.head().ver);
        let mut page = json!({"ver": ver, "has_more": ver < self.head().ver});
        page["changes"] = frames.collect();
        page
    }

    fn render(&self, stored: &Value) -> Value {
        let message = || &self.messages[stored["payload"]["seq"].number() as usize - 1];
        let mut frame = stored.clone();
        if stored["type"] == "message.new" {
            frame["payload"] = message().clone();
        } else if stored["type"] == "message.edited" {
            frame["payload"]["ciphertext"] = message()["ciphertext"].clone();
            frame["payload"]["sender"] = message()["sender"].clone();
        }
        frame
    }

    pub(crate) fn history(&self, after: u64, limit: usize) -> Value {
        let mut page = json!({"ver": self.head().ver, "first_seq": 1});
        page["messages"] = self.messages.iter().skip(after as usize).take(limit).cloned().collect();
        page
    }

    pub(super) fn inbox_row(&self, id: &str) -> Value {
        let last = self.log.iter().rfind(|it| it["type"].text().starts_with("message."));
        let message_ver = last.map(|it| &it["payload"]["ver"]);
        json!({"conversation_id": id, "name": self.name, "head_seq": self.messages.len(), "message_ver": message_ver})
    }

    pub(super) fn list_members(&self) -> Value {
        let members: Value = self.members.keys().map(|user| json!({"user_id": user})).collect();
        json!({"members": members, "members_next": null})
    }

    pub(crate) fn add(&mut self, user: &str) {
        self.append("conversation.updated", json!({"added": [{"user_id": user}]}));
        self.members.insert(user.to_owned(), self.head().ver);
        self.group.last_addition = self.head();
    }

    pub(crate) fn remove(&mut self, user: &str) {
        if self.members.remove(user).is_some() {
            self.append("conversation.updated", json!({"removed": [user]}));
            self.revoke(&|name| name.user == user);
        }
    }

    pub(super) fn earlier_response(&self, by: &Name, body: &Value) -> Option<Response> {
        let (ciphertext, ack) = self.acks.get(&request_id(by, body))?;
        Some(
            require(*ciphertext == body["ciphertext"], "client_msg_id_reused")
                .map(|()| ack.clone()),
        )
    }

    pub(super) fn acknowledge(&mut self, by: &Name, body: &Value) -> Value {
        let ack = json!({"seq": self.messages.len(), "ver": self.log.len(), "epoch": self.epoch});
        self.acks.insert(request_id(by, body), (body["ciphertext"].clone(), ack.clone()));
        ack
    }

    pub(crate) fn append_message(&mut self, by: &Name, body: &Value) -> Value {
        self.append("message.new", json!({"seq": self.messages.len() + 1}));
        self.messages.push(json!({
            "seq": self.messages.len() + 1,
            "ver": self.log.len(),
            "epoch": self.epoch,
            "ts_ms": self.now_ms,
            "sender": by.user,
            "device_id": by.device,
            "client_msg_id": body["client_msg_id"],
            "ciphertext": body["ciphertext"],
            "attachments": body["attachments"].list(),
            "reply_to": body["reply_to"],
            "thread": body["thread"],
            "recovered": body["recovered"] == true,
        }));
        self.acknowledge(by, body)
    }

    pub(crate) fn edit(&mut self, by: &Name, seq: u64, body: &Value) -> Response {
        let index = (seq as usize).wrapping_sub(1);
        require(self.messages.get(index).is_some_and(|it| it["deleted"] != true), "not_found")?;
        require(self.messages[index]["sender"] == by.user, "forbidden")?;
        self.now_ms += 1;
        self.messages[index]["ciphertext"] = body["ciphertext"].clone();
        self.messages[index]["edited_ts_ms"] = json!(self.now_ms);
        self.append("message.edited", json!({"seq": seq, "ts_ms": self.now_ms}));
        Ok(self.acknowledge(by, body))
    }

    pub(crate) fn delete(&mut self, seq: u64) {
        clear(&mut self.messages[seq as usize - 1]);
        self.append("message.deleted", json!({"seq": seq}));
    }

    pub(super) fn report_unreadable(&mut self, by: &Name, body: &Value) -> Value {
        let elsewhere = self.receipts.iter().filter(|(it, _)| it.user == by.user && *it != by);
        let read_seq = elsewhere.map(|(_, seq)| *seq).max().unwrap_or_default();
        let from_seq = body["from_seq"].number().max(1);
        let to_seq = body["to_seq"].number().min(self.messages.len() as u64);
        if from_seq <= to_seq {
            let report = json!({
                "user_id": by.user,
                "from_seq": from_seq,
                "to_seq": to_seq,
                "read_seq": read_seq,
                "withdrawn": body["withdrawn"] == true,
            });
            self.append("mls.unreadable", report);
        }
        Value::Null
    }

    /// Removes a user's messages, and the commits that contain their credential.
    pub(super) fn erase(&mut self, user: &str) {
        self.remove(user);
        if self.group.seats.keys().any(|name| name.user == user) {
            self.reset();
        }
        for message in self.messages.iter_mut().filter(|it| it["sender"] == user) {
            clear(message);
            message["sender"] = json!("erased:");
        }
        let credential = format!("{user}\0").into_bytes();
        for frame in &mut self.log {
            let commit = frame["payload"]["commit"].binary();
            if commit.windows(credential.len()).any(|it| it == credential) {
                frame["payload"]["commit"] = Value::Null;
            }
            let scrubbed = frame.to_string().replace(&format!("\"{user}\""), "\"erased:\"");
            *frame = serde_json::from_str(&scrubbed).unwrap();
        }
        self.append("conversation.updated", json!({"rewritten": true}));
    }

    /// Continues from an earlier copy.
    pub(crate) fn fail_over(&mut self, copy: Self) -> Stranded {
        let mut reports = self.events("mls.unreadable");
        reports.retain(|it| it["ver"].number() > copy.head().ver && it["withdrawn"] != true);
        for report in &mut reports {
            for field in ["to_seq", "read_seq"] {
                report[field] = json!(report[field].number().min(copy.messages.len() as u64));
            }
        }
        let stranded = Stranded { messages: self.messages.split_off(copy.messages.len()), reports };
        *self = Self { epoch: self.epoch + 1, ..copy };
        self.group.needs_commit = self.group.mls_epoch > 0;
        self.append("conversation.updated", json!({}));
        stranded
    }

    /// Appends the stranded messages whose MLS epoch is still accepted, and reports the others.
    pub(crate) fn salvage(&mut self, Stranded { messages, reports }: Stranded) {
        reports.into_iter().for_each(|report| self.append("mls.unreadable", report));
        for mut message in messages.into_iter().filter(|it| it["deleted"] != true) {
            let by = Name::new(message["sender"].text(), message["device_id"].text());
            if self.earlier_response(&by, &message).is_some() {
                continue;
            }
            let committed = self.group.committed_at(&Header::of(&message["ciphertext"]));
            if committed.is_some_and(|at| at.epoch <= message["epoch"].number()) {
                message["recovered"] = json!(true);
                self.append_message(&by, &message);
            } else {
                let lost = json!({"sender": by.user, "client_msg_id": message["client_msg_id"]});
                self.append("mls.lost", lost);
            }
        }
    }
}

fn clear(message: &mut Value) {
    message["ciphertext"] = Value::Null;
    message["attachments"] = json!([]);
    message["deleted"] = json!(true);
}
