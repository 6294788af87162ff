//! Requests for end-to-end encrypted conversations, shared by all modes.

use std::path::PathBuf;
use std::time::Duration;

use client::e2ee::{Device, DeviceError, Participant};
use client::{Http, HttpError};
use control_api::out;
use control_api::text::sanitize;
use etcetera::BaseStrategy as _;
use tokio::time::{Instant, sleep};
use wire::client::event::GroupPayload;
use wire::client::http::CreateGroup;
use wire::client::mls::Encryption;
use wire::{ConversationId, ErrorCode, TenantId, UserId};

/// Timeout for a first recipient, who may be starting at the same time as the pipe.
const RECIPIENT_TIMEOUT: Duration = Duration::from_secs(10);
const RECIPIENT_POLL_INTERVAL: Duration = Duration::from_millis(700);

/// Returns the directory of a user's device under `--keys`. The default is outside the mesh's data
/// directory, which must never contain plaintext.
pub(super) fn key_dir(
    keys: Option<PathBuf>,
    tenant: &TenantId,
    user: &UserId,
) -> anyhow::Result<PathBuf> {
    let default = || Some(etcetera::choose_base_strategy().ok()?.data_dir().join("hearth-keys"));
    let Some(root) = keys.or_else(default) else {
        anyhow::bail!("cannot determine the home directory: specify --keys DIR");
    };
    // A user id may contain any character, and may be too long for a file name once encoded.
    let encoded = client::http::encode(&format!("{user}@{tenant}")).replace("%40", "@");
    let parts = encoded.as_bytes().chunks(200).map(String::from_utf8_lossy);
    Ok(parts.fold(root, |dir, part| dir.join(format!("device-{part}"))))
}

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
pub(super) async fn enter(device: Device, id: ConversationId) -> Result<Vec<String>, DeviceError> {
    let absent = device.prepare(id).await?;
    let mut lines = vec!["🔒 messages in this conversation are end-to-end encrypted".to_owned()];
    let changed = device.participants(id).await?.into_iter().filter(|it| it.has_changed);
    lines.extend(changed.map(|participant| change_warning(&participant.user)));
    lines.extend(absence_warning(&absent));
    Ok(lines)
}

/// Waits briefly while no other member has a device, because they could never read what is sent
/// before that. Warns about those who still have none.
pub(super) async fn await_recipients(
    device: &Device,
    id: ConversationId,
) -> Result<(), DeviceError> {
    let deadline = Instant::now() + RECIPIENT_TIMEOUT;
    loop {
        let absent = device.prepare(id).await?;
        let Some(warning) = absence_warning(&absent) else { return Ok(()) };
        let mut others = device.participants(id).await?.into_iter().map(|it| it.user);
        if others.any(|user| user != device.keys().user().as_str() && !absent.contains(&user))
            || Instant::now() >= deadline
        {
            out::note(format_args!("hearth: {warning}"));
            return Ok(());
        }
        sleep(RECIPIENT_POLL_INTERVAL).await;
    }
}

fn absence_warning(users: &[String]) -> Option<String> {
    const NAMES_MAX: usize = 5;
    let names = sanitize(&users[..users.len().min(NAMES_MAX)].join(", "));
    let more = if users.len() > NAMES_MAX { " and others" } else { "" };
    (!users.is_empty()).then(|| {
        format!(
            "no device is set up for encryption by {names}{more}; they cannot read what is sent now"
        )
    })
}

pub(super) fn change_warning(user: &str) -> String {
    let user = sanitize(user);
    format!("⚠ the devices of {user} have changed; compare the safety number with /verify {user}")
}

pub(super) async fn devices(
    device: Device,
    id: ConversationId,
) -> Result<Vec<String>, DeviceError> {
    let line = |Participant { user, devices, is_verified, has_changed, .. }| {
        let own = device.keys().device().as_str();
        let name = |id: String| if id == own { format!("{id} (this device)") } else { id };
        let devices: Vec<_> = Vec::into_iter(devices).map(name).collect();
        let state = match (is_verified, has_changed) {
            (true, _) => "verified",
            (false, true) => "⚠ changed",
            (false, false) => "not verified",
        };
        format!("{user}, {state}: {}", devices.join(", "))
    };
    Ok(device.participants(id).await?.into_iter().map(line).collect())
}

/// Shows the safety number, or marks the user as verified if `number` matches it.
pub(super) async fn verify(
    device: Device,
    id: ConversationId,
    user: String,
    number: String,
) -> Result<Vec<String>, DeviceError> {
    if !number.is_empty() {
        device.verify(id, &user, &number).await?;
        return Ok(vec![format!("{user} is verified")]);
    }
    let participant = device.participants(id).await?.into_iter().find(|it| it.user == user);
    let participant = participant.ok_or(DeviceError::Invalid("that user has no device here"))?;
    Ok(vec![
        format!("safety number: {}", participant.safety_number),
        format!(
            "get the number that {user} sees over another channel, then use /verify {user} NUMBER"
        ),
    ])
}
