//! Redis key names and the encoding of a session.
//!
//! A key contains the region, zone, tenant and user or conversation. That part is a hash tag in
//! braces, from which a cluster derives the slot, so all keys of a user are in the same slot.

use std::fmt::Write as _;

use wire::{DeviceId, RegionId, TenantId, UserId, ZoneId};

use crate::contract::{Charge, EdgeRun, PageKey, SessionEntry, UserKey};

/// Placeholder for an unnamed device. Device ids are never empty.
pub(super) const NO_DEVICE: &str = "";

/// Builds the keys of one zone in one region.
#[derive(Clone)]
pub(super) struct Keys {
    /// The region and zone part of every key.
    scope: String,
}

/// Percent-encodes a name, so that it contains no characters that are special in a key.
fn escaped(name: &str) -> String {
    let mut escaped = String::with_capacity(name.len());
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            _ = write!(escaped, "%{byte:02x}");
        }
    }
    escaped
}

fn unescaped(name: &str) -> Option<String> {
    let mut parts = name.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (hex, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(hex, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

pub(super) fn holds_pages(key: &str) -> bool {
    key.ends_with("}:pages")
}

/// Returns the user whose sessions, devices or bucket a key holds.
pub(super) fn user_of(key: &str) -> Option<UserKey> {
    let mut names = key.split_once('}')?.0.split('/').skip(2).map(unescaped);
    let tenant = TenantId::new(names.next()??).ok()?;
    Some(UserKey { tenant, user: UserId::new(names.next()??).ok()? })
}

impl Keys {
    pub(super) fn new(region: RegionId, zone: ZoneId) -> Self {
        Self { scope: format!("r{}/z{}", region.0, zone.0) }
    }

    fn user_key(&self, user: &UserKey, suffix: &str) -> String {
        let (tenant, user) = (escaped(user.tenant.as_str()), escaped(user.user.as_str()));
        format!("hearth:{{{}/{tenant}/{user}}}:{suffix}", self.scope)
    }

    pub(super) fn sessions(&self, user: &UserKey) -> String {
        self.user_key(user, "sessions")
    }

    pub(super) fn seen(&self, user: &UserKey) -> String {
        self.user_key(user, "seen")
    }

    pub(super) fn bucket(&self, Charge { tenant, user, kind, .. }: &Charge) -> String {
        let tenant = escaped(tenant.as_str());
        let user = user.as_ref().map(|user| escaped(user.as_str())).unwrap_or_default();
        format!("hearth:{{{}/{tenant}/{user}}}:bucket:{kind}", self.scope)
    }

    pub(super) fn pages(&self, key: &PageKey) -> String {
        let tenant = escaped(key.tenant.as_str());
        format!("hearth:{{{}/{tenant}/{}}}:pages", self.scope, key.conversation)
    }

    /// Returns the pattern that matches the keys of all tenants.
    pub(super) fn tenants_pattern(&self) -> String {
        format!("hearth:{{{}/*", self.scope)
    }

    pub(super) fn runs(&self) -> String {
        format!("hearth:{{{}}}:runs", self.scope)
    }
}

pub(super) fn device(device: Option<&DeviceId>) -> &str {
    device.map_or(NO_DEVICE, DeviceId::as_str)
}

/// Encodes a session with one field per line. Names never contain control characters.
pub(super) fn encode(session: &SessionEntry) -> String {
    let SessionEntry { user: _, device: device_id, device_type, run, number, since_ms } = session;
    format!("{run}\n{device_type}\n{number}\n{since_ms}\n{}", device(device_id.as_ref()))
}

/// Decodes a session. Returns `None` if another version wrote it in a different format.
pub(super) fn decode(user: &UserKey, encoded: &str) -> Option<SessionEntry> {
    let mut fields = encoded.split('\n');
    let mut next = || fields.next();
    let (run, device_type) = (EdgeRun::parse(next()?)?, next()?.to_owned());
    let (number, since_ms) = (next()?.parse().ok()?, next()?.parse().ok()?);
    let device = Some(next()?).filter(|device| *device != NO_DEVICE);
    let device = device.map(DeviceId::new).transpose().ok()?;
    Some(SessionEntry { user: user.clone(), device, device_type, run, number, since_ms })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(tenant: &str, user: &str) -> UserKey {
        UserKey { tenant: TenantId::new(tenant).unwrap(), user: UserId::new(user).unwrap() }
    }

    #[test]
    fn distinct_users_never_share_a_key() {
        let keys = Keys::new(RegionId(1), ZoneId(2));
        assert_eq!(keys.seen(&user("demo", "ann")), "hearth:{r1/z2/demo/ann}:seen");
        assert_eq!(keys.seen(&user("a", "b/c}")), "hearth:{r1/z2/a/b%2fc%7d}:seen");
        assert_ne!(keys.seen(&user("a/b", "c")), keys.seen(&user("a", "b/c")));
        assert_ne!(keys.seen(&user("a", "%2f")), keys.seen(&user("a", "/")));
    }

    #[test]
    fn a_session_survives_an_encoding_round_trip() {
        for device in [None, Some(DeviceId::new("my phone").unwrap())] {
            let run = EdgeRun { edge: "r1/edge/2".parse().unwrap(), number: 0xbeef };
            let (user, device_type) = (user("t", "u"), "my phone".to_owned());
            let session = SessionEntry { user, device, device_type, run, number: 7, since_ms: 9 };
            assert_eq!(decode(&session.user, &encode(&session)), Some(session.clone()));
            assert_eq!(decode(&session.user, "another\nversion"), None);
        }
    }
}
