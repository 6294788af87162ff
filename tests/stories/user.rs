//! A user who calls the HTTP API of one edge. Test modules add the requests that only they need.

use hearth_stories::eventually;
use hearth_stories::http::{self, HttpResponse};
use hearth_stories::mesh::Mesh;
use serde_json::Value;

pub(crate) struct User {
    pub(crate) edge: String,
    pub(crate) token: String,
}

impl User {
    /// Signs a user in at the region with this index.
    pub(crate) fn new(mesh: &Mesh, region: usize, name: &str) -> Self {
        Self { edge: mesh.edge(&mesh.regions()[region]), token: mesh.token(name) }
    }

    /// Sends a request, and retries while the mesh is overloaded or failing over.
    pub(crate) async fn request(&self, method: &str, path: &str, body: Value) -> HttpResponse {
        eventually(path, || async {
            let response = http::try_call(method, &self.edge, path, &self.token, &body).await;
            response.ok().filter(|response| ![429, 503].contains(&response.status))
        })
        .await
    }

    /// Returns the body of a response, which must be a success.
    pub(crate) async fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        let response = self.request(method, path, body).await;
        assert!(response.status < 300, "{method} {path}: {response:?}");
        response.body
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        self.ok("GET", path, Value::Null).await
    }
}
