//! Identities, approvals and key packages.

use std::collections::BTreeMap;

use hearth_e2ee::Error;
use mls_member::{KeyPackage, Leaf};
use serde::Serialize;
use serde_json::{Value, json};

use super::{Response, require};
use crate::encoding::{Field, Name, base64};

#[derive(Clone, Default)]
pub(crate) struct Directory {
    pub(crate) users: BTreeMap<String, User>,
}

#[derive(Clone, Default)]
pub(crate) struct User {
    pub(crate) identity_key: Value,
    pub(crate) former_keys: Vec<Value>,
    pub(crate) recovery: Value,
    devices: BTreeMap<String, Device>,
}

#[derive(Clone, Default, Serialize)]
pub(crate) struct Device {
    device_id: String,
    pub(crate) deleted: bool,
    identity_key: Value,
    pub(crate) request: Value,
    pub(crate) grant: Value,
    #[serde(skip)]
    signature_key: Vec<u8>,
    #[serde(skip)]
    pub(crate) packages: Vec<Value>,
    #[serde(skip)]
    pub(crate) last_resort: Option<Value>,
}

fn certifier(leaf: &Leaf) -> Value {
    leaf.identity_key().map(base64).unwrap_or_default()
}

impl Directory {
    pub(crate) fn user(&mut self, user: &str) -> &mut User {
        self.users.entry(user.to_owned()).or_default()
    }

    pub(crate) fn device(&mut self, name: &Name) -> &mut Device {
        let new = || Device { device_id: name.device.clone(), ..Device::default() };
        self.user(&name.user).devices.entry(name.device.clone()).or_insert_with(new)
    }

    pub(super) fn delete(&mut self, name: &Name) {
        self.user(&name.user).devices.remove(&name.device);
        self.device(name).deleted = true;
    }

    /// The leaf rule.
    pub(super) fn admits(&mut self, leaf: &Leaf) -> bool {
        let name = Name::of(leaf);
        !self.device(&name).deleted && self.user(&name.user).identity_key == certifier(leaf)
    }

    pub(super) fn view(&mut self, user: &str, now_ms: u64) -> Value {
        let user = self.user(user);
        json!({
            "now_ms": now_ms,
            "identity_key": user.identity_key,
            "recovery": user.recovery,
            "devices": Vec::from_iter(user.devices.values()),
        })
    }

    /// Returns whether the request replaces an identity.
    pub(super) fn put_identity(&mut self, by: &Name, body: &Value) -> Result<bool, Error> {
        require(!self.device(by).deleted, "forbidden")?;
        let (user, key) = (self.user(&by.user), &body["identity_key"]);
        require([key, &body["replaces"]].contains(&&user.identity_key), "conflict")?;
        let former = std::mem::replace(&mut user.identity_key, key.clone());
        if former.is_string() && former != *key {
            user.former_keys.insert(0, former);
            user.former_keys.truncate(8);
            for device in user.devices.values_mut() {
                device.packages.clear();
                device.last_resort = None;
                device.grant = Value::Null;
            }
        }
        if body["recovery"].is_string() {
            user.recovery = body["recovery"].clone();
        }
        Ok(body["replaces"].is_string())
    }

    pub(super) fn put_approval(&mut self, name: &Name, body: &Value) -> Response {
        let device = self.device(name);
        require(!device.deleted, "forbidden")?;
        if body["request"].is_string() {
            device.request = body["request"].clone();
        }
        require(device.request.is_string(), "not_found")?;
        device.grant = body["grant"].clone();
        Ok(Value::Null)
    }

    pub(super) fn count(&mut self, name: &Name) -> Value {
        json!({"available": self.device(name).packages.len()})
    }

    pub(crate) fn publish(&mut self, by: &Name, body: &Value) -> Response {
        let leaf = KeyPackage::leaf(&body["last_resort"].binary()).unwrap();
        let identity_key = self.user(&by.user).identity_key.clone();
        let device = self.device(by);
        require(!device.deleted, "forbidden")?;
        if device.signature_key != leaf.signature_key {
            device.packages.clear();
        }
        device.identity_key = certifier(&leaf);
        device.signature_key = leaf.signature_key;
        device.packages.extend_from_slice(body["key_packages"].list());
        device.last_resort = Some(body["last_resort"].clone());
        if device.identity_key == identity_key {
            (device.request, device.grant) = Default::default();
        }
        Ok(self.count(by))
    }

    pub(crate) fn claim(&mut self, body: &Value) -> Value {
        let mut claimed = Vec::new();
        for user in body["user_ids"].list() {
            for (id, device) in &mut self.user(user.text()).devices {
                let package = device.packages.pop().or_else(|| device.last_resort.clone());
                let entry = |it| json!({"user_id": user, "device_id": id, "key_package": it});
                claimed.extend(package.map(entry));
            }
        }
        json!({"key_packages": claimed})
    }

    pub(super) fn query(&mut self, body: &Value) -> Value {
        let entry = |id: &Value| {
            let user = self.user(id.text());
            let deleted = user.devices.values().filter(|it| it.deleted).map(|it| &it.device_id);
            json!({
                "user_id": id,
                "identity_key": user.identity_key,
                "former_keys": user.former_keys,
                "deleted_devices": Vec::from_iter(deleted),
            })
        };
        json!({"identities": Value::from_iter(body["user_ids"].list().iter().map(entry))})
    }
}
