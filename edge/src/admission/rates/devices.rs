//! Devices that count together: those of one user and one type.

use wire::command::Actor;
use wire::{DeviceId, TenantId, UserId};

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DeviceGroup {
    tenant: TenantId,
    user: UserId,
    kind: Box<str>,
}

impl DeviceGroup {
    /// Those among which an actor's is.
    pub(crate) fn of(actor: &Actor) -> Self {
        let kind = device_type(actor.device.as_ref()).into();
        Self { tenant: actor.tenant.clone(), user: actor.user.clone(), kind }
    }
}

/// The part of a device's id that says what it is: `phone` of `phone-1`.
pub(crate) fn device_type(device: Option<&DeviceId>) -> &str {
    let id = device.map_or("dev", DeviceId::as_str);
    let end = id.find(|c: char| c.is_ascii_digit() || c == '-' || c == '_').unwrap_or(id.len());
    &id[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_without_a_name_is_of_the_type_of_those_that_the_edge_names() {
        assert_eq!(device_type(None), "dev");
        for (id, kind) in [("dev_1a", "dev"), ("phone-1", "phone"), ("Web", "Web"), ("7", "")] {
            assert_eq!(device_type(Some(&DeviceId::new(id).unwrap())), kind);
        }
    }
}
