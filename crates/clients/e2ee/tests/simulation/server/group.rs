//! The public state of a conversation's MLS group, and the rules for commits and resets.

use std::collections::BTreeMap;

use hearth_e2ee::Error;
use mls_member::{Leaf, seal_commit};
use serde_json::{Value, json};

use super::{Conversation, Directory, Response, require};
use crate::encoding::{Field, Header, Name, Position, base64, leaves_of};

const STALE: &str = "mls_stale_epoch";
const MISMATCH: &str = "mls_client_mismatch";
const RESET_INTERVAL_MS: u64 = 600_000;

#[derive(Clone, Default)]
pub(crate) struct Group {
    pub(crate) id: Vec<u8>,
    pub(crate) generation: u64,
    pub(crate) mls_epoch: u64,
    pub(crate) info: Value,
    pub(crate) seats: BTreeMap<Name, Seat>,
    pub(crate) needs_commit: bool,
    pub(crate) needs_reset: bool,
    pub(super) last_addition: Position,
    /// The commits of the three accepted epochs, newest first.
    commits: Vec<Position>,
}

#[derive(Clone)]
pub(crate) struct Seat {
    leaf: Leaf,
    since_epoch: u64,
    welcome_ver: Option<u64>,
    is_leaving: bool,
}

impl Group {
    pub(super) fn committed_at(&self, message: &Header) -> Option<Position> {
        let age = self.mls_epoch.checked_sub(message.epoch)?;
        self.commits.get(age as usize).copied().filter(|_| message.group_id == self.id)
    }

    /// The precondition of a send.
    pub(super) fn check_message(&self, ciphertext: &Value) -> Result<(), Error> {
        let header = Header::of(ciphertext);
        require(header.group_id == self.id && header.epoch == self.mls_epoch, STALE)?;
        require(self.seats.values().all(|seat| !seat.is_leaving), MISMATCH)?;
        let Some(known) = header.position() else { return Ok(()) };
        let knows = |change: Position| change.ver <= known.ver && change.epoch <= known.epoch;
        require(knows(self.commits[0]), STALE)?;
        require(knows(self.last_addition) && !self.needs_commit, MISMATCH)
    }
}

impl Conversation {
    pub(crate) fn append_mls(&mut self, kind: &str, mut payload: Value) {
        payload["generation"] = json!(self.group.generation);
        payload["mls_epoch"] = json!(self.group.mls_epoch);
        self.append(kind, payload);
    }

    pub(super) fn view(&self, by: &Name) -> Value {
        let group = &self.group;
        let welcome_ver = group.seats.get(by).and_then(|seat| seat.welcome_ver);
        let leaving = group.seats.iter().filter(|(_, seat)| seat.is_leaving);
        json!({
            "generation": group.generation,
            "mls_epoch": group.mls_epoch,
            "ver": self.log.len(),
            "head_seq": self.messages.len(),
            "group_info": group.info,
            "welcome_ver": welcome_ver,
            "welcome": welcome_ver.map(|ver| &self.log[ver as usize]["payload"]["welcome"]),
            "devices": Value::from_iter(group.seats.keys().map(Name::to_json)),
            "proposals": Value::from_iter(leaving.map(|(name, _)| name.to_json())),
            "needs_commit": group.needs_commit,
            "needs_reset": group.needs_reset,
        })
    }

    /// Appends a commit. Without a directory, only its epoch is checked.
    pub(super) fn commit(
        &mut self,
        by: &Name,
        body: &Value,
        directory: Option<&mut Directory>,
    ) -> Response {
        let header = Header::of(&body["commit"]);
        let is_same_group = header.epoch == 0 || header.group_id == self.group.id;
        require(is_same_group && header.epoch == self.group.mls_epoch, STALE)?;
        let seats = self.seats_after(by, body);
        if let Some(directory) = directory {
            self.check_seats(by, &header, &seats, directory)?;
        }
        let at = Position { ver: self.head().ver + 1, epoch: self.epoch };
        let sealed = seal_commit(&self.group.info.binary(), &body["commit"].binary());
        self.sealed_commits.extend(sealed.map(|sealed| (at.ver, base64(&sealed))));
        let welcomed = seats.iter().filter(|(_, seat)| seat.welcome_ver == Some(at.ver));
        let welcomed: Value = welcomed.map(|(name, _)| name.to_json()).collect();
        self.group = Group {
            needs_commit: self.group.needs_commit && header.is_external_commit(),
            needs_reset: false,
            id: header.group_id,
            generation: self.group.generation,
            mls_epoch: header.epoch + 1,
            info: body["group_info"].clone(),
            seats,
            last_addition: Position::default(),
            commits: [&at].into_iter().chain(&self.group.commits).take(3).copied().collect(),
        };
        let event = json!({
            "sender": by.user,
            "device_id": by.device,
            "client_msg_id": body["client_msg_id"],
            "commit": body["commit"],
        });
        self.append_mls("mls.commit", event);
        let ack = self.acknowledge(by, body);
        if body["welcome"].is_string() {
            self.append_mls(
                "mls.welcome",
                json!({"devices": welcomed, "welcome": body["welcome"]}),
            );
        }
        Ok(ack)
    }

