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

pub(super) struct Uploads {
    /// The keys of files that the destination has. Any other one is at worst copied twice.
    shipped: HashSet<String>,
    /// The files that were in no accessible storage, by the table entry that names them.
    missing: BTreeMap<String, Named>,
}

impl Uploads {
    pub(super) fn new(shipped: HashSet<String>) -> Self {
        Self { shipped, missing: BTreeMap::new() }
    }

    /// Returns the segments with the new files, and the places that had them.
    pub(super) async fn copy(
        &mut self,
        zone: &ZoneAccess,
        frames: &[LogFrame],
        mut out: Writer<'_>,
    ) -> anyhow::Result<(Vec<Segment>, Vec<String>)> {
        let changes = frames.iter().flat_map(|frame| &frame.changes);
        for entry in changes.filter_map(|change| change.event.stored()) {
            if let Some(named) = inventory::named_by(entry, &zone.zone) {
                self.missing.insert(inventory::key_of(entry), named);
            } else if !self.missing.is_empty() {
                self.missing.remove(&inventory::key_of(entry));
            }
        }
        let mut places = BTreeSet::new();
        for named in self.missing.values_mut() {
            for key in &named.keys {
                if !self.shipped.contains(key)
                    && let Some(place) = Box::pin(copy(zone, named.service, key, &mut out)).await?
                {
                    places.insert(place);
                    self.shipped.insert(key.clone());
                }
            }
            named.keys.retain(|key| !self.shipped.contains(key));
        }
        self.missing.retain(|_, named| !named.keys.is_empty());
        Ok((out.finish().await?, places.into_iter().collect()))
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let keys = self.missing.values().flat_map(|named| &named.keys).take(NAMED_FILES_MAX);
        keys.map(|key| format!("the file {key} was in no accessible bucket or folder")).collect()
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
