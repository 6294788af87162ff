//! Reads a line of an inbox, and builds its preview: last message, mention count and counterpart.
//!
//! Everything that a typical line needs is read with one request ([`line()`]). To keep it so, a new
//! property of a line should add a row there that says whether any further read is needed.

use bytes::Bytes;
use conversation::inbox::threads::ThreadCursors;
use conversation::projection::{
    ClusteringKey, Kind, LastDeletedRow, LastMentionRow, LastReplyRow, MemberRow, MessageRow,
    NewestReplyRow, Partition, PreviewRow, ReadCursorRow, ReadReceiptRow, SummaryRow, preview_of,
};
use conversation::sequencer::LoadedConversation;
use conversation::visibility::{Sight, Viewer, sight};
use futures_util::future::try_join;
use wire::change::{HistoryVisibility, JoinPolicy, Recorded, Setting};
use wire::command::{InboxPreview, LastMessage};
use wire::{ConversationId, UserId};

use super::receipts::surviving_seq;
use super::unread::{self, Counts, Reserve};
use super::{Rows, decode, decode_error, read_one};
use crate::contract::{Heads, InboxLine, StoreError};

/// The rows of a line that all members share, besides the settings.
const SHARED_KINDS: [Kind; 10] = [
    Kind::Facts,
    Kind::Closed,
    Kind::Head,
    Kind::LastMessage,
    Kind::Home,
    Kind::Summary,
    Kind::Preview,
    Kind::Floor,
    Kind::LastDeleted,
    Kind::NewestReply,
];
/// The rows of a line that belong to the user.
const MEMBER_KINDS: [Kind; 5] =
    [Kind::Member, Kind::ReadCursor, Kind::ReadReceipt, Kind::LastMention, Kind::LastReply];

async fn line_rows(
    rows: &impl Rows,
    user: &UserId,
    id: ConversationId,
) -> Result<Vec<(Kind, Bytes)>, StoreError> {
    let settings = [
        Setting::Name("".into()),
        Setting::AvatarMediaId("".into()),
        Setting::HistoryVisibility(HistoryVisibility::All),
        Setting::ExternalId { text: "".into(), nonce: 0 },
        Setting::Meta("".into()),
        Setting::Frozen(false),
        Setting::JoinPolicy(JoinPolicy::Invite),
    ];
    let key = |setting: Setting| (Kind::Setting, ClusteringKey::Number(setting.kind().into()));
    let mut keys = Vec::from(settings.map(key));
    keys.extend(SHARED_KINDS.map(|kind| (kind, ClusteringKey::Only)));
    keys.push((Kind::LastMention, ClusteringKey::User(UserId::everyone())));
    let own = MEMBER_KINDS.map(|kind| (kind, ClusteringKey::of_member(id, user)));
    let (shared, of_member) = (Partition::Conversation(id), Partition::of_member(id, user));
    if shared == of_member {
        keys.extend(own);
        return rows.rows_at(&shared, &keys).await;
    }
    let (mut found, own) =
        try_join(rows.rows_at(&shared, &keys), rows.rows_at(&of_member, &own)).await?;
    found.extend(own);
    Ok(found)
}

