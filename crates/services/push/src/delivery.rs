//! Decides on and sends the pushes for one user. Each function returns only after its pushes have
//! been sent, deliberately dropped, or stored durably in the retry queue. After a crash, it runs
//! again.

use futures_util::future::join_all;
use tasks::clock::unix_ms;
use wire::ConversationId;
use wire::command::Refusal;

use crate::notification::{Content, Kind, Notification};
use crate::policy;
use crate::provider::outcome::Failure;
use crate::recipient::{Entries, Recipient};
use crate::registration::{Address, Devices, Registration};
use crate::retry_queue::{Push, RetryQueue};
use crate::schedule::Candidate;
use crate::shared::{abandon, retrying};
use crate::user_state::UserState;

/// Notifies the user of one of the missed messages. The cheapest checks run first.
pub(crate) async fn notify(
    recipient: Recipient,
    conversation: ConversationId,
    missed: Vec<Candidate>,
) -> Result<(), Refusal> {
    let mut entries = retrying(|| recipient.entries()).await?;
    entries.devices.0.retain(|_, device| !device.registration.is_quiet(unix_ms()));
    if entries.devices.0.is_empty() {
        return suppressed("no_device");
    }
    let Some(chosen) = retrying(|| recipient.choose(conversation, &missed)).await? else {
        return suppressed("unwanted");
    };
    let (message_ref, budget) = ((conversation, chosen.seq), recipient.shared.config.budget);
    let charge = |state: &mut UserState| state.charge(message_ref, budget, unix_ms());
    if charge(&mut entries.state).is_none() {
        return suppressed("budget");
    }
    let Some(mut notification) = retrying(|| recipient.compose(&chosen)).await? else {
        return suppressed("obsolete");
    };
    let Some(kind) = retrying(|| update_state(&recipient, charge)).await? else {
        return suppressed("budget");
    };
    if kind == Kind::Summary {
        notification = without_content(kind, message_ref, notification.badge);
    }
    send_to_all(&recipient, &entries, message_ref, &notification).await
}

/// Clears the notification for a conversation that the user has read.
pub(crate) async fn clear(
    recipient: Recipient,
    conversation: ConversationId,
    read_seq: u64,
) -> Result<(), Refusal> {
    let (mut entries, message_ref) =
        (retrying(|| recipient.entries()).await?, (conversation, read_seq));
    entries.devices.0.retain(|_, device| device.registration.address.supports_silent());
    if entries.devices.0.is_empty() || !entries.state.may_clear(message_ref) {
        return Ok(());
    }
    let (mut inbox, now_ms) = (retrying(|| recipient.inbox()).await?, unix_ms());
    // The receipt's row may not have reached the region of the user's stream yet.
    for item in inbox.iter_mut().filter(|item| item.conversation == conversation) {
        item.read_seq = item.read_seq.max(read_seq);
    }
    let unread_in =
        inbox.iter().rfind(|it| policy::unread(it, now_ms) > 0).map(|it| it.conversation);
    let read = |state: &mut UserState| state.apply_read(message_ref, unread_in);
    if read(&mut entries.state) {
        let notification = without_content(Kind::Clear, message_ref, policy::badge(&inbox, now_ms));
        send_to_all(&recipient, &entries, message_ref, &notification).await?;
    }
    // Update the state after sending, so that the send is repeated after a crash.
    retrying(|| update_state(&recipient, read)).await.map(drop)
}

/// Sends the pushes in the retry queue that are due by `until_ms`.
pub(crate) async fn retry(recipient: &Recipient, until_ms: u64) -> Result<(), Refusal> {
    let Entries { devices, queue, .. } = retrying(|| recipient.entries()).await?;
    let mut due = queue.map(|queue| queue.pushes).unwrap_or_default();
    due.retain(|push| push.due_ms <= until_ms);
    let failed = join_all(due.iter().map(|push| retry_one(recipient, &devices, push))).await;
    update_queue(recipient, &due, &failed).await
}

async fn retry_one(recipient: &Recipient, devices: &Devices, push: &Push) -> Option<Push> {
    let registration = &devices.0.get(&push.device)?.registration;
    let is_allowed = match push.kind {
        Kind::Message | Kind::Summary => !registration.is_quiet(unix_ms()),
        Kind::Clear => registration.address.supports_silent(),
    };
    if !is_allowed {
        return None;
    }
    match Box::pin(recompose(recipient, push)).await {
        Ok(notification) => attempt(recipient, registration, push, &notification?).await,
        Err(_) => push.retry(None, rand::random(), unix_ms()),
    }
}

