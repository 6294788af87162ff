//! The default user of the stories.

use hearth_stories::mesh::Mesh;
use hearth_stories::user::{Retry, User};

/// Signs a user of the first tenant in at the region with this index. The user retries while the
/// mesh is overloaded or failing over.
pub(crate) fn sign_in(mesh: &Mesh, region: usize, name: &str) -> User {
    let edge = mesh.edge(&mesh.regions()[region]);
    User::with_token(edge, mesh.token(name)).retrying(Retry::RateLimited)
}