    fn seats_after(&self, by: &Name, body: &Value) -> BTreeMap<Name, Seat> {
        let (header, commit) = (Header::of(&body["commit"]), body["commit"].binary());
        let seat = |leaf: Leaf| {
            let name = Name::of(&leaf);
            // Another device's key occurs in a commit only as part of a key package.
            let is_added = if name == *by {
                header.is_external_commit()
            } else {
                commit.windows(32).any(|it| it == leaf.signature_key)
            };
            let welcome_ver = Some(self.head().ver + 1);
            let new = Seat { leaf, since_epoch: header.epoch + 1, welcome_ver, is_leaving: false };
            let mut seat =
                self.group.seats.get(&name).filter(|_| !is_added).cloned().unwrap_or(new);
            seat.welcome_ver.take_if(|_| name == *by);
            (name, seat)
        };
        leaves_of(&body["group_info"]).into_iter().map(seat).collect()
    }

    fn check_seats(
        &self,
        by: &Name,
        commit: &Header,
        seats: &BTreeMap<Name, Seat>,
        directory: &mut Directory,
    ) -> Result<(), Error> {
        let is_new = |seat: &Seat| seat.since_epoch > commit.epoch;
        for (name, seat) in seats {
            let mut is_admitted =
                || self.members.contains_key(&name.user) && directory.admits(&seat.leaf);
            require(!is_new(seat) || is_admitted(), MISMATCH)?;
            require(!seat.is_leaving || commit.is_external_commit(), MISMATCH)?;
        }
        for (name, seat) in &self.group.seats {
            if seats.get(name).is_none_or(is_new) && name.user != by.user {
                require(seat.is_leaving || !directory.admits(&seat.leaf), MISMATCH)?;
            }
        }
        Ok(())
    }

    pub(super) fn handshake(&self, ver: usize) -> Response {
        let event = self.log.get(ver.wrapping_sub(1)).map_or(&Value::Null, |it| &it["payload"]);
        require(event["commit"].is_string() || event["welcome"].is_string(), "not_found")?;
        Ok(event.clone())
    }

    pub(super) fn sealed_commit(&self, ver: u64) -> Response {
        require(self.sealed_commits.contains_key(&ver), "not_found")?;
        Ok(json!({"sealed_commit": self.sealed_commits[&ver]}))
    }

    /// Proposes the removal of devices, or resets the group if none would remain.
    pub(crate) fn revoke(&mut self, matches: &dyn Fn(&Name) -> bool) {
        let mut proposals = Vec::new();
        for (name, seat) in &mut self.group.seats {
            if matches(name) && !std::mem::replace(&mut seat.is_leaving, true) {
                proposals.push(name.to_json());
            }
        }
        if !proposals.is_empty() && self.group.seats.values().all(|seat| seat.is_leaving) {
            return self.reset();
        }
        proposals.into_iter().for_each(|it| self.append_mls("mls.proposal", it));
    }

    pub(crate) fn reset(&mut self) {
        self.group = Group { generation: self.group.generation + 1, ..Group::default() };
        self.append_mls("mls.reset", json!({}));
    }

    pub(super) fn request_reset(&mut self, by: &Name, body: &Value) -> Response {
        if body["generation"] == self.group.generation && self.group.mls_epoch > 0 {
            if self.owner.as_ref() != Some(&by.user) {
                require(self.now_ms >= self.member_reset_ms + RESET_INTERVAL_MS, "rate_limited")?;
                self.member_reset_ms = self.now_ms;
            }
            self.reset();
        }
        Ok(Value::Null)
    }

    pub(super) fn report_unprocessable(&mut self, by: &Name, body: &Value) -> Response {
        let seat = self.group.seats.get(by).filter(|seat| !seat.is_leaving);
        if seat.is_some_and(|seat| body["mls_epoch"].number() < seat.since_epoch) {
            return Ok(Value::Null);
        }
        require(seat.is_some() || self.owner.as_ref() == Some(&by.user), MISMATCH)?;
        self.request_reset(by, body)
    }
}