pub(super) async fn line(
    rows: &impl Rows,
    user: &UserId,
    id: ConversationId,
) -> Result<InboxLine, StoreError> {
    let mut loaded = LoadedConversation::default();
    let (mut cursors, mut member) = (Vec::new(), None);
    let (mut last_mention_seq, mut last_mention_all_seq) = (0, 0);
    let (mut summary, mut last, mut deleted_seq, mut reply_seq) = (None, None, 0, 0);
    let mut last_reply_seq = 0;
    for (kind, value) in line_rows(rows, user, id).await? {
        match kind {
            Kind::Member => member = Some(decode::<MemberRow>(rows, &value)?),
            Kind::ReadCursor => {
                let row = decode::<ReadCursorRow>(rows, &value)?;
                cursors.push((row.read_seq, row.epoch));
            }
            Kind::ReadReceipt => {
                let row = decode::<ReadReceiptRow>(rows, &value)?;
                cursors.push((row.seq, row.epoch));
            }
            Kind::LastMention => match decode::<LastMentionRow>(rows, &value)? {
                row if row.user.is_everyone() => last_mention_all_seq = row.seq,
                row => last_mention_seq = row.seq,
            },
            Kind::LastDeleted => deleted_seq = decode::<LastDeletedRow>(rows, &value)?.seq,
            Kind::LastReply => reply_seq = decode::<LastReplyRow>(rows, &value)?.seq,
            Kind::NewestReply => last_reply_seq = decode::<NewestReplyRow>(rows, &value)?.seq,
            Kind::Summary => summary = Some(decode::<SummaryRow>(rows, &value)?),
            Kind::Preview => last = Some(decode::<PreviewRow>(rows, &value)?),
            kind => loaded.add(kind, &value).ok_or_else(|| decode_error(rows, kind))?,
        }
    }
    cursors.sort_unstable();
    // Expired messages count as read.
    let mut read_seq = loaded.first_seq() - 1;
    for (seq, epoch) in cursors.into_iter().rev() {
        if seq > read_seq {
            read_seq = surviving_seq(rows, id, &loaded, epoch, seq).await?.max(read_seq);
        }
    }
    let head_seq = loaded.last_message.map_or(0, |last| last.seq);
    let settings = loaded.settings.iter().map(|row| &row.setting);
    let visibility = HistoryVisibility::find(settings.clone());
    // A replica may not have the member's row yet.
    let joined_seq = member.as_ref().map_or(u64::MAX, |member| member.joined_seq);
    Ok(InboxLine {
        conversation: id,
        heads: heads_of(id, &loaded),
        read_seq,
        has_left: loaded.closed.is_some() || member.is_some_and(|member| member.gone),
        is_closed: loaded.closed.is_some(),
        created_name: loaded.facts.as_ref().and_then(|facts| facts.name.clone()),
        avatar: loaded.avatar().cloned(),
        app_settings: settings
            .filter(|it| it.belongs_to_app() || it.concerns_joining())
            .cloned()
            .collect(),
        first_seq: visibility.unwrap_or_default().first_seq(joined_seq).max(loaded.first_seq()),
        preview_ver: last.as_ref().map_or(0, |row| row.ver),
        last: last.map(|row| row.message).filter(|last| last.seq == head_seq),
        last_mention_seq,
        last_mention_all_seq,
        last_uncounted_seq: deleted_seq.max(reply_seq),
        joined_seq,
        last_reply_seq,
        threads: ThreadCursors::default(),
        skips_replies: false,
        counterpart: summary.and_then(|it| it.pair.into_iter().find(|member| member != user)),
    })
}

fn heads_of(id: ConversationId, loaded: &LoadedConversation) -> Option<Heads> {
    let location = loaded.location(id);
    Some(Heads {
        head: loaded.head?,
        last_message: loaded.last_message,
        new_name: loaded.new_name().cloned(),
        shard: location.arrived.then_some(location.placement.shard),
    })
}

pub(super) async fn inbox_preview(
    rows: &impl Rows,
    user: &UserId,
    blocked: &[UserId],
    line: &InboxLine,
    reserve: &Reserve,
) -> Result<InboxPreview, StoreError> {
    // The user's own stream may not reflect yet that the user has left.
    if line.has_left {
        return Ok(InboxPreview::default());
    }
    let counts = async {
        match unread::count(rows, user, blocked, line, reserve).await {
            // Old unread messages in one conversation must not make the whole inbox fail.
            Err(StoreError::ColdUnavailable { .. }) => Ok(Counts { mentions: 0, uncounted: 0 }),
            counted => counted,
        }
    };
    let (last, Counts { mentions, uncounted }) = try_join(last(rows, user, line), counts).await?;
    let counterpart = line.counterpart.clone();
    Ok(InboxPreview {
        last,
        mentions,
        counterpart,
        uncounted,
        avatar: line.avatar.clone(),
        replies: 0,
        app_settings: line.app_settings.clone(),
    })
}

async fn last(
    rows: &impl Rows,
    user: &UserId,
    line: &InboxLine,
) -> Result<Option<LastMessage>, StoreError> {
    if line.head_seq() < line.first_seq {
        return Ok(None);
    }
    if line.last.is_some() {
        return Ok(line.last.clone());
    }
    let change = message(rows, line.conversation, line.head_seq()).await?;
    let change = change.filter(|change| sight(&Viewer::member(user), change) == Sight::Whole);
    Ok(change.and_then(|change| Some(preview_of(change.event.message()?, change.ts_ms))))
}

async fn message(
    rows: &impl Rows,
    id: ConversationId,
    seq: u64,
) -> Result<Option<Recorded>, StoreError> {
    if seq == 0 {
        return Ok(None);
    }
    read_one::<MessageRow>(rows, Partition::bucket(id, seq), ClusteringKey::Number(seq)).await
}

#[cfg(test)]
mod tests;
