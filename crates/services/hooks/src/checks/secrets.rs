//! The files with the secrets that sign send checks. They are read again while in use, so a
//! rotation needs no reload.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use service::StartError;
use tokio::time::Instant;
use topology::World;
use wire::RegionId;

use crate::outgoing::signature::Secret;

const REREAD_INTERVAL: Duration = Duration::from_secs(2);
const SECRETS_MAX: usize = 4;

pub(super) struct Secrets {
    world_dir: PathBuf,
    files: Mutex<HashMap<PathBuf, Loaded>>,
}

/// The last valid content of a file.
struct Loaded {
    secrets: Arc<[Secret]>,
    checked_at: Instant,
}

impl Secrets {
    /// Loads the files that this node has. Blocks.
    pub(super) fn new(world: &World, world_dir: PathBuf) -> Self {
        let mut files = HashMap::new();
        for check in world.current_tenants().into_iter().filter_map(|tenant| tenant.check) {
            let path = world_dir.join(&check.secret_file);
            if let Ok(secrets) = parse(&path, config::text::read(&path)) {
                files.insert(path, Loaded { secrets, checked_at: Instant::now() });
            }
        }
        Self { world_dir, files: Mutex::new(files) }
    }

    /// Returns the secrets in a file, or its previous ones if it has become invalid.
    pub(super) async fn current(&self, file: &Path) -> Result<Arc<[Secret]>, String> {
        let path = self.world_dir.join(file);
        let mut previous = None;
        if let Some(loaded) = self.files.lock().get(&path) {
            if loaded.checked_at.elapsed() < REREAD_INTERVAL {
                return Ok(loaded.secrets.clone());
            }
            previous = Some(loaded.secrets.clone());
        }
        let bytes = tokio::fs::read(&path).await;
        let text = bytes.and_then(|bytes| Ok(config::text::decode(bytes, 1)?));
        let secrets = match (parse(&path, text), previous) {
            (Err(error), Some(previous)) => {
                tracing::warn!(error, "keeping the previous secrets of a send check");
                previous
            }
            (read, _) => read?,
        };
        self.files
            .lock()
            .insert(path, Loaded { secrets: secrets.clone(), checked_at: Instant::now() });
        Ok(secrets)
    }
}

/// Validates the send checks that the cores of `region`, or of all regions, must run. Blocks.
///
/// # Errors
/// Fails if a URL is invalid, or a secret file is unreadable or malformed.
pub fn validate(
    world: &World,
    world_dir: &Path,
    region: Option<RegionId>,
) -> Result<(), StartError> {
    for tenant in world.current_tenants() {
        let is_stored =
            region.is_none_or(|it| world.zones_of(it).any(|zone| zone.id == tenant.zone));
        let Some(check) = tenant.check.filter(|_| is_stored) else { continue };
        let invalid = |error: String| StartError(format!("tenant {}: {error}", tenant.id));
        url::Url::parse(&check.url).map_err(|error| invalid(format!("check_url: {error}")))?;
        let path = world_dir.join(&check.secret_file);
        parse(&path, config::text::read(&path)).map_err(invalid)?;
    }
    Ok(())
}

fn parse(path: &Path, read: io::Result<String>) -> Result<Arc<[Secret]>, String> {
    let invalid = |problem: &str| {
        let example = r#"echo "whsec_$(openssl rand -base64 32)""#;
        format!("check_secret_file {}: {problem}; `{example}` prints a secret", path.display())
    };
    let text = read.map_err(|error| invalid(&error.to_string()))?;
    let secrets: Option<Arc<[Secret]>> = text.split_whitespace().map(Secret::parse).collect();
    secrets
        .filter(|secrets| (1..=SECRETS_MAX).contains(&secrets.len()))
        .ok_or_else(|| invalid("expected 1 to 4 lines, each whsec_ and 16 or more bytes in base64"))
}
