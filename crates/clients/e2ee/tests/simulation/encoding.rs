//! Reads JSON fields and the unencrypted parts of MLS messages.

use data_encoding::BASE64;
use mls_member::Leaf;
use mls_rs::MlsMessage;
use mls_rs::extension::built_in::RatchetTreeExt;
use mls_rs::mls_rs_codec::MlsDecode;
use serde_json::Value;

/// Reads a value, or the default if it has another type.
pub(crate) trait Field {
    fn text(&self) -> &str;
    fn number(&self) -> u64;
    fn list(&self) -> &[Value];

    fn binary(&self) -> Vec<u8> {
        BASE64.decode(self.text().as_bytes()).unwrap_or_default()
    }
}

impl Field for Value {
    fn text(&self) -> &str {
        self.as_str().unwrap_or_default()
    }

    fn number(&self) -> u64 {
        self.as_u64().unwrap_or_default()
    }

    fn list(&self) -> &[Value] {
        self.as_array().map_or(&[], Vec::as_slice)
    }
}

pub(crate) fn base64(bytes: &[u8]) -> Value {
    BASE64.encode(bytes).into()
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub(crate) user: String,
    pub(crate) device: String,
}

impl Name {
    pub(crate) fn new(user: &str, device: &str) -> Self {
        Self { user: user.to_owned(), device: device.to_owned() }
    }

    pub(crate) fn of(leaf: &Leaf) -> Self {
        let (user, device) = str::from_utf8(&leaf.credential).unwrap().split_once('\0').unwrap();
        Self::new(user, device)
    }

    pub(crate) fn to_json(&self) -> Value {
        serde_json::json!({"user_id": self.user, "device_id": self.device})
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Position {
    pub(crate) ver: u64,
    pub(crate) epoch: u64,
}

/// The start of a `PublicMessage` or a `PrivateMessage` (RFC 9420, section 6).
pub(crate) struct Header {
    pub(crate) group_id: Vec<u8>,
    pub(crate) epoch: u64,
    rest: Vec<u8>,
}

impl Header {
    pub(crate) fn of(message: &Value) -> Self {
        let mut rest = &message.binary()[4..];
        let group_id = Vec::mls_decode(&mut rest).unwrap();
        let epoch = u64::mls_decode(&mut rest).unwrap();
        Self { group_id, epoch, rest: rest.to_vec() }
    }

    pub(crate) fn is_external_commit(&self) -> bool {
        const NEW_MEMBER_COMMIT: u8 = 4;
        self.rest[0] == NEW_MEMBER_COMMIT
    }

    /// Returns the last change that the sender of an application message had applied.
    pub(crate) fn position(&self) -> Option<Position> {
        let authenticated = Vec::<u8>::mls_decode(&mut &self.rest[1..]).unwrap();
        let (ver, epoch) = MlsDecode::mls_decode(&mut &authenticated[32..]).ok()?;
        Some(Position { ver, epoch })
    }

    /// Returns the `client_msg_id` of the message that must be accepted first.
    pub(crate) fn predecessor(&self) -> Option<String> {
        let authenticated = Vec::<u8>::mls_decode(&mut &self.rest[1..]).unwrap();
        String::from_utf8(authenticated.get(48..)?.to_vec()).ok().filter(|id| !id.is_empty())
    }
}

pub(crate) fn leaves_of(group_info: &Value) -> Vec<Leaf> {
    let info = MlsMessage::from_bytes(&group_info.binary()).unwrap().into_group_info().unwrap();
    let tree = info.extensions().get_as::<RatchetTreeExt>().unwrap().unwrap();
    let members = tree.tree_data.roster().members();
    members.iter().map(|it| Leaf::new(it.index, &it.signing_identity, &it.extensions)).collect()
}
