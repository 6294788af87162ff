//! A model of the delivery service in `docs/reference/encryption.md`. It checks membership and
//! certificates, but not MLS signatures. Tests make it dishonest by changing its fields.

mod conversation;
mod directory;
mod group;

use std::collections::BTreeMap;

use data_encoding::BASE32_NOPAD;
use hearth_e2ee::{Bytes, Error};
use serde_json::{Value, json};

pub(crate) use self::conversation::{Conversation, Stranded};
pub(crate) use self::directory::Directory;
use crate::encoding::{Field, Name};

pub(crate) type Response = Result<Value, Error>;
/// Changes the response to a request for a path.
type Tamper = Box<dyn FnMut(&str, &mut Response) + Send>;

/// Fails for the paths and bodies of the requests to refuse.
pub(crate) type Refusal = fn(&str, &Value) -> Result<(), Error>;

/// The first byte of a conversation's id.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    Direct = 0b011,
    Group = 0b101,
    /// A group with `region` durability.
    RegionalGroup = 0b100,
}

#[derive(Default)]
pub(crate) struct Server {
    pub(crate) now_ms: u64,
    pub(crate) directory: Directory,
    pub(crate) conversations: BTreeMap<String, Conversation>,
    /// The key and the content of each upload, by its media id.
    pub(crate) files: BTreeMap<String, (Bytes, String)>,
    /// The body of every request, whether or not it was accepted.
    pub(crate) transcript: Vec<Value>,
    /// Whether anybody may commit and send anything.
    pub(crate) is_lax: bool,
    pub(crate) tamper: Option<Tamper>,
    pub(crate) refusal: Option<Refusal>,
}

pub(crate) fn require(condition: bool, code: &str) -> Result<(), Error> {
    if condition { Ok(()) } else { Err(Error::new(code, "refused by the server")) }
}

fn parameter(path: &str, name: &str) -> u64 {
    let value = path.split(['?', '&']).find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
    value.map_or(0, |value| value.parse().unwrap())
}

impl Server {
    /// Creates a conversation. The first member owns it if it is a group.
    pub(crate) fn create(&mut self, kind: Kind, members: &[&str]) -> String {
        let number = (self.conversations.len() as u64).to_be_bytes();
        let id = [&[kind as u8][..], &[0; 7], b"\xe2MLS\x00\x01\x00", &number].concat();
        let id = format!("cnv_{}", BASE32_NOPAD.encode(&id).to_lowercase());
        self.conversations.insert(id.clone(), Conversation::new(kind, members));
        id
    }

    pub(crate) fn at(&mut self, id: &str) -> &mut Conversation {
        self.conversations.get_mut(id).unwrap()
    }

    pub(crate) fn inbox(&self, user: &str) -> Vec<String> {
        let joined = self.conversations.iter().filter(|(_, it)| it.members.contains_key(user));
        joined.map(|(id, _)| id.clone()).collect()
    }

    /// Returns the contents of the files that a message still refers to.
    pub(crate) fn live_files(&self) -> impl Iterator<Item = &String> {
        let messages = self.conversations.values().flat_map(|it| &it.messages);
        messages
            .filter_map(|it| Some(&self.files.get(it["attachments"][0]["media_id"].as_str()?)?.1))
    }

    pub(crate) fn delete_device(&mut self, name: &Name) {
        self.directory.delete(name);
        self.conversations.values_mut().for_each(|it| it.revoke(&|other| other == name));
    }

    pub(crate) fn erase(&mut self, user: &str) {
        self.directory.users.remove(user);
        self.conversations.values_mut().for_each(|it| it.erase(user));
    }

