//! Incoming webhooks, outgoing ones, and bots. The mesh shows each secret once, at the creation.

use ::http::Method;
use serde::Deserialize;
use serde_json::json;
use wire::ConversationId;

use super::{Http, HttpError, encode};

/// An incoming webhook.
#[derive(Clone, Debug, Deserialize)]
pub struct Hook {
    /// For [`Http::delete_hook`].
    pub hook_id: String,
    /// The default `username` of its messages.
    pub name: Option<String>,
    /// Anybody who knows it can post. Only at the creation.
    pub url: Option<String>,
}

/// An outgoing webhook.
#[derive(Clone, Debug, Deserialize)]
pub struct Subscription {
    /// For [`Http::unsubscribe`].
    pub subscription_id: String,
    /// The receiver.
    pub url: String,
    /// Such as `message.new`.
    pub events: Vec<String>,
    /// None: the whole tenant.
    pub conversation_id: Option<ConversationId>,
    /// The key of the signatures. Only at the creation.
    pub secret: Option<String>,
}

/// How a test event ended.
#[derive(Clone, Debug, Deserialize)]
pub struct SubscriptionTest {
    /// The receiver answered with success.
    pub delivered: bool,
    /// Its HTTP status, if it answered.
    pub status: Option<u16>,
}

/// A user whose token lasts.
#[derive(Clone, Debug, Deserialize)]
pub struct Bot {
    /// Groups add it by this id.
    pub user_id: String,
    /// Only at the creation.
    pub token: Option<String>,
}

impl Http {
    /// Makes an incoming webhook. For the conversation's admins, as the next two.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn create_hook(
        &self,
        conversation: ConversationId,
        name: &str,
    ) -> Result<Hook, HttpError> {
        self.post(&format!("/v1/conversations/{conversation}/hooks"), &json!({"name": name})).await
    }

    /// The incoming webhooks, without their URLs.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn hooks(&self, conversation: ConversationId) -> Result<Vec<Hook>, HttpError> {
        #[derive(Deserialize)]
        struct List {
            hooks: Vec<Hook>,
        }
        Ok(self.get::<List>(&format!("/v1/conversations/{conversation}/hooks")).await?.hooks)
    }

    /// The hook's URL stops working.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn delete_hook(
        &self,
        conversation: ConversationId,
        id: &str,
    ) -> Result<(), HttpError> {
        let path = format!("/v1/conversations/{conversation}/hooks/{}", encode(id));
        self.done(Method::DELETE, &path).await
    }

    /// Sends a conversation's events to a URL. A tenant admin may name none, and gets all.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn subscribe(
        &self,
        url: &str,
        events: &[&str],
        conversation: Option<ConversationId>,
    ) -> Result<Subscription, HttpError> {
        let body = json!({"url": url, "events": events, "conversation_id": conversation});
        self.post("/v1/subscriptions", &body).await
    }

    /// The user's own outgoing webhooks; for a tenant admin, all.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn subscriptions(&self) -> Result<Vec<Subscription>, HttpError> {
        #[derive(Deserialize)]
        struct List {
            subscriptions: Vec<Subscription>,
        }
        Ok(self.get::<List>("/v1/subscriptions").await?.subscriptions)
    }

    /// Sends one test event now.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn test_subscription(&self, id: &str) -> Result<SubscriptionTest, HttpError> {
        self.request(Method::POST, &format!("/v1/subscriptions/{}/test", encode(id)), None).await
    }

    /// No further delivery begins.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn unsubscribe(&self, id: &str) -> Result<(), HttpError> {
        self.done(Method::DELETE, &format!("/v1/subscriptions/{}", encode(id))).await
    }

    /// Makes a bot with this display name. For tenant admins.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn create_bot(&self, name: &str) -> Result<Bot, HttpError> {
        self.post("/v1/bots", &json!({"name": name})).await
    }

    /// Ends a bot's token and sessions. For tenant admins.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn delete_bot(&self, user: &str) -> Result<(), HttpError> {
        self.done(Method::DELETE, &format!("/v1/bots/{}", encode(user))).await
    }
}
