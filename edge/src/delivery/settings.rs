//! What the user of a session lets others see. It stands in their own stream, and is read when the
//! session starts and whenever they change it.

use std::sync::Arc;
use std::time::Duration;

use conversation::people;
use wire::command::{Answer, PersonView, Private, Query};

use super::dispatcher::Dispatcher;
use super::recipient::AttachGuard;
use crate::client::{PrivacySettings, Session};

/// Pause before a user's own stream is asked again after it has failed to answer.
const RETRY_DELAY: Duration = Duration::from_millis(500);

impl Dispatcher {
    /// Reads it, however long that takes. Until then the user is not there for others, and nobody
    /// hears what they read. `guard` is dropped when it is known.
    pub(crate) fn read_settings(
        self: &Arc<Self>,
        session: &Arc<Session>,
        guard: Option<AttachGuard>,
    ) {
        let (dispatcher, session) = (self.clone(), session.clone());
        self.route.env.tasks.spawn_until_stop("settings", async move {
            while !session.outbox.is_closed() {
                if let Some(private) = dispatcher.query_settings(&session).await {
                    session.allow(PrivacySettings {
                        read_receipts: private.settings.read_receipts,
                        privacy: Arc::new(people::privacy(&private)),
                    });
                    dispatcher.notify(|observer| observer.settings_read(&session));
                    break;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            drop(guard);
        });
    }

    async fn query_settings(self: &Arc<Self>, session: &Session) -> Option<Private> {
        let actor = &session.actor;
        let own = self.route.env.world.user_stream_id(&actor.tenant, &actor.user)?;
        let query = Query::Person { user: actor.user.clone() };
        match self.route.query(own, Some(actor.clone()), query).await {
            Ok(Answer::Person(person)) => {
                let PersonView { private, .. } = *person;
                private
            }
            Ok(_) => None,
            Err(refusal) => {
                tracing::debug!(session = session.number, code = %refusal.code, "the user's settings cannot be read, trying again");
                None
            }
        }
    }
}
