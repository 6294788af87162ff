//! Loads a user's privacy settings from their own stream, when a session starts and whenever the
//! settings or the user's conversations change.

use std::sync::Arc;
use std::time::Duration;

use wire::client::event::ReceiptKind;
use wire::command::{Answer, PersonView, PrivateData, Query};
use wire::person::Profile;

use super::dispatcher::Dispatcher;
use super::recipient::AttachGuard;
use crate::client::receipts::Marks;
use crate::client::{PrivacySettings, Session};

/// Delay before a failed read is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of attempts after a session has ended with read receipts still held.
const ATTEMPTS_AFTER_END: usize = 20;

impl PrivacySettings {
    /// Returns settings that may be out of date.
    pub(crate) fn new(profile: &Profile, private: &PrivateData) -> Self {
        let privacy = Arc::new(conversation::people::privacy(profile, private));
        Self { privacy, read_receipts: private.settings.read_receipts, is_current: false }
    }
}

impl Dispatcher {
    /// Loads the settings, retrying until the session ends. Until then the user appears offline and
    /// their read receipts are held. `guard` is dropped when the settings are loaded.
    pub(crate) fn read_settings(
        self: &Arc<Self>,
        session: &Arc<Session>,
        guard: Option<AttachGuard>,
    ) {
        let (dispatcher, session) = (self.clone(), session.clone());
        let load = session.read_gate.lock().begin_load();
        self.route.env.tasks.spawn_until_stop("settings", async move {
            let mut late_attempts = 0..ATTEMPTS_AFTER_END;
            let is_holding = || session.read_gate.lock().is_holding();
            while !session.outbox.is_closed() || (is_holding() && late_attempts.next().is_some()) {
                if let Some((profile, private)) = dispatcher.query_settings(&session).await {
                    let settings = PrivacySettings::new(&profile, &private);
                    session.set_privacy_settings(PrivacySettings { is_current: true, ..settings });
                    dispatcher.notify(|observer| observer.on_settings_loaded(&session));
                    let marks = Marks(private.marked_unread);
                    let held = session.read_gate.lock().end_load(load, marks);
                    for (conversation, seq) in held {
                        dispatcher.forward_receipt(&session, conversation, ReceiptKind::Read, seq);
                    }
                    break;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            drop(guard);
        });
    }

    async fn query_settings(self: &Arc<Self>, session: &Session) -> Option<(Profile, PrivateData)> {
        let actor = &session.actor;
        let user_stream = self.route.env.world.user_stream_id(&actor.tenant, &actor.user)?;
        let query = Query::Person { user: actor.user.clone() };
        match self.route.query(user_stream, Some(actor.clone()), query).await {
            Ok(Answer::Person(person)) => {
                let PersonView { profile, private } = *person;
                Some((profile, private?))
            }
            Ok(_) => None,
            Err(refusal) => {
                tracing::debug!(session = session.number, code = %refusal.code, "failed to read the user's settings, retrying");
                None
            }
        }
    }
}
