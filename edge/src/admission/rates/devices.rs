use wire::command::Actor;
use wire::{DeviceId, TenantId, UserId};

/// The devices of one user and one device type, which share a session limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DeviceGroup {
    tenant: TenantId,
    user: UserId,
    kind: Box<str>,
}

impl DeviceGroup {
    /// Returns the group of the actor's device.
    pub(crate) fn for_actor(actor: &Actor) -> Self {
        let kind = device_type(actor.device.as_ref()).into();
        Self { tenant: actor.tenant.clone(), user: actor.user.clone(), kind }
    }
}

/// Returns the type prefix of a device ID, such as `phone` for `phone-1`.
pub(crate) fn device_type(device: Option<&DeviceId>) -> &str {
    let id = device.map_or("dev", DeviceId::as_str);
    let end = id.find(|c: char| c.is_ascii_digit() || c == '-' || c == '_').unwrap_or(id.len());
    &id[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_device_type_is_the_id_prefix_and_defaults_to_dev() {
        assert_eq!(device_type(None), "dev");
        for (id, kind) in [("dev_1a", "dev"), ("phone-1", "phone"), ("Web", "Web"), ("7", "")] {
            assert_eq!(device_type(Some(&DeviceId::new(id).unwrap())), kind);
        }
    }
}
