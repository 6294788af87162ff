//! Calls to services, for the parts of a node that exist before its [`ServiceContext`].

use std::sync::Arc;

use boxed_async::boxed_async;
use mesh::Mesh;
use shard_client::calls::{self, Body, Response};
use topology::World;
use wire::RegionId;
use wire::command::Refusal;
use wire::service::CallHead;

use crate::call::Reply;
use crate::context::ServiceContext;

pub struct ServiceClient {
    pub world: Arc<World>,
    /// The region of this node.
    pub region: RegionId,
    mesh: Mesh,
}

impl ServiceClient {
    #[must_use]
    pub fn new(world: Arc<World>, mesh: Mesh) -> Self {
        Self { world, region: mesh.node().region, mesh }
    }

    #[must_use]
    pub fn of(context: &ServiceContext) -> Self {
        Self::new(context.world.clone(), context.mesh.clone())
    }

    /// See [`ServiceContext::call`].
    #[boxed_async]
    pub async fn call(&self, head: CallHead, body: Body) -> Result<Reply, Refusal> {
        let Response { status, headers, body } =
            calls::call(&self.world, &self.mesh, head, body).await?;
        Ok(Reply { status, headers, body })
    }
}