/// Rebuilds the notification for a retry. Returns `None` if a receipt, a deletion, a mute or a
/// block has cancelled the push since the last attempt.
async fn recompose(recipient: &Recipient, push: &Push) -> Result<Option<Notification>, Refusal> {
    let Push { kind, conversation, seq, .. } = *push;
    if kind != Kind::Message {
        let badge = policy::badge(&recipient.inbox().await?, unix_ms());
        return Ok((kind == Kind::Clear || badge > 0)
            .then(|| without_content(kind, (conversation, seq), badge)));
    }
    let (message, is_received) = tokio::try_join!(
        recipient.message(conversation, seq),
        recipient.has_received(conversation, seq)
    )?;
    let Some(message) = message.filter(|_| !is_received) else { return Ok(None) };
    let (mentions, keeps_cursor) =
        (message.draft.mentions, message.draft.thread.is_some() || message.recovered);
    let missed = [Candidate { seq, sender: message.sender, mentions, keeps_cursor }];
    let Some(chosen) = recipient.choose(conversation, &missed).await? else { return Ok(None) };
    recipient.compose(&chosen).await
}

async fn send_to_all(
    recipient: &Recipient,
    entries: &Entries,
    (conversation, seq): (ConversationId, u64),
    notification: &Notification,
) -> Result<(), Refusal> {
    let (kind, decided_ms) = (notification.kind, unix_ms());
    let mut sends = Vec::new();
    for (id, device) in &entries.devices.0 {
        let push = Push {
            device: id.clone(),
            kind,
            conversation,
            seq,
            decided_ms,
            failures: 0,
            due_ms: 0,
        };
        sends.push(async move {
            match entries.queue.as_ref().and_then(|queue| queue.delayed(&push)) {
                Some(delayed) => Some(delayed),
                None => attempt(recipient, &device.registration, &push, notification).await,
            }
        });
    }
    update_queue(recipient, &[], &join_all(sends).await).await
}

/// Makes one attempt. Returns the push to retry, if a retry is needed.
async fn attempt(
    recipient: &Recipient,
    registration: &Registration,
    push: &Push,
    notification: &Notification,
) -> Option<Push> {
    let (tenant, provider, started_ms) =
        (&recipient.actor.tenant, registration.address.provider(), unix_ms());
    let sent = Box::pin(recipient.shared.send(tenant, registration, notification)).await;
    let outcome = sent.map_or_else(Failure::label, |()| "sent");
    metrics::counter!("hearth_push_attempts_total", "provider" => provider, "outcome" => outcome)
        .increment(1);
    let retry_after = match sent.err()? {
        Failure::Unavailable { retry_after } => retry_after,
        Failure::Unauthorized => {
            if push.failures == 0 {
                tracing::warn!(%tenant, provider, "the provider rejected our credentials, retrying");
            }
            None
        }
        Failure::Gone { since_ms } => {
            let remove =
                || remove_dead(recipient, &registration.address, since_ms.unwrap_or(started_ms));
            retrying(remove).await.unwrap_or_else(|refusal| abandon(&refusal));
            return None;
        }
        Failure::Rejected | Failure::Forbidden | Failure::Unconfigured => return None,
    };
    push.retry(retry_after, rand::random(), unix_ms())
}

async fn remove_dead(
    recipient: &Recipient,
    address: &Address,
    dead_ms: u64,
) -> Result<(), Refusal> {
    let remove = |devices: Option<Devices>| {
        let mut devices = devices.unwrap_or_default();
        devices.remove_dead(address, dead_ms);
        Ok(devices.into_value())
    };
    recipient.table.update(Devices::KEY, remove).await.map(drop)
}

async fn update_state<T: Default>(
    recipient: &Recipient,
    change: impl Fn(&mut UserState) -> T,
) -> Result<T, Refusal> {
    let mut result = T::default();
    let update = |state: Option<UserState>| {
        let mut state = state.unwrap_or_default();
        result = change(&mut state);
        Ok(Some(state))
    };
    recipient.table.update(UserState::KEY, update).await?;
    Ok(result)
}

async fn update_queue(
    recipient: &Recipient,
    tried: &[Push],
    next: &[Option<Push>],
) -> Result<(), Refusal> {
    let added = next.iter().flatten().count();
    if tried.is_empty() && added == 0 {
        return Ok(());
    }
    let update = |queue: Option<RetryQueue>| {
        let mut queue = queue.unwrap_or_else(|| RetryQueue::new(recipient.actor.user.clone()));
        queue.pushes.retain(|push| !tried.contains(push));
        next.iter().flatten().for_each(|push| queue.add(push.clone()));
        Ok((!queue.pushes.is_empty()).then_some(queue))
    };
    retrying(|| recipient.table.update(RetryQueue::KEY, update)).await?;
    metrics::counter!("hearth_push_deferred_total").increment(added as u64);
    Ok(())
}

fn without_content(
    kind: Kind,
    (conversation, seq): (ConversationId, u64),
    badge: u32,
) -> Notification {
    Notification::new(kind, conversation, seq, badge, Content::default())
}

fn suppressed(reason: &'static str) -> Result<(), Refusal> {
    metrics::counter!("hearth_push_suppressed_total", "reason" => reason).increment(1);
    Ok(())
}
