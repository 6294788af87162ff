//! The discovery file, through which other commands locate the mesh that `hearth up` runs on this
//! machine.
//!
//! When the mesh is ready, `up` writes [`LocalMesh`] to `DATA/hearth.json`, readable only by its
//! owner. A graceful shutdown removes the file. After `kill -9` the file remains, and the next `up`
//! replaces it. Clients read it again whenever a connection fails, because a restarted mesh may
//! listen on other ports.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use etcetera::BaseStrategy as _;
use serde::{Deserialize, Serialize};
use topology::MeshId;

/// The `--data` option, shared by all commands that use the local mesh.
#[derive(clap::Args, Clone, Debug)]
pub struct DataDir {
    /// Data directory of the local mesh [default: hearth in the user's data directory]
    #[arg(long = "data", value_name = "DIR", env = "HEARTH_DATA")]
    dir: Option<PathBuf>,
}

impl DataDir {
    pub fn is_given(&self) -> bool {
        self.dir.is_some()
    }

    /// Returns the given directory, or the platform's default.
    ///
    /// # Errors
    /// Fails if no directory was given and the user has no home directory.
    pub fn path(&self) -> anyhow::Result<PathBuf> {
        if let Some(dir) = &self.dir {
            return Ok(dir.clone());
        }
        let base = etcetera::choose_base_strategy().map_err(|_| {
            anyhow::anyhow!(
                "cannot determine the home directory: specify the data directory with --data DIR"
            )
        })?;
        Ok(base.data_dir().join("hearth"))
    }
}

/// Returns what a suggested command must end with to use this data directory from any shell.
#[must_use]
pub fn data_argument(dir: &Path) -> String {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    if (DataDir { dir: None }).path().is_ok_and(|default| default == dir) {
        return String::new();
    }
    format!(" --data {}", shell_word(&dir.display().to_string()))
}

/// Quotes an argument of a suggested command, if a shell needs that.
#[must_use]
pub fn shell_word(text: &str) -> String {
    if text.chars().all(|it| it.is_alphanumeric() || "/._-:".contains(it)) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Adds the [`data_argument`] to each `hearth` command that a hint has in backticks.
#[must_use]
pub fn with_data_argument(hint: &str, dir: &Path) -> String {
    let complete = |(index, part): (usize, &str)| {
        let needs_it = index % 2 == 1 && part.starts_with("hearth ") && !part.contains("--data");
        if needs_it { part.to_owned() + &data_argument(dir) } else { part.to_owned() }
    };
    hint.split('`').enumerate().map(complete).collect::<Vec<_>>().join("`")
}

/// The file that marks the data directory of `hearth up --url`, and holds that URL.
pub const URL_FILE: &str = "url";

/// The environment variable that overrides [`witness_dir`].
pub const WITNESS_DIR: &str = "HEARTH_WITNESS_DIR";

/// Returns the directory that records how far each data directory of this user has progressed.
#[must_use]
pub fn witness_dir() -> Option<PathBuf> {
    let default = || Some(etcetera::choose_base_strategy().ok()?.state_dir()?.join("hearth"));
    std::env::var_os(WITNESS_DIR).map(PathBuf::from).or_else(default)
}

/// The contents of `DATA/hearth.json`, which describe the running mesh.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LocalMesh {
    /// The process ID of `hearth up`.
    pub pid: u32,
    /// The ID in the founding record, which a restore keeps.
    #[serde(default)]
    pub mesh_id: MeshId,
    /// The URL of the control API, such as `http://127.0.0.1:40123`.
    pub control: String,
    /// The bearer token for the control API.
    pub control_token: String,
    /// The regions, in world file order.
    pub regions: Vec<LocalRegion>,
    /// The tenants, in world file order. Commands use the first by default.
    pub tenants: Vec<LocalTenant>,
    /// Path of the CA certificate that signed the edges' certificate, if they use TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// Whether the mesh emulates the distances between the regions of its world.
    #[serde(default)]
    pub wan: bool,
}

/// A region of the running mesh. Also part of the [`Ready`] line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalRegion {
    /// The region's name in the world file.
    pub name: String,
    /// The names of the zones that it belongs to.
    pub zones: Vec<String>,
    /// The URL of its first edge, such as `http://127.0.0.1:40001`.
    pub edge: String,
    /// The URLs of all its edges, the first one included.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub edges: Vec<String>,
    /// The address of the MQTT listener of its first edge, such as `127.0.0.1:40002`. Empty with
    /// `--url`.
    #[serde(default)]
    pub mqtt: String,
    /// The URL of its admin listener.
    pub admin: String,
}

