//! HTTP requests without the SDK, for workloads that check the responses themselves.

use std::sync::Arc;
use std::time::Duration;

use super::Workload;
use crate::net::SimNet;
use client::http::Plain;
use http_body_util::BodyExt as _;
use serde_json::Value;
use tokio::time::{sleep, timeout};
use wire::{TenantId, UserId};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
const RETRY_INTERVAL: Duration = Duration::from_millis(300);

impl Workload {
    /// Retries a request at one edge after another until the response is final.
    pub async fn request(
        &self,
        (tenant, user, roles): (&TenantId, &UserId, &[String]),
        method: &str,
        path: &str,
        body: Value,
    ) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        loop {
            for edge in self.edges(tenant) {
                let token = self.token_with_roles(tenant, user, roles);
                let request = http::Request::builder()
                    .method(method)
                    .uri(format!("{edge}{path}"))
                    .header("authorization", format!("Bearer {token}"))
                    .header("content-type", "application/json");
                match timeout(REQUEST_TIMEOUT, send(request, body.clone())).await {
                    Ok(Some((status, body))) if status < 500 && status != 429 => {
                        return (status, body);
                    }
                    Ok(_) | Err(_) => sleep(RETRY_INTERVAL).await,
                }
            }
        }
    }
}

async fn send(request: http::request::Builder, body: String) -> Option<(u16, Value)> {
    let client = Plain::new(Arc::new(SimNet));
    let (head, body) = client.send(request.body(body.into()).ok()?).await.ok()?.into_parts();
    let body = serde_json::from_slice(&body.collect().await.ok()?.to_bytes());
    Some((head.status.as_u16(), body.unwrap_or_default()))
}
