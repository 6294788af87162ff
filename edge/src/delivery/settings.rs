//! Loads a user's privacy settings from their own stream, when a session starts and whenever the
//! settings change.

use std::sync::Arc;
use std::time::Duration;

use conversation::people;
use wire::command::{Answer, PersonView, PrivateData, Query};

use super::dispatcher::Dispatcher;
use super::recipient::AttachGuard;
use crate::client::{PrivacySettings, Session};

/// Delay before a failed read is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);

impl Dispatcher {
    /// Loads the settings, retrying until the session ends. Until then the user appears offline and
    /// their read receipts are hidden. `guard` is dropped when the settings are loaded.
    pub(crate) fn read_settings(
        self: &Arc<Self>,
        session: &Arc<Session>,
        guard: Option<AttachGuard>,
    ) {
        let (dispatcher, session) = (self.clone(), session.clone());
        self.route.env.tasks.spawn_until_stop("settings", async move {
            while !session.outbox.is_closed() {
                if let Some(private) = dispatcher.query_settings(&session).await {
                    session.set_privacy_settings(PrivacySettings {
                        read_receipts: private.settings.read_receipts,
                        privacy: Arc::new(people::privacy(&private)),
                    });
                    dispatcher.notify(|observer| observer.on_settings_loaded(&session));
                    break;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            drop(guard);
        });
    }

    async fn query_settings(self: &Arc<Self>, session: &Session) -> Option<PrivateData> {
        let actor = &session.actor;
        let user_stream = self.route.env.world.user_stream_id(&actor.tenant, &actor.user)?;
        let query = Query::Person { user: actor.user.clone() };
        match self.route.query(user_stream, Some(actor.clone()), query).await {
            Ok(Answer::Person(person)) => {
                let PersonView { private, .. } = *person;
                private
            }
            Ok(_) => None,
            Err(refusal) => {
                tracing::debug!(session = session.number, code = %refusal.code, "failed to read the user's settings, retrying");
                None
            }
        }
    }
}
