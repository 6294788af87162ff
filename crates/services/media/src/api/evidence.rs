//! Keeps the files of a reported message for moderators. The moderation service makes these calls,
//! with the report id and the media ids as path parameters. All are idempotent.

use std::sync::Arc;

use futures_util::future::{join_all, try_join_all};
use service::{Call, Reply, bad_request};
use tasks::clock::unix_ms;
use wire::ErrorCode;
use wire::command::Refusal;

use crate::record::{Record, Reference};
use crate::removal;
use crate::shared::{File, Shared};

pub(super) async fn keep(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    let (report, files) = (call.path(0)?, files(shared, &call, 1));
    // One file that is at its limit must not leave the others unprotected.
    for kept in join_all(files.iter().map(|file| keep_file(file, report))).await {
        kept?;
    }
    Ok(Reply::empty())
}

pub(super) async fn release(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    let (report, files) = (call.path(0)?, files(shared, &call, 1));
    try_join_all(files.iter().map(|file| release_file(file, report))).await?;
    Ok(Reply::empty())
}

/// Records that a held message was posted again, so that its files can be released before the
/// consumer has seen it. The conversation id, the new message id and the held message's `seq`
/// replace the report id.
pub(super) async fn repost(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    let conversation = shared.context.conversation(&call.head.tenant, call.path(0)?)?;
    let (message_id, after_seq) =
        (call.path(1)?, call.path(2)?.parse::<u64>().map_err(bad_request)?);
    let pending = Reference::Pending { conversation, after_seq, at_ms: unix_ms() };
    let files = files(shared, &call, 3);
    for file in files {
        match file.update(|record| record.add_reference(message_id, pending)).await {
            // The file's other references keep it.
            Ok(_) | Err(Refusal { code: ErrorCode::QuotaExceeded, .. }) => {}
            Err(refusal) => return Err(refusal),
        }
    }
    Ok(Reply::empty())
}

fn files(shared: &Arc<Shared>, call: &Call, first: usize) -> Vec<File> {
    call.head
        .path
        .iter()
        .skip(first)
        .filter_map(|id| shared.file(&call.head.tenant, id).ok())
        .collect()
}

async fn keep_file(file: &File, report: &str) -> Result<(), Refusal> {
    file.update(|record| record.add_report(report)).await.map(drop)
}

async fn release_file(file: &File, report: &str) -> Result<(), Refusal> {
    let remove = |record: &mut Record| {
        record.reports.remove(report);
        Ok(())
    };
    match file.update(remove).await? {
        Some(record) if record.reports.is_empty() && !record.is_posted() => {
            removal::request_reviews(file, &record).await
        }
        Some(_) | None => Ok(()),
    }
}
