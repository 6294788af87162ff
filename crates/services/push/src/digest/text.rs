//! The text of a digest email. User content appears only in the plain-text body, never in a header.

use wire::ConversationId;

use crate::notification::Content;
use crate::provider::smtp::Email;

/// One conversation of a digest.
pub(super) struct Section {
    pub(super) conversation: ConversationId,
    pub(super) count: u64,
    /// The name of the counted items, in the singular.
    pub(super) noun: &'static str,
    /// The newest messages, already limited to the preview level.
    pub(super) lines: Vec<Content>,
}

pub(super) fn compose(sections: &[Section], url: &str, ticket: &str) -> Email {
    let total = sections.iter().map(|section| section.count).sum();
    let subject = format!("You have {}", counted(total, "unread message"));
    let mut body = format!("{subject}.\n\n");
    for Section { conversation, count, noun, lines } in sections {
        body += &counted(*count, noun);
        if let Some(title) = lines.iter().find_map(|line| line.title.as_ref()) {
            body += &format!(" in {}", one_line(title));
        }
        for line in lines {
            if let Some(sender) = &line.sender {
                let text = line.body.as_deref().unwrap_or("New message");
                body += &format!("\n> {}: {}", one_line(sender), one_line(text));
            }
        }
        body += &format!("\n{url}/#/c/{conversation}\n\n");
    }
    let unsubscribe_url = format!("{url}/v1/unsubscribe/{ticket}");
    body +=
        &format!("You turned these emails on in your settings. Unsubscribe:\n{unsubscribe_url}\n");
    Email { subject, body, unsubscribe_url }
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Keeps a sender from forging the lines around their message.
fn one_line(text: &str) -> String {
    text.replace(|c: char| c.is_control() || c.is_whitespace(), " ")
}
