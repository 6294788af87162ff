//! Copies the files that the frames of a shipment name, before that shipment is written.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use conversation::log::LogFrame;
use object_store::ObjectStoreExt as _;
use objects::Path;

use crate::files::{self, NAMED_FILES_MAX};
use crate::inventory::{self, Named};
use crate::repository::found;
use crate::segment::{Segment, Writer};
use crate::zone::ZoneAccess;

#[derive(Default)]
pub(super) struct Uploads {
    pub(super) files: Vec<Segment>,
    /// The places that had them.
    pub(super) places: BTreeSet<String>,
    /// Names some of the files that were in no accessible storage.
    pub(super) missing: Vec<String>,
}

impl Uploads {
    /// `shipped` has keys of files that the destination has. Any other one is at worst copied twice.
    pub(super) async fn copy(
        zone: &ZoneAccess,
        frames: &[LogFrame],
        shipped: &mut HashSet<String>,
        mut out: Writer<'_>,
    ) -> anyhow::Result<Self> {
        // The files of an entry that the same frames delete may be gone.
        let mut entries = BTreeMap::<String, Named>::new();
        let changes = frames.iter().flat_map(|frame| &frame.changes);
        for entry in changes.filter_map(|change| change.event.stored()) {
            if let Some(named) = inventory::named_by(entry, &zone.zone) {
                entries.insert(inventory::key_of(entry), named);
            } else if !entries.is_empty() {
                entries.remove(&inventory::key_of(entry));
            }
        }
        let mut uploads = Self::default();
        for Named { service, keys, is_optional } in entries.into_values() {
            for key in keys {
                if shipped.contains(&key) {
                    continue;
                }
                if let Some(place) = Box::pin(copy(zone, service, &key, &mut out)).await? {
                    uploads.places.insert(place);
                    shipped.insert(key);
                } else if !is_optional && uploads.missing.len() < NAMED_FILES_MAX {
                    let state = "was in no bucket or folder that the backup could access";
                    uploads.missing.push(format!("the file {key} {state}"));
                }
            }
        }
        uploads.files = out.finish().await?;
        Ok(uploads)
    }
}

/// Copies a file from the first place that has it, and returns that place. A failing place is an
/// error only if no other one responds, so that a lost region does not stop the backup.
async fn copy(
    zone: &ZoneAccess,
    service: &str,
    key: &str,
    out: &mut Writer<'_>,
) -> anyhow::Result<Option<String>> {
    let mut places: Vec<_> = zone.places.iter().filter(|it| it.name.ends_with(service)).collect();
    let own = format!("{}/", zone.world.region_name(zone.region));
    places.sort_by_key(|place| !place.name.starts_with(&own));
    let (path, mut failure, mut has_answer) = (Path::parse(key)?, None, false);
    for place in places {
        match found(place.storage.objects.get(&path).await) {
            Ok(Some(object)) => {
                Box::pin(files::copy(out, place, object, Default::default())).await?;
                return Ok(Some(place.name.clone()));
            }
            Ok(None) => has_answer = true,
            Err(error) => {
                failure = Some(error.context(format!("cannot copy the files of {}", place.name)));
            }
        }
    }
    failure.filter(|_| !has_answer).map_or(Ok(None), Err)
}
