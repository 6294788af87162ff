//! Uploads and downloads files in the background. A transfer counts as a message in flight.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use client::Http;
use client::e2ee::{Device, FILE_BYTES_MAX};
use control_api::text::sanitize;
use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt as _;
use wire::ConversationId;
use wire::client::{AttachmentPayload, MessageContent};

use super::{Controller, Outcome};

pub(in super::super) enum Transfer {
    Progress(String),
    Uploaded(ConversationId, anyhow::Result<AttachmentPayload>),
    /// A download finished, with the name of the saved file.
    Saved(anyhow::Result<String>),
}

impl Controller {
    pub(super) fn upload(&mut self, typed: &str) {
        let path = parse_path(typed);
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        self.with_room(|controller, id| {
            if !controller.may_write_to(id) {
                return;
            }
            let device = controller.device_for(id);
            let progress = controller.begin_transfer(format!("uploading {}", sanitize(&name)));
            controller.spawn_request(move |http| async move {
                let file = upload(&http, device, &path, &name, progress).await;
                let file = file.with_context(|| format!("{} was not sent", path.display()));
                Outcome::Transfer(Transfer::Uploaded(id, file))
            });
        });
    }

    pub(super) fn save(&mut self, text: &str) {
        let found = self.model.room().and_then(|room| Some((room.id, room.last_file(text)?)));
        let Some((id, (seq, file))) = found else {
            return self.fail("no matching file in the loaded history".into());
        };
        let name = local_name(file.name.as_deref().unwrap_or_default());
        let device = self.device_for(id);
        let progress = self.begin_transfer(format!("saving {name}"));
        self.spawn_request(move |http| async move {
            let saved = match device {
                Some(device) => {
                    let bytes = device.download(id, seq, &file.media_id, progress).await;
                    async { save_bytes(&bytes?, &name).await }.await
                }
                None => save(&http, &file.media_id, &name, progress).await,
            };
            let saved = saved.with_context(|| format!("{name} was not saved"));
            Outcome::Transfer(Transfer::Saved(saved.map(|()| name)))
        });
    }

    pub(super) fn on_transfer(&mut self, transfer: Transfer) {
        let result = match transfer {
            Transfer::Progress(text) => return self.model.set_progress(text),
            Transfer::Uploaded(id, file) => file.map(|file| {
                self.send_to(id, MessageContent { attachments: vec![file], ..Default::default() });
            }),
            Transfer::Saved(name) => {
                name.map(|name| self.model.show_status(format!("saved ./{name}")))
            }
        };
        self.sending -= 1;
        self.model.transfer = None;
        if let Err(error) = result {
            self.fail(format!("{error:#}"));
        }
    }

    /// Starts tracking a transfer. Returns a callback that reports progress in steps of 5 %.
    fn begin_transfer(&mut self, label: String) -> impl FnMut(u64, u64) + use<> {
        self.sending += 1;
        self.model.set_progress(format!("{label}: 0 %"));
        let (progress, mut last_percent) = (self.progress.0.clone(), 0);
        move |done, total| {
            let percent = done.saturating_mul(20) / total.max(1) * 5;
            if std::mem::replace(&mut last_percent, percent) != percent {
                progress.send_replace(format!("{label}: {percent} %"));
            }
        }
    }
}

async fn upload(
    http: &Http,
    device: Option<Device>,
    path: &Path,
    name: &str,
    progress: impl FnMut(u64, u64),
) -> anyhow::Result<AttachmentPayload> {
    let metadata = fs::metadata(path).await?;
    ensure!(metadata.is_file(), "not a regular file");
    if let Some(device) = device {
        ensure!(metadata.len() <= FILE_BYTES_MAX, "too large for an encrypted conversation");
        let bytes = fs::read(path).await?;
        return Ok(device.upload(name, "application/octet-stream", bytes, progress).await?);
    }
    let media = http.upload(name, File::open(path).await?, progress).await?;
    let (name, bytes) = (Some(media.name), Some(media.bytes));
    Ok(AttachmentPayload { name, bytes, ..AttachmentPayload::new(media.media_id) })
}

/// Downloads a file. Never overwrites an existing file, and removes the partial file after a
/// failure.
async fn save(
    http: &Http,
    id: &str,
    name: &str,
    progress: impl FnMut(u64, u64),
) -> anyhow::Result<()> {
    let saved = http.download(id, File::create_new(name).await?, progress).await;
    if saved.is_err() {
        fs::remove_file(name).await?;
    }
    Ok(saved?)
}

async fn save_bytes(bytes: &[u8], name: &str) -> anyhow::Result<()> {
    let mut file = File::create_new(name).await?;
    file.write_all(bytes).await?;
    Ok(file.flush().await?)
}

/// Removes the quotes that terminals put around a dropped file, and expands `~`, since no shell is
/// involved.
fn parse_path(typed: &str) -> PathBuf {
    let quoted = ['\'', '"'].into_iter().find_map(|q| typed.strip_prefix(q)?.strip_suffix(q));
    let path = quoted.unwrap_or(typed);
    let at_home = path.strip_prefix("~/").zip(etcetera::home_dir().ok());
    at_home.map_or_else(|| path.into(), |(rest, home)| home.join(rest))
}

/// Sanitises a file name chosen by the sender, so that it cannot escape the directory, create a
/// hidden file or look like a command-line option.
fn local_name(name: &str) -> String {
    let last = name.rsplit(['/', '\\']).next().unwrap_or_default();
    match sanitize(last).trim_start_matches(['.', '-', ' ']) {
        "" => "file".to_owned(),
        name => wire::client::media::shorten_file_name(name, 255),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_from_senders_are_sanitised() {
        let names = ["a b.txt", "../../.bashrc", "/etc/passwd", "..", "-rf", "x/"].map(local_name);
        assert_eq!(names, ["a b.txt", "bashrc", "passwd", "file", "rf", "file"]);
    }
}
