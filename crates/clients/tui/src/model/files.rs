//! Attachments and the progress of the current transfer.

use control_api::text::{sanitize, sanitize_lines};
use indicatif::DecimalBytes;
use wire::client::AttachmentPayload;

use super::{Model, OutputLine, Room};

impl Model {
    pub(in super::super) fn set_progress(&mut self, text: String) {
        self.output.push_back(OutputLine::Status(text.clone()));
        self.transfer = Some(text);
    }
}

impl Room {
    /// Returns the last attachment whose name contains `text`, with the seq of its message.
    pub(in super::super) fn last_file(&self, text: &str) -> Option<(u64, AttachmentPayload)> {
        let undeleted = self.messages.iter().filter(|(_, shown)| !shown.amendments.is_deleted());
        let mut files = undeleted.flat_map(|(seq, shown)| shown.files.iter().map(|it| (*seq, it)));
        let found =
            files.rfind(|(_, file)| file.name.as_deref().unwrap_or_default().contains(text));
        found.map(|(seq, file)| (seq, file.clone()))
    }
}

/// Returns the message body followed by one line per attachment, sanitised for the terminal.
pub(in super::super) fn with_files(body: &str, files: &[AttachmentPayload]) -> String {
    let files = files.iter().map(|file| {
        let name = sanitize(file.name.as_deref().unwrap_or_default());
        format!("[file {name}, {}; /save]", DecimalBytes(file.bytes.unwrap_or_default()))
    });
    let text = (!body.is_empty()).then(|| sanitize_lines(body));
    text.into_iter().chain(files).collect::<Vec<_>>().join("\n")
}
