//! Guards a region's folder of objects. A missing folder may be on a disk that is not mounted, so no
//! write creates it implicitly, and no object is given up without it.

use std::io;
use std::path::{Path, PathBuf};

use boxed_async::boxed_async;
use cold_history::object;
use service::bad_request;
use wire::command::Refusal;
use wire::{ConversationId, ZoneId};

use super::{ColdHistory, GUIDE, LongChat, failed, for_each};
use crate::Shared;

/// Returns the path of this region's folder if the zone uses one and it is missing.
fn missing(shared: &Shared, zone: ZoneId) -> Option<PathBuf> {
    shared.archives.missing_directory(zone, &object::zone_directory(zone))
}

/// Fails if this region's folder is missing.
pub(super) fn check(shared: &Shared, zone: ZoneId) -> Result<(), Refusal> {
    let Some(path) = missing(shared, zone) else { return Ok(()) };
    Err(bad_request(format!(
        "the folder {} of {} is missing: mount or restore it. If it is permanently lost, create it \
         as an empty folder and repeat the command",
        path.display(),
        shared.context.world.region_name(shared.context.node.region)
    )))
}

impl ColdHistory<'_> {
    /// Creates this region's folder if it is missing, unless it may have the only copy of an object.
    #[boxed_async]
    pub(crate) async fn create_folder(&self) -> Result<(), Refusal> {
        let Some(path) = missing(self.shared, self.zone.id) else { return Ok(()) };
        if self.exists().await? {
            let verified = for_each(&self.long_chats(&[]).await?, |LongChat { chat, .. }| {
                Box::pin(async move { self.archiver.verify(chat.id).await.map_err(failed) })
            });
            if let Err(lost) = verified.await {
                return check(self.shared, self.zone.id).map_err(|missing| {
                    bad_request(format!("{}; {}; see {GUIDE}", missing.message, lost.message))
                });
            }
        }
        // This checks the format of the parent directory, or initialises it.
        self.shared.archives.open(self.zone.id).await?;
        let created = create_durably(&path).await;
        created.map_err(|error| failed(format!("cannot create {}: {error}", path.display())))
    }

    /// Fails if this region may have objects of the `lost` conversations that reads do not find.
    #[boxed_async]
    pub(crate) async fn check_loss(&self, lost: &[ConversationId]) -> Result<(), Refusal> {
        if self.exists().await? {
            check(self.shared, self.zone.id)?;
        }
        for directory in lost.iter().copied().map(object::directory) {
            if self.shared.archives.former_directory(self.zone.id, &directory).await?.is_some() {
                let context = &self.shared.context;
                return Err(bad_request(format!(
                    "the former folder of {} still has {directory}: copy it to the bucket and \
                     delete it",
                    context.world.region_name(context.node.region)
                )));
            }
        }
        self.check_strays().await
    }
}

/// Creates a folder and its parent, and syncs the entries of both.
async fn create_durably(path: &Path) -> io::Result<()> {
    tokio::fs::create_dir_all(path).await?;
    for parent in path.ancestors().skip(1).take(2) {
        tokio::fs::File::open(parent).await?.sync_all().await?;
    }
    Ok(())
}