impl LocalRegion {
    /// Returns the URLs of the region's edges. Never empty.
    pub fn edge_urls(&self) -> Vec<String> {
        if self.edges.is_empty() { vec![self.edge.clone()] } else { self.edges.clone() }
    }
}

/// A tenant of the running mesh. Also part of the [`Ready`] line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalTenant {
    /// The tenant's name in the world file.
    pub name: String,
    /// The name of its residency zone.
    pub zone: String,
    /// `region` or `multi-region`.
    pub durability: wire::Durability,
}

/// The line that `up --json` prints when the mesh is ready.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ready {
    /// Always true.
    pub ready: bool,
    /// The first tenant.
    pub tenant: String,
    /// See [`LocalMesh::tenants`].
    pub tenants: Vec<LocalTenant>,
    /// See [`LocalMesh::regions`].
    pub regions: Vec<LocalRegion>,
    /// See [`LocalMesh::ca`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// The argument of `--url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The code that creates the first admin of the first tenant that has accounts but no admin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setup_code: Option<String>,
    /// The link to the web client with that code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setup_url: Option<String>,
    /// The application key of the tenant `demo`. A production server has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<LocalApp>,
}

/// The settings with which an application signs tokens for a demo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalApp {
    /// The absolute path of the Ed25519 private key.
    pub key_file: String,
    /// The `iss` claim.
    pub issuer: String,
    /// The `aud` claim.
    pub audience: String,
}

/// An error locating the local mesh.
#[derive(Debug, thiserror::Error)]
pub enum FindError {
    /// The discovery file does not exist: no mesh was started there, or it shut down gracefully.
    #[error(
        "no mesh is running in {dir}: start one with `hearth up{}`, or specify its directory \
         with --data DIR",
        data_argument(Path::new(.dir))
    )]
    NotRunning {
        /// The data directory that was searched.
        dir: String,
    },
    /// The discovery file exists but cannot be read.
    #[error("{file}: {cause}")]
    Unreadable { file: String, cause: io::Error },
    /// The discovery file cannot be parsed.
    #[error("{file} is not valid for this version of `hearth up` ({cause}); restart the mesh")]
    Malformed { file: String, cause: serde_json::Error },
}

impl LocalMesh {
    /// Returns the path of the discovery file in a data directory.
    pub fn file(dir: &Path) -> PathBuf {
        dir.join("hearth.json")
    }

    /// Returns the directory of the development keys in a data directory.
    pub fn keys(dir: &Path) -> PathBuf {
        dir.join("keys")
    }

    /// Returns the directory of the demo's application key in a data directory.
    #[must_use]
    pub fn app_keys(dir: &Path) -> PathBuf {
        dir.join("app")
    }

    /// Reads the discovery file. Its existence does not prove that the mesh is still running.
    ///
    /// # Errors
    /// Fails if the file is missing, unreadable or invalid.
    pub fn find(dir: &Path) -> Result<Self, FindError> {
        let file = Self::file(dir);
        let name = || file.display().to_string();
        let text = fs::read_to_string(&file).map_err(|cause| match cause.kind() {
            io::ErrorKind::NotFound => FindError::NotRunning { dir: dir.display().to_string() },
            _ => FindError::Unreadable { file: name(), cause },
        })?;
        serde_json::from_str(&text).map_err(|cause| FindError::Malformed { file: name(), cause })
    }

    /// Replaces the discovery file atomically. The new file is readable only by its owner.
    ///
    /// # Errors
    /// Fails if the directory is not writable.
    pub fn publish(&self, dir: &Path) -> io::Result<()> {
        auth::private::replace(&Self::file(dir), &serde_json::to_vec_pretty(self)?)
    }

    /// Removes the discovery file if this process wrote it.
    ///
    /// # Errors
    /// Fails if the directory is not writable.
    pub fn unpublish(&self, dir: &Path) -> io::Result<()> {
        match Self::find(dir) {
            Ok(found) if found.pid == self.pid => fs::remove_file(Self::file(dir)),
            _ => Ok(()),
        }
    }

