//! The routes that are forwarded to services, each with its service and operation.

use std::sync::Arc;

use axum::Router;
use axum::routing::{delete, get, post, put};
use serde_json::Value;
use wire::command::Refusal;
use wire::{TenantId, UserId};

use super::bots;
use super::forward::{OwnErasure, forward};
use crate::problem::internal;
use crate::shared::Shared;

type Routes = Router<Arc<Shared>>;

pub(super) fn router() -> Routes {
    push().merge(search()).merge(media()).merge(hooks()).merge(moderation()).merge(compliance())
}

fn push() -> Routes {
    let to = |operation| forward("push", operation);
    Router::new()
        .route("/v1/devices/{device_id}/push", put(to("register")).delete(to("unregister")))
        .route("/v1/push/vapid", get(to("vapid")))
        .route(
            "/v1/unsubscribe/{ticket}",
            get(to("unsubscribe_form").without_token()).post(to("unsubscribe").without_token()),
        )
}

fn search() -> Routes {
    let to = |operation| forward("search", operation);
    Router::new()
        .route("/v1/search", get(to("search").rewritten(without_erased_hits)))
        .route("/v1/search/status", get(to("status")))
        .route("/v1/search/rebuild", post(to("rebuild")))
}

/// Removes the messages that an erasure has yet to delete from a page of search results.
fn without_erased_hits(
    shared: &Shared,
    tenant: &TenantId,
    body: &[u8],
) -> Result<Vec<u8>, Refusal> {
    let mut page: Value = serde_json::from_slice(body).map_err(|_| internal())?;
    page.get_mut("hits").and_then(Value::as_array_mut).ok_or_else(internal)?.retain(|hit| {
        let sender = hit["sender"].as_str().and_then(|sender| UserId::new(sender).ok());
        sender.is_none_or(|sender| !shared.auth.erased.contains(tenant, &sender))
    });
    serde_json::to_vec(&page).map_err(|_| internal())
}

fn media() -> Routes {
    let to = |operation| forward("media", operation);
    let blob = |operation| to(operation).without_token().streaming();
    Router::new()
        .route("/v1/media", post(to("create")))
        .route("/v1/media/{id}", get(to("show")))
        .route("/v1/media/{id}/upload", get(to("resume")))
        .route("/v1/media/{id}/complete", post(to("complete")))
        .route("/v1/blobs/{ticket}", get(blob("download")).put(blob("upload")))
}

fn hooks() -> Routes {
    let to = |operation| forward("hooks", operation);
    Router::new()
        .route("/v1/conversations/{id}/hooks", post(to("create_hook").creating()).get(to("hooks")))
        .route("/v1/conversations/{id}/hooks/{hook_id}", delete(to("delete_hook")))
        .route("/v1/conversations/{id}/hooks/{hook_id}/resume", post(to("resume_hook")))
        .route("/v1/paused-hooks", get(to("paused_hooks")))
        .route("/v1/hooks/{secret}", post(to("post").without_token().sending()))
        .route("/v1/hooks/{secret}/{*format}", post(to("post").without_token().sending()))
        .route(
            "/v1/subscriptions",
            post(to("subscribe").creating().granting()).get(to("subscriptions")),
        )
        .route("/v1/subscriptions/{id}", delete(to("unsubscribe")))
        .route("/v1/subscriptions/{id}/test", post(to("test").with_egress()))
        .route("/v1/subscriptions/{id}/skip", post(to("skip").with_egress()))
        .route("/v1/subscriptions/{id}/resend", post(to("resend").with_egress()))
        .route("/v1/subscriptions/{id}/resume", post(to("resume").granting()))
        .route("/v1/subscriptions/{id}/dead-letters", get(to("dead_letters")))
        .route("/v1/conversations/{id}/messages/{seq}/preview", get(to("preview").with_egress()))
        .route(
            "/v1/bots",
            post(to("create_bot").creating().granting().rewritten(bots::with_token))
                .get(to("bots")),
        )
        .route("/v1/bots/{user}", delete(to("delete_bot")))
        .route("/v1/bots/{user}/resume", post(to("resume_bot").granting()))
}

fn moderation() -> Routes {
    let to = |operation| forward("moderation", operation);
    Router::new()
        .route("/v1/reports", post(to("report")))
        .route("/v1/moderation/reports", get(to("reports")))
        .route("/v1/moderation/reports/{id}", post(to("resolve")))
        .route("/v1/moderation/reports/{id}/evidence", delete(to("erase_evidence")))
        .route("/v1/moderation/suspensions", get(to("suspensions")))
        .route("/v1/moderation/suspensions/{user}", put(to("suspend")).delete(to("lift")))
        .route("/v1/moderation/rules", get(to("rules")).put(to("set_rules")))
        .route("/v1/moderation/audit", get(to("audit")))
}

fn compliance() -> Routes {
    let to = |operation| forward("compliance", operation);
    let lasting = |operation| to(operation).for_officers();
    let download = lasting("takeout.download").without_token().streaming();
    Router::new()
        .route("/v1/users/me", delete(to("erasure.create_own").own_erasure(OwnErasure::Creates)))
        .route("/v1/erasures", post(to("erasure.create")).get(lasting("erasure.list")))
        .route(
            "/v1/erasures/{id}",
            get(lasting("erasure.show").own_erasure(OwnErasure::Reads))
                .delete(to("erasure.cancel")),
        )
        .route("/v1/retention", get(to("retention.show")).put(to("retention.set")))
        .route(
            "/v1/legal-holds",
            post(lasting("holds.place").creating()).get(lasting("holds.list")),
        )
        .route("/v1/legal-holds/{id}", get(lasting("holds.show")).delete(lasting("holds.release")))
        .route("/v1/takeouts", post(lasting("takeout.create").with_devices()))
        .route("/v1/takeouts/{id}", get(lasting("takeout.show")))
        .route("/v1/takeout-files/{ticket}", get(download))
        .route("/v1/audit", get(lasting("audit.page")))
        .route("/v1/attestation-keys", get(lasting("signing.keys")))
}
