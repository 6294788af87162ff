//! Incoming webhooks, outgoing webhooks and bots. Each secret is returned only once, at creation.

use ::http::Method;
use serde::Deserialize;
use serde_json::json;
use wire::ConversationId;

use super::{Http, HttpError, encode};

/// An incoming webhook.
#[derive(Clone, Debug, Deserialize)]
pub struct Hook {
    /// The id to pass to [`Http::delete_hook`].
    pub hook_id: String,
    /// The default `username` of its messages.
    pub name: Option<String>,
    /// The secret URL, which lets anyone post to the conversation. Returned only at creation.
    pub url: Option<String>,
    /// Whether its creator was signed out or suspended. See [`Http::resume_hook`].
    #[serde(default)]
    pub paused: bool,
}

/// An outgoing webhook.
#[derive(Clone, Debug, Deserialize)]
pub struct Subscription {
    /// The id to pass to [`Http::unsubscribe`].
    pub subscription_id: String,
    /// The URL that receives the events.
    pub url: String,
    /// The subscribed event types, such as `message.new`.
    pub events: Vec<String>,
    /// The subscribed conversation, or `None` for the whole tenant.
    pub conversation_id: Option<ConversationId>,
    /// The key that signs deliveries. Returned only at creation.
    pub secret: Option<String>,
    /// For example `active`, or `revoked` until [`Http::resume_subscription`].
    #[serde(default)]
    pub state: String,
    /// The latest failed attempt. It remains after later attempts succeed.
    pub last_error: Option<DeliveryError>,
    /// The age of the oldest undelivered event in milliseconds, or 0 if none is waiting.
    #[serde(default)]
    pub lag_ms: u64,
    /// When a tenant-wide subscription stops unless its creator presents the admin role again, in Unix
    /// milliseconds.
    pub expires_at_ms: Option<u64>,
    /// When events were first neither delivered nor kept as dead letters, if that has happened.
    pub missed_since_ms: Option<u64>,
}

/// A failed attempt to deliver an event.
#[derive(Clone, Debug, Deserialize)]
pub struct DeliveryError {
    /// When the attempt failed, in Unix milliseconds.
    pub failed_ms: u64,
    /// The receiver's HTTP status, if it responded.
    pub status: Option<u16>,
    /// The cause: `status`, `unreachable` or `address_forbidden`.
    pub error: String,
}

/// The result of sending a test event.
#[derive(Clone, Debug, Deserialize)]
pub struct SubscriptionTest {
    /// Whether the receiver returned a success status.
    pub delivered: bool,
    /// The receiver's HTTP status, if it responded.
    pub status: Option<u16>,
}

/// A user with a long-lived token.
#[derive(Clone, Debug, Deserialize)]
pub struct Bot {
    /// The user id with which the bot is added to groups.
    pub user_id: String,
    /// The bot's token. Returned only at creation.
    pub token: Option<String>,
    /// Whether its creator was signed out, demoted or suspended. See [`Http::resume_bot`].
    #[serde(default)]
    pub paused: bool,
}

impl Http {
    /// Creates an incoming webhook. Only the conversation's admins can create, list or delete its
    /// hooks.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn create_hook(
        &self,
        conversation: ConversationId,
        name: &str,
    ) -> Result<Hook, HttpError> {
        self.post(&format!("/v1/conversations/{conversation}/hooks"), &json!({"name": name})).await
    }

    /// Lists a conversation's incoming webhooks, without their URLs.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn hooks(&self, conversation: ConversationId) -> Result<Vec<Hook>, HttpError> {
        #[derive(Deserialize)]
        struct List {
            hooks: Vec<Hook>,
        }
        Ok(self.get::<List>(&format!("/v1/conversations/{conversation}/hooks")).await?.hooks)
    }

    /// Deletes an incoming webhook, which invalidates its URL.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn delete_hook(
        &self,
        conversation: ConversationId,
        id: &str,
    ) -> Result<(), HttpError> {
        let path = format!("/v1/conversations/{conversation}/hooks/{}", encode(id));
        self.request_empty(Method::DELETE, &path).await
    }

    /// Creates an outgoing webhook that posts a conversation's events to `url`. A tenant admin can
    /// omit the conversation to receive the events of all conversations.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn subscribe(
        &self,
        url: &str,
        events: &[&str],
        conversation: Option<ConversationId>,
    ) -> Result<Subscription, HttpError> {
        let body = json!({"url": url, "events": events, "conversation_id": conversation});
        self.post("/v1/subscriptions", &body).await
    }

    /// Lists the user's own outgoing webhooks, or all of them for a tenant admin.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn subscriptions(&self) -> Result<Vec<Subscription>, HttpError> {
        #[derive(Deserialize)]
        struct List {
            subscriptions: Vec<Subscription>,
        }
        Ok(self.get::<List>("/v1/subscriptions").await?.subscriptions)
    }

    /// Sends one test event to an outgoing webhook immediately.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn test_subscription(&self, id: &str) -> Result<SubscriptionTest, HttpError> {
        self.request(Method::POST, &format!("/v1/subscriptions/{}/test", encode(id)), None).await
    }

    /// Makes dead letters of the events that are failing, so that later ones are delivered.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn skip_failing_events(&self, id: &str) -> Result<(), HttpError> {
        self.request_empty(Method::POST, &format!("/v1/subscriptions/{}/skip", encode(id))).await
    }

    /// Queues the dead letters of an outgoing webhook again.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn resend_dead_letters(&self, id: &str) -> Result<(), HttpError> {
        self.request_empty(Method::POST, &format!("/v1/subscriptions/{}/resend", encode(id))).await
    }

    /// Resumes an outgoing webhook after the token that created it was revoked.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn resume_subscription(&self, id: &str) -> Result<(), HttpError> {
        self.request_empty(Method::POST, &format!("/v1/subscriptions/{}/resume", encode(id))).await
    }

    /// Deletes an outgoing webhook. No new deliveries start afterwards.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn unsubscribe(&self, id: &str) -> Result<(), HttpError> {
        self.request_empty(Method::DELETE, &format!("/v1/subscriptions/{}", encode(id))).await
    }

    /// Creates a bot with the given display name. Requires a tenant admin.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn create_bot(&self, name: &str) -> Result<Bot, HttpError> {
        self.post("/v1/bots", &json!({"name": name})).await
    }

    /// Returns a new token for a bot, and revokes its earlier ones. Requires a tenant admin.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn replace_bot_token(&self, user: &str) -> Result<String, HttpError> {
        #[derive(Deserialize)]
        struct Replaced {
            token: String,
        }
        let path = format!("/v1/bots/{}/token", encode(user));
        let replaced: Replaced = self.request(Method::POST, &path, None).await?;
        Ok(replaced.token)
    }

    /// Revokes a bot's token and ends its sessions. Requires a tenant admin.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn delete_bot(&self, user: &str) -> Result<(), HttpError> {
        self.request_empty(Method::DELETE, &format!("/v1/bots/{}", encode(user))).await
    }

    /// Resumes a paused bot, whose token then works again.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn resume_bot(&self, user: &str) -> Result<(), HttpError> {
        self.request_empty(Method::POST, &format!("/v1/bots/{}/resume", encode(user))).await
    }

    /// Resumes a paused incoming webhook.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn resume_hook(
        &self,
        conversation: ConversationId,
        id: &str,
    ) -> Result<(), HttpError> {
        let path = format!("/v1/conversations/{conversation}/hooks/{}/resume", encode(id));
        self.request_empty(Method::POST, &path).await
    }
}
