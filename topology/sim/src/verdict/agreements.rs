//! Checks a group's settings in its log: every acknowledged name is present, and each list of pins
//! follows from the previous one.

use std::collections::BTreeSet;

use wire::Durability;
use wire::change::{Change, Event, Setting};

use crate::workload::agreements::{name, rename_number};

/// Returns the violations in `log`, given the acknowledged renames.
pub(super) fn check(log: &[Change], renamed: &BTreeSet<u32>) -> Vec<String> {
    let mut violations = Vec::new();
    let (mut names, mut pins) = (BTreeSet::new(), Vec::new());
    for change in log {
        match &change.event {
            Event::SettingsChanged(changed) => {
                names.extend(changed.settings.iter().filter_map(|setting| match setting {
                    Setting::Name(name) => Some(name.to_string()),
                    _ => None,
                }));
            }
            Event::Pinned(pinned) => {
                pins.retain(|pin| *pin != pinned.seq);
                pins.extend(pinned.pinned.then_some(pinned.seq));
                if pins != pinned.pins {
                    let (id, ver) = (change.conversation, change.ver);
                    violations.push(format!(
                        "{id} at ver {ver} has pins {:?}, expected {pins:?}",
                        pinned.pins
                    ));
                    pins.clone_from(&pinned.pins);
                }
            }
            Event::Revised(revised) if revised.pins.is_some() => {
                pins.retain(|pin| *pin != revised.message.seq);
                if revised.pins.as_ref() != Some(&pins) {
                    let (id, ver, actual) = (change.conversation, change.ver, &revised.pins);
                    violations
                        .push(format!("{id} at ver {ver} has pins {actual:?}, expected {pins:?}"));
                    pins = revised.pins.clone().unwrap_or_default();
                }
            }
            _ => {}
        }
    }
    let Some(Change { conversation, .. }) = log.first() else { return violations };
    // The latest name may come from a rename whose ack was lost or arrived after the load.
    let last = names.iter().filter_map(|name| rename_number(name)).max();
    for n in renamed.iter().filter(|n| !names.contains(&name(**n))) {
        // A rename that was lost with its region is not recovered if the group has a later name.
        let is_superseded = conversation.shard.durability == Durability::Region
            && last.is_some_and(|last| last > *n);
        if !is_superseded {
            let name = name(*n);
            violations
                .push(format!("acknowledged rename of {conversation} to \"{name}\" was lost"));
        }
    }
    violations
}
