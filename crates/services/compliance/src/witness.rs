//! Records the times of erasures and legal holds outside the region's directory, as the names of
//! empty files. A local mesh compares them with an older copy before it starts from one.

use std::path::Path;

use crate::Shared;

/// The directory of these files. The services directory has one too, for the holds that it knows.
pub const DIRECTORY: &str = "decisions.witness";
/// Starts the name of a hold's file. That of an erasure is only a time.
pub const HOLD_PREFIX: &str = "hold-";

pub(crate) async fn erasure(shared: &Shared, effective_ms: u64) {
    for dir in &shared.config.witnesses {
        create(dir, &effective_ms.to_string()).await;
    }
}

pub(crate) async fn hold(shared: &Shared, placed_ms: u64) {
    let name = format!("{HOLD_PREFIX}{placed_ms}");
    if !shared.config.witnesses.is_empty() {
        create(&shared.context.dir.join(DIRECTORY), &name).await;
    }
    for dir in &shared.config.witnesses {
        create(dir, &name).await;
    }
}

/// A failure is only logged, because it must not block the decision.
async fn create(dir: &Path, name: &str) {
    let create = async {
        tokio::fs::create_dir_all(dir).await?;
        tokio::fs::write(dir.join(name), "").await?;
        tokio::fs::File::open(dir).await?.sync_all().await
    };
    if let Err(error) = create.await {
        tracing::warn!(%error, dir = %dir.display(), "failed to record the witness of a decision");
    }
}
