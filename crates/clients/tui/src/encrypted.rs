//! Requests for end-to-end encrypted conversations, shared by all modes.

use std::time::Duration;

use client::e2ee::{Device, DeviceError, Participant, Status, Trust, Wait};
use client::{Event, Http, HttpError};
use control_api::text::sanitize;
use tokio::time::{Instant, sleep};
use wire::client::event::GroupPayload;
use wire::client::http::CreateGroup;
use wire::client::mls::Encryption;
use wire::{ConversationId, ConversationKind, ErrorCode};

/// The status lines of a command. Those that start with `⚠` are warnings.
pub(super) type Lines = Result<Vec<String>, DeviceError>;

/// Time after which a piped message fails if it still cannot be encrypted.
pub(super) const PIPE_WAIT_MAX: Duration = Duration::from_secs(30);
/// Timeout for a first recipient, who may be starting at the same time as the pipe.
const RECIPIENT_TIMEOUT: Duration = Duration::from_secs(10);
const RECIPIENT_POLL_INTERVAL: Duration = Duration::from_millis(700);

/// Opens `@user`, an id or the name of a group. Creates the group if the user has no encrypted one
/// with that name.
pub(super) async fn open(http: Http, target: String) -> Result<GroupPayload, HttpError> {
    if let Some(user) = target.strip_prefix('@') {
        return http.open_encrypted_direct(user).await;
    }
    let name = target.strip_prefix('#').unwrap_or(&target);
    let id = if let Ok(id) = target.parse::<ConversationId>() {
        Some(id)
    } else {
        let mut inbox = http.inbox().await?.into_iter();
        let found =
            inbox.find(|it| it.conversation_id.is_encrypted() && it.name.as_deref() == Some(name));
        found.map(|entry| entry.conversation_id)
    };
    let group = match id {
        Some(id) => http.group(id).await?,
        None if target.starts_with("cnv_") => return Err(refusal("that is not a conversation ID")),
        None => {
            let (name, encryption) = (name.to_owned(), Some(Encryption::Mls));
            http.create_group(&CreateGroup { name, encryption, ..Default::default() }).await?
        }
    };
    if group.conversation_id.is_encrypted() {
        Ok(group)
    } else {
        Err(refusal("it is not encrypted"))
    }
}

fn refusal(detail: &str) -> HttpError {
    HttpError::Refused { code: ErrorCode::BadRequest, detail: detail.to_owned() }
}

/// Joins the conversation's group, and returns the lines to show when it is opened.
pub(super) async fn enter(device: Device, id: ConversationId) -> Lines {
    let mut lines = vec!["🔒 messages in this conversation are end-to-end encrypted".to_owned()];
    let Some(absent) = prepare(&device, id).await? else { return Ok(lines) };
    let participants = device.participants(id).await?;
    let readers = participants.iter().filter(|it| !it.devices.is_empty());
    let readers: Vec<_> = readers.map(|it| it.user.clone()).collect();
    lines.push(format!("readable by {}; /devices has the details", names(&readers)));
    let has_changed =
        |it: &&Participant| matches!(it.trust, Trust::Changed | Trust::NeedsConfirmation);
    lines.extend(participants.iter().filter(has_changed).map(|it| change_warning(&it.user)));
    // A mistyped name creates a new group.
    if id.kind != ConversationKind::Direct && participants.len() == 1 {
        lines.push("⚠ you are the only member of this group".to_owned());
    }
    if !absent.is_empty() {
        lines.push(format!("⚠ no device is set up for encryption by {}", names(&absent)));
    }
    Ok(lines)
}

/// Returns the members without a device, or `None` if this device is not approved.
async fn prepare(device: &Device, id: ConversationId) -> Result<Option<Vec<String>>, DeviceError> {
    match device.prepare(id).await {
        Err(error) if error.code() == ErrorCode::Forbidden => {
            if device.account().await?.status != Status::Approved {
                return Ok(None);
            }
            // The approval may have just arrived.
            device.prepare(id).await.map(Some)
        }
        result => result.map(Some),
    }
}

/// Waits briefly while no other member of a group has a device, because they could never read what
/// is sent before that. In a direct conversation, the message itself waits.
pub(super) async fn await_recipients(
    device: &Device,
    id: ConversationId,
) -> Result<(), DeviceError> {
    let deadline = Instant::now() + RECIPIENT_TIMEOUT;
    while id.kind != ConversationKind::Direct && Instant::now() < deadline {
        let absent = prepare(device, id).await?.unwrap_or_default();
        if absent.is_empty() || device.participants(id).await?.len() > absent.len() + 1 {
            break;
        }
        sleep(RECIPIENT_POLL_INTERVAL).await;
    }
    Ok(())
}

