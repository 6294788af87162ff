//! Reads a page of a catalog of the [directory](conversation::directory), with one query to each
//! of its parts.

use conversation::directory;
use data_encoding::BASE64URL_NOPAD;
use futures_util::future::try_join_all;
use limits::overload::Work;
use shard_client::parts;
use wire::change::{JoinPolicy, Setting};
use wire::command::{Actor, Query};
use wire::directory::{Catalog, Match};
use wire::limits::{DISPLAY_NAME_BYTES, GROUP_NAME_BYTES};
use wire::{ErrorCode, UserId};

use crate::problem::Refused;
use crate::shared::Shared;

const CURSOR_BYTES_MAX: usize = 2_048;

pub(super) fn check_enabled(shared: &Shared, actor: &Actor) -> Result<(), Refused> {
    if shared.env.world.shows_directory(actor) {
        return Ok(());
    }
    Err(Refused::new(ErrorCode::Forbidden, "the directory is disabled for your tenant"))
}

/// Checks that the tenant has a directory if these settings need one.
pub(super) fn check_settings(
    shared: &Shared,
    actor: &Actor,
    settings: &[Setting],
) -> Result<(), Refused> {
    let opens = |it: &Setting| {
        matches!(it, Setting::JoinPolicy(JoinPolicy::Open) | Setting::AutoJoin(true))
    };
    if settings.iter().any(opens) { check_enabled(shared, actor) } else { Ok(()) }
}

/// Returns the keys of one page, and the cursor of the next.
pub(super) async fn page(
    shared: &Shared,
    actor: &Actor,
    catalog: Catalog,
    query: &str,
    cursor: Option<&str>,
    limit: u16,
) -> Result<(Vec<UserId>, Option<String>), Refused> {
    check_enabled(shared, actor)?;
    let bytes_max = if catalog == Catalog::Users { DISPLAY_NAME_BYTES } else { GROUP_NAME_BYTES };
    if query.len() > bytes_max {
        let message = format!("query: more than {bytes_max} bytes");
        return Err(Refused::new(ErrorCode::TooLarge, message));
    }
    let after = cursor.filter(|text| !text.is_empty()).map(decode_cursor).transpose()?;
    shared.admission.shedding.admit(Work::Reads)?;
    let query = Query::People { begins: query.into(), limit: limit + 1, after };
    let send = |part| shared.route.query(part, Some(actor.clone()), query.clone());
    let roots = shared.env.world.catalog_ids(&actor.tenant, catalog);
    let searches: Vec<_> = roots.into_iter().map(|root| parts::search(root, send)).collect();
    let matches = try_join_all(searches).await?.concat();
    let (keys, next) = directory::merge(matches, limit.into());
    Ok((keys, next.as_ref().map(encode_cursor)))
}

fn encode_cursor(position: &Match) -> String {
    BASE64URL_NOPAD.encode(serde_json::json!(position).to_string().as_bytes())
}

fn decode_cursor(text: &str) -> Result<Match, Refused> {
    let bytes =
        BASE64URL_NOPAD.decode(text.as_bytes()).ok().filter(|it| it.len() <= CURSOR_BYTES_MAX);
    let position = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    position.ok_or_else(|| Refused::bad_request("invalid cursor"))
}
