//! Users: what they say of themselves, whom they block, what they want of their conversations.

use ::http::Method;
use wire::ConversationId;
use wire::client::http::LimitsResponse;
use wire::client::person::{
    BlocksResponse, ConversationSettingsPayload, MePayload, PatchConversationSettings, PatchMe,
    UserPayload, UsersResponse,
};

use super::{Http, HttpError, encode, print};

impl Http {
    /// The user's own profile and settings.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn me(&self) -> Result<MePayload, HttpError> {
        self.get("/v1/users/me").await
    }

    /// How much the user may ask.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn limits(&self) -> Result<LimitsResponse, HttpError> {
        self.get("/v1/limits").await
    }

    /// Changes any part of the user's own profile and settings.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn change_me(&self, patch: &PatchMe) -> Result<MePayload, HttpError> {
        self.request(Method::PATCH, "/v1/users/me", Some(print(patch))).await
    }

    /// What these users say of themselves; at most [`wire::limits::USERS_PER_REQUEST`]. Those whose
    /// home does not answer now are left out.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn users(&self, users: &[String]) -> Result<Vec<UserPayload>, HttpError> {
        if users.is_empty() {
            return Ok(Vec::new());
        }
        let ids: Vec<String> = users.iter().map(|user| encode(user)).collect();
        let found: UsersResponse = self.get(&format!("/v1/users?ids={}", ids.join(","))).await?;
        Ok(found.users)
    }

    /// The people of the user's tenant whose name or id begins so; at most
    /// [`wire::limits::PEOPLE_FOUND`].
    ///
    /// # Errors
    /// [`HttpError`]; `forbidden` when the tenant has no directory.
    pub async fn find_users(&self, begins: &str) -> Result<Vec<UserPayload>, HttpError> {
        let path = format!("/v1/users?query={}", encode(begins));
        Ok(self.get::<UsersResponse>(&path).await?.users)
    }

    /// Whom the user blocks.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn blocks(&self) -> Result<Vec<String>, HttpError> {
        Ok(self.get::<BlocksResponse>("/v1/blocks").await?.user_ids)
    }

    /// Blocks another user, or no longer. When it is answered, nothing more of theirs comes into the
    /// direct conversation of the two.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn set_blocked(&self, user: &str, blocked: bool) -> Result<(), HttpError> {
        let method = if blocked { Method::PUT } else { Method::DELETE };
        self.done(method, &format!("/v1/blocks/{}", encode(user))).await
    }

    /// What the user wants of a conversation: any part.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn configure(
        &self,
        conversation: ConversationId,
        patch: &PatchConversationSettings,
    ) -> Result<ConversationSettingsPayload, HttpError> {
        let path = format!("/v1/conversations/{conversation}/settings");
        self.request(Method::PATCH, &path, Some(print(patch))).await
    }
}