    pub(crate) fn request(
        &mut self,
        by: &Name,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Response {
        self.now_ms += 1;
        self.transcript.extend(body.is_object().then(|| body.clone()));
        self.refusal.map_or(Ok(()), |refusal| refusal(path, body))?;
        let mut response = self.route(by, method, path, body);
        if let Some(tamper) = &mut self.tamper {
            tamper(path, &mut response);
        }
        response
    }

    fn route(&mut self, by: &Name, method: &str, path: &str, body: &Value) -> Response {
        let route: Vec<_> = path.split('?').next().unwrap().split('/').skip(2).collect();
        match (method, &route[..]) {
            ("GET", ["identity"]) => Ok(self.directory.view(&by.user, self.now_ms)),
            ("PUT", ["identity"]) => {
                if self.directory.put_identity(by, body)? {
                    let is_own = |name: &Name| name.user == by.user;
                    self.conversations.values_mut().for_each(|it| it.revoke(&is_own));
                }
                Ok(Value::Null)
            }
            ("PUT", ["devices", device, "approval"]) => {
                self.directory.put_approval(&Name::new(&by.user, device), body)
            }
            ("GET", ["devices", _, "key-packages"]) => Ok(self.directory.count(by)),
            ("PUT", ["devices", _, "key-packages"]) => self.directory.publish(by, body),
            ("POST", ["key-packages", "claim"]) => Ok(self.directory.claim(body)),
            ("POST", ["identities", "query"]) => Ok(self.directory.query(body)),
            ("GET", ["inbox"]) => {
                let entry = |id: &String| self.conversations[id].inbox_row(id);
                let ids = self.inbox(&by.user);
                Ok(json!({"conversations": Value::from_iter(ids.iter().map(entry)), "next": null}))
            }
            ("POST", ["groups"]) => {
                let id = self.create(Kind::Group, &[&by.user]);
                self.at(&id).name = body["name"].clone();
                Ok(json!({"conversation_id": id}))
            }
            ("DELETE", ["conversations", id, "messages", seq]) => {
                self.at(id).delete(seq.parse().unwrap());
                Ok(Value::Null)
            }
            ("POST", ["messages"]) => {
                let path = format!("/v1/conversations/{}/messages", body["conversation_id"].text());
                self.route(by, method, &path, body)
            }
            (_, ["groups" | "conversations", route @ ..]) => {
                self.route_conversation(by, route, path, body)
            }
            _ => panic!("unknown route {method} {path}"),
        }
    }

    fn route_conversation(
        &mut self,
        by: &Name,
        route: &[&str],
        path: &str,
        body: &Value,
    ) -> Response {
        require(self.conversations.contains_key(route[0]), "not_found")?;
        let it = self.conversations.get_mut(route[0]).unwrap();
        require(self.is_lax || it.members.contains_key(&by.user), "not_a_member")?;
        require(parameter(path, "at_least_ver") <= it.head().ver, "conflict")?;
        if let Some(response) = it.earlier_response(by, body) {
            return response;
        }
        if body["ciphertext"].is_string() && !self.is_lax {
            it.group.check_message(&body["ciphertext"])?;
            let predecessor = crate::encoding::Header::of(&body["ciphertext"]).predecessor();
            let is_known = |id| it.earlier_response(by, &json!({"client_msg_id": id})).is_some();
            require(predecessor.is_none_or(is_known), "mls_client_mismatch")?;
        }
        it.now_ms = self.now_ms;
        let limit = parameter(path, "limit") as usize;
        match route[1..] {
            [] => Ok(it.list_members()),
            ["changes"] => Ok(it.changes(parameter(path, "after_ver"), limit)),
            ["messages"] if path.contains("?after=") => {
                Ok(it.history(parameter(path, "after"), limit))
            }
            ["messages"] if body.is_null() => {
                let end = parameter(path, "before")
                    .checked_sub(1)
                    .map_or(it.messages.len(), |seq| seq as usize);
                Ok(it.history(end.saturating_sub(limit) as u64, limit.min(end)))
            }
            ["messages"] => Ok(it.append_message(by, body)),
            ["messages", seq] => it.edit(by, seq.parse().unwrap(), body),
            ["mls"] if body.is_null() => Ok(it.view(by)),
            ["mls"] => it.commit(by, body, (!self.is_lax).then_some(&mut self.directory)),
            ["mls", "commits", ver] => it.handshake(ver.parse().unwrap()),
            ["mls", "commits", ver, "sealed"] => it.sealed_commit(ver.parse().unwrap()),
            ["mls", "reset"] => it.request_reset(by, body),
            ["mls", "unprocessable"] => it.report_unprocessable(by, body),
            ["mls", "unreadable"] => Ok(it.report_unreadable(by, body)),
            _ => panic!("unknown route {path}"),
        }
    }
}
