//! Deliberate bugs, which the simulator enables one at a time to prove that its checks can fail.
//! `topology/sim/src/mutant.rs` describes them. Other builds compile them out, so a reader of the
//! product can skip every call of this module.

use std::borrow::Borrow;

use conversation::log::LogFrame;
use conversation::moving::DecisionContext;
use conversation::projection::{self, MessageRow, ReadReceiptRow, StampedRow};
use conversation::sequencer::Conversation;
use wire::change::{Change, Event, Role, Setting};
use wire::command::{Actor, Answer, Command, MlsCommand, UserCommand};
use wire::message::Body;
use wire::mls::ApplicationHeader;

/// Returns whether the simulator has enabled this mutant.
pub(crate) fn is_active(_name: &str) -> bool {
    fail::fail_point!(_name, |_| true);
    false
}

pub(crate) fn corrupt_command(command: &mut Command) {
    if let Command::User(UserCommand::Send(draft)) = command
        && let Some(ciphertext) = draft.body.ciphertext()
        && is_active("stale-send-accepted")
        && let Some(header) = ApplicationHeader::parse(ciphertext)
        && header.position().is_some()
    {
        // The sender now claims to know every change.
        let tag = header.franking_tag();
        let position = tag.as_ptr_range().end.addr() - ciphertext.as_ptr().addr();
        let mut altered = ciphertext.to_vec();
        altered[position..][..size_of::<u64>()].fill(u8::MAX);
        draft.body = Body::mls(altered);
    }
    if let Command::DryRun { command: inner, .. } = command
        && is_active("dry-run-commits")
    {
        *command = Command::clone(inner);
    }
}

/// Pretends that an MLS commit was based on the current state of its group.
pub(crate) fn corrupt_commit(
    command: &mut MlsCommand,
    conversation: &Conversation,
    context: DecisionContext<'_>,
    actor: &Actor,
) {
    if let MlsCommand::Commit { verified: Some(verified), .. } = command
        && is_active("two-commits-accepted")
        && let Ok(Answer::MlsGroup { group, .. }) = conversation.mls_group(context, actor, None)
    {
        verified.base = group;
    }
}

/// Drops or alters the change that a salvage appends in place of the `stranded` one.
pub(crate) fn corrupt_recovery(
    recovered: &mut Option<Change>,
    stranded: &Change,
    conversation: &Conversation,
) {
    recovered.take_if(|change| is_dropped(change, conversation));
    let Some(change) = recovered else { return };
    if is_active("salvage-replays-commit") && matches!(stranded.event, Event::Mls(_)) {
        change.event = stranded.event.clone();
    }
    if let Event::Message(message) = &mut change.event {
        if is_active("salvage-unflagged") {
            message.recovered = false;
        }
        if is_active("salvage-not-withheld") {
            message.withheld_from = None;
        }
    }
}

fn is_dropped(change: &Change, conversation: &Conversation) -> bool {
    let frozen = Setting::Frozen(true);
    if is_active("freeze-stops-salvage") {
        conversation.outline(change.conversation.shard.home).settings.contains(&frozen)
    } else if let Event::SettingsChanged(changed) = &change.event {
        is_active("salvage-drops-freeze") && changed.settings.contains(&frozen)
    } else if let Event::MembersChanged(changed) = &change.event {
        let mut removed = changed.removed.iter().filter_map(|it| conversation.members().get(it));
        is_active("salvage-spares-owner") && removed.any(|member| member.role == Role::Owner)
    } else {
        false
    }
}

/// Gives the projected rows of receipts or edits a wrong stamp.
pub(crate) fn corrupt_stamps<F: Borrow<LogFrame>>(rows: &mut [StampedRow], frames: &[F]) {
    if is_active("cursor-moves-back") {
        let last = frames.last().map(|frame| frame.borrow().at()).unwrap_or_default();
        for row in rows.iter_mut().filter(|row| row.read::<ReadReceiptRow>().is_some()) {
            row.stamp = last;
        }
    } else if is_active("receipt-ignores-epoch") {
        for row in rows {
            if let Some(receipt) = row.read::<ReadReceiptRow>() {
                row.stamp = projection::stamp_of_receipt(receipt.seq);
            }
        }
    } else if is_active("edit-overtakes-delete") {
        for row in rows {
            let read = row.read::<MessageRow>();
            let message = read.as_ref().and_then(|change| change.event.message());
            if message.is_some_and(|message| message.revision.is_some() && !message.is_deleted()) {
                row.stamp.slot.0 += 100;
            }
        }
    }
}
