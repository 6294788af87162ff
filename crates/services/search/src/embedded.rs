//! The default search engine: tantivy, with one directory per generation. The checkpoint is stored
//! as the commit payload.

mod folder;
mod reader;
mod schema;
#[cfg(test)]
mod tests;
mod writer;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use boxed_async::boxed_async;
use tasks::blocking;
use wire::{NodeId, ZoneId};

use self::folder::IndexDir;
use crate::engine::{Engine, EngineError, Opened, unavailable};

pub struct Embedded {
    dir: PathBuf,
}

impl Embedded {
    #[must_use]
    pub fn new(dir: PathBuf) -> Self {
        Self { dir }
    }
}

/// Returns the directory of a zone's indexes. Several nodes may share a services directory, so the
/// path includes the node id.
pub(crate) fn zone_dir(services_dir: &Path, node: &NodeId, zone: ZoneId) -> PathBuf {
    let node = node.to_string().replace('/', "-");
    services_dir.join("search").join(node).join(format!("z{}", zone.0))
}

/// Checks the format of a node's indexes of a zone, without writing anything.
///
/// # Errors
/// Fails if one has another format or mesh ID, or their directory cannot be read.
pub async fn check_format(
    services_dir: PathBuf,
    node: &NodeId,
    zone: ZoneId,
    mesh_id: Option<topology::MeshId>,
) -> Result<(), EngineError> {
    let engine = Embedded::new(zone_dir(&services_dir, node, zone));
    for generation in engine.generations().await? {
        let path = engine.dir.join(generation.to_string());
        blocking(move || IndexDir::check_format(&path, mesh_id)).await?;
    }
    Ok(())
}

#[boxed_async]
impl Engine for Embedded {
    fn name(&self) -> &'static str {
        "embedded"
    }

    fn is_local(&self) -> bool {
        true
    }

    async fn generations(&self) -> Result<Vec<u64>, EngineError> {
        let dir = self.dir.clone();
        blocking(move || match std::fs::read_dir(dir) {
            Ok(entries) => {
                let names = entries.flatten().map(|entry| entry.file_name());
                Ok(names.filter_map(|name| name.to_str()?.parse().ok()).collect())
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(unavailable(error)),
        })
        .await
    }

    async fn open(&self, generation: u64) -> Result<Opened, EngineError> {
        let path = self.dir.join(generation.to_string());
        let (dir, checkpoint) = blocking(move || IndexDir::check(path)).await?;
        let writer = Box::new(writer::DirWriter::new(dir.clone()));
        Ok(Opened { reader: Arc::new(dir), writer, checkpoint })
    }

    async fn remove(&self, generation: u64) -> Result<(), EngineError> {
        match tokio::fs::remove_dir_all(self.dir.join(generation.to_string())).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(unavailable(error)),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