fn names(users: &[String]) -> String {
    const NAMES_MAX: usize = 10;
    let names = sanitize(&users[..users.len().min(NAMES_MAX)].join(", "));
    match users.len().saturating_sub(NAMES_MAX) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

fn change_warning(user: &str) -> String {
    format!(
        "⚠ the safety number of {user} has changed; compare it with /verify {user}, or accept it \
         with /confirm {user}"
    )
}

/// Turns the device's events into text.
#[derive(Default)]
pub(super) struct Notices {
    /// The members without a device are reported with every message, but shown only on a change.
    last_unreachable: Option<Event>,
}

impl Notices {
    /// Returns the line to show for an event, if any, and the conversation that it concerns.
    pub(super) fn describe(&mut self, event: &Event) -> Option<(Option<ConversationId>, String)> {
        let (id, line) = match event {
            Event::IdentityChanged { user } => return Some((None, change_warning(user))),
            Event::DevicesChanged { conversation, added } if !added.is_empty() => {
                (conversation, format!("🔒 new messages are also readable by {}", names(added)))
            }
            Event::Intruder { conversation, user } => (
                conversation,
                format!("⚠ removing an unknown device that claims to belong to {user}"),
            ),
            Event::Waiting { conversation, reason } => {
                let remedy = match reason {
                    Wait::Approval => "/identity shows the approval code".to_owned(),
                    Wait::NoDevice { .. } => "they need to sign in".to_owned(),
                    Wait::Confirmation { users } => {
                        let user = sanitize(users.first()?);
                        format!("use /verify {user} or /confirm {user}")
                    }
                };
                (conversation, format!("⚠ your message is waiting: {reason}; {remedy}"))
            }
            Event::Unreachable { conversation, users }
                if self.last_unreachable.as_ref() != Some(event) =>
            {
                self.last_unreachable = Some(event.clone());
                (conversation, format!("⚠ {} cannot read what you send now", names(users)))
            }
            Event::Unreadable { conversation, user, from_seq, to_seq } if from_seq == to_seq => {
                (conversation, format!("⚠ a device of {user} cannot read message {to_seq}"))
            }
            Event::Unreadable { conversation, user, from_seq, to_seq } => (
                conversation,
                format!("⚠ a device of {user} cannot read messages {from_seq} to {to_seq}"),
            ),
            Event::Lost { conversation, .. } => {
                (conversation, "⚠ one of your recent messages was lost with its region".to_owned())
            }
            _ => return None,
        };
        Some((Some(*id), line))
    }
}

pub(super) async fn devices(device: Device, id: ConversationId) -> Lines {
    let line = |participant: Participant| {
        let own = device.keys().device().as_str();
        let name = |id: String| if id == own { format!("{id} (this device)") } else { id };
        let mut devices: Vec<_> = participant.devices.into_iter().map(name).collect();
        devices.extend(participant.rejected.iter().map(|id| format!("{id} (being removed)")));
        let devices = if devices.is_empty() { "no device".to_owned() } else { devices.join(", ") };
        let state = match participant.trust {
            Trust::Verified => "verified",
            Trust::Unverified => "not verified",
            Trust::Changed => "⚠ changed",
            Trust::NeedsConfirmation => "⚠ changed since you verified",
        };
        format!("{}, {state}: {devices}", participant.user)
    };
    Ok(device.participants(id).await?.into_iter().map(line).collect())
}

pub(super) async fn confirm(device: Device, user: String) -> Lines {
    device.confirm(&user, None).await?;
    Ok(vec![format!("accepted the current safety number of {user}")])
}

pub(super) async fn reset(device: Device, id: ConversationId) -> Lines {
    device.reset(id).await?;
    Ok(vec!["this conversation has new keys".to_owned()])
}

/// Shows the safety number, or marks the user as verified if `number` matches it.
pub(super) async fn verify(
    device: Device,
    id: ConversationId,
    user: String,
    number: String,
) -> Lines {
    if !number.is_empty() {
        device.verify(id, &user, &number).await?;
        return Ok(vec![format!("{user} is verified")]);
    }
    let participant = device.participants(id).await?.into_iter().find(|it| it.user == user);
    let participant = participant
        .filter(|it| !it.safety_number.is_empty())
        .ok_or(DeviceError::Invalid("that user has no device here"))?;
    Ok(vec![
        format!("safety number: {}", participant.safety_number),
        format!(
            "get the number that {user} sees over another channel, then use /verify {user} NUMBER"
        ),
    ])
}