    /// Returns the named tenant, or the first tenant if `name` is `None`.
    ///
    /// # Errors
    /// Fails if the tenant does not exist. The message lists the known tenants.
    pub fn tenant(&self, name: Option<&str>) -> anyhow::Result<&LocalTenant> {
        let found = match name {
            Some(name) => self.tenants.iter().find(|tenant| tenant.name == name),
            None => self.tenants.first(),
        };
        found.ok_or_else(|| {
            let known: Vec<_> = self.tenants.iter().map(|tenant| tenant.name.as_str()).collect();
            anyhow::anyhow!(
                "no tenant {:?}; this mesh has: {}",
                name.unwrap_or_default(),
                known.join(", ")
            )
        })
    }

    /// Returns the named region.
    ///
    /// # Errors
    /// Fails if the region does not exist. The message lists the known regions.
    pub fn region(&self, name: &str) -> anyhow::Result<&LocalRegion> {
        self.regions.iter().find(|region| region.name == name).ok_or_else(|| {
            let known: Vec<_> = self.regions.iter().map(|region| region.name.as_str()).collect();
            anyhow::anyhow!("no region {name:?}; this mesh has: {}", known.join(", "))
        })
    }
}

/// Returns the text of the world file at `path` or, if that cannot be read, of the built-in world
/// with that name.
pub fn world_text(path: &Path) -> anyhow::Result<String> {
    match config::text::read(path) {
        Ok(text) => Ok(text),
        Err(error) => {
            let shipped = topology::world::SHIPPED.iter().find(|(name, _)| Path::new(name) == path);
            let names: Vec<_> = topology::world::SHIPPED.iter().map(|(name, _)| *name).collect();
            shipped.map(|(_, text)| (*text).to_owned()).ok_or_else(|| {
                let names = names.join(", ");
                anyhow::anyhow!(
                    "cannot read the world file {}: {error} (built-in worlds: {names})",
                    path.display()
                )
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn mesh(pid: u32) -> LocalMesh {
        let region = LocalRegion {
            mqtt: String::new(),
            name: "eu-west".into(),
            zones: vec!["eu".into()],
            edge: "http://e".into(),
            edges: Vec::new(),
            admin: "http://a".into(),
        };
        let tenant = LocalTenant {
            name: "demo".into(),
            zone: "eu".into(),
            durability: wire::Durability::Region,
        };
        let (control, control_token) = ("http://c".into(), "t".into());
        let (regions, tenants) = (vec![region], vec![tenant]);
        let mesh_id = MeshId(1);
        LocalMesh { pid, mesh_id, control, control_token, regions, tenants, ca: None, wan: false }
    }

    #[test]
    fn the_discovery_file_is_private_and_removed_only_by_its_writer() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(LocalMesh::find(dir.path()), Err(FindError::NotRunning { .. })));
        mesh(1).publish(dir.path()).unwrap();
        mesh(2).publish(dir.path()).unwrap();
        assert_eq!(LocalMesh::find(dir.path()).unwrap().pid, 2);
        let mode = fs::metadata(LocalMesh::file(dir.path())).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        mesh(1).unpublish(dir.path()).unwrap();
        assert!(LocalMesh::find(dir.path()).is_ok(), "the file of another process is kept");
        mesh(2).unpublish(dir.path()).unwrap();
        assert!(matches!(LocalMesh::find(dir.path()), Err(FindError::NotRunning { .. })));
    }

    #[test]
    fn an_invalid_discovery_file_gives_a_one_line_error() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(LocalMesh::file(dir.path()), "{}").unwrap();
        let error = LocalMesh::find(dir.path()).unwrap_err().to_string();
        assert!(
            error.contains("hearth.json is not valid for this version") && !error.contains('\n'),
            "{error}"
        );
    }

    #[test]
    fn unknown_names_list_the_known_ones() {
        let mesh = mesh(1);
        assert_eq!(mesh.tenant(None).unwrap().name, "demo");
        assert!(mesh.tenant(Some("x")).unwrap_err().to_string().ends_with("this mesh has: demo"));
        assert!(mesh.region("x").unwrap_err().to_string().ends_with("this mesh has: eu-west"));
        assert_eq!(mesh.region("eu-west").unwrap().edge_urls(), ["http://e"]);
    }
}
