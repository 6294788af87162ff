//! User profiles, blocks and per-conversation settings.

use ::http::Method;
use wire::ConversationId;
use wire::client::event::{PresencePayload, PresenceResponse};
use wire::client::http::{BackupsResponse, LimitsResponse};
use wire::client::mls::IdentityResponse;
use wire::client::person::{
    BlocksResponse, ConversationSettingsPayload, MePayload, PatchConversationSettings, PatchMe,
    UserPayload, UsersResponse,
};

use super::{Http, HttpError, encode, json_body};

/// Keeps a URL within the 8 KiB that common proxies accept, and so within the edge's limit.
const ID_LIST_BYTES_MAX: usize = 7_500;

impl Http {
    /// Fetches the user's own profile and settings.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn me(&self) -> Result<MePayload, HttpError> {
        self.get("/v1/users/me").await
    }

    /// Fetches the user's rate limits.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn limits(&self) -> Result<LimitsResponse, HttpError> {
        self.get("/v1/limits").await
    }

    /// Fetches the state of the backup. Requires a tenant admin.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn backups(&self) -> Result<BackupsResponse, HttpError> {
        self.get("/v1/backups").await
    }

    /// Partially updates the user's own profile and settings.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn change_me(&self, patch: &PatchMe) -> Result<MePayload, HttpError> {
        self.request(Method::PATCH, "/v1/users/me", Some(json_body(patch))).await
    }

    /// Fetches the profiles of up to [`wire::limits::USERS_PER_REQUEST`] users. Users whose home is
    /// currently unavailable are omitted.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn users(&self, users: &[String]) -> Result<Vec<UserPayload>, HttpError> {
        let mut profiles = Vec::new();
        for ids in id_lists(users) {
            let found: UsersResponse = self.get(&format!("/v1/users?ids={ids}")).await?;
            profiles.extend(found.users);
        }
        Ok(profiles)
    }

    /// Fetches the current presence of up to [`wire::limits::USERS_PER_REQUEST`] users. A user who
    /// hides it from the caller is offline.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn presence(&self, users: &[String]) -> Result<Vec<PresencePayload>, HttpError> {
        let mut presence = Vec::new();
        for ids in id_lists(users) {
            let found: PresenceResponse = self.get(&format!("/v1/presence?ids={ids}")).await?;
            presence.extend(found.presence);
        }
        Ok(presence)
    }

    /// Fetches a page of the tenant's users whose id, or any word of whose name or username, starts
    /// with `query`. An empty query lists everyone. `cursor` is the `next` of the previous page.
    ///
    /// # Errors
    /// See [`HttpError`]. Fails with `forbidden` if the tenant has no directory.
    pub async fn find_users(
        &self,
        query: &str,
        cursor: Option<&str>,
    ) -> Result<UsersResponse, HttpError> {
        let cursor = encode(cursor.unwrap_or_default());
        self.get(&format!("/v1/users?query={}&cursor={cursor}", encode(query))).await
    }

    /// Lists the ids of the users that this user has blocked.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn blocks(&self) -> Result<Vec<String>, HttpError> {
        Ok(self.get::<BlocksResponse>("/v1/blocks").await?.user_ids)
    }

    /// Blocks or unblocks another user. Once a block has returned, that user can no longer post to
    /// the direct conversation between the two.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn set_blocked(&self, user: &str, blocked: bool) -> Result<(), HttpError> {
        let method = if blocked { Method::PUT } else { Method::DELETE };
        self.request_empty(method, &format!("/v1/blocks/{}", encode(user))).await
    }

    /// Partially updates the user's settings for a conversation.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn configure(
        &self,
        conversation: ConversationId,
        patch: &PatchConversationSettings,
    ) -> Result<ConversationSettingsPayload, HttpError> {
        let path = format!("/v1/conversations/{conversation}/settings");
        self.request(Method::PATCH, &path, Some(json_body(patch))).await
    }

    /// Fetches the user's public identity key, and the devices that have used encryption.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn identity(&self) -> Result<IdentityResponse, HttpError> {
        self.get("/v1/identity").await
    }

    /// Revokes the tokens that name one of the user's devices, and ends its sessions and pushes.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn remove_device(&self, device: &str) -> Result<(), HttpError> {
        self.request_empty(Method::DELETE, &format!("/v1/devices/{}", encode(device))).await?;
        let Some(encryption) = &self.encryption else { return Ok(()) };
        encryption.on_device_deleted(device).await
    }

    /// Revokes all of the user's tokens so far, including the one in use.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn sign_out(&self) -> Result<(), HttpError> {
        self.sign_out_user("me").await
    }

    /// Revokes all tokens of another user so far. Requires a tenant admin.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn sign_out_user(&self, user: &str) -> Result<(), HttpError> {
        self.request_empty(Method::POST, &format!("/v1/users/{}/sign-out", encode(user))).await
    }
}

/// Splits user ids into values of the `ids` parameter that each fit into a URL.
fn id_lists(users: &[String]) -> Vec<String> {
    let mut lists: Vec<String> = Vec::new();
    // A tab stands for a comma within an id.
    for id in users.iter().map(|user| encode(&user.replace(',', "\t"))) {
        match lists.last_mut() {
            Some(list) if list.len() + id.len() < ID_LIST_BYTES_MAX => {
                list.push(',');
                list.push_str(&id);
            }
            _ => lists.push(id),
        }
    }
    lists
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_user_ids_are_split_over_several_requests() {
        for (id_bytes, requests) in [(36, 1), (120, 4)] {
            let users: Vec<String> = (0..200).map(|n| format!("{n:0id_bytes$}")).collect();
            let lists = id_lists(&users);
            assert_eq!(lists.len(), requests);
            assert_eq!(lists.join(","), users.join(","));
        }
        assert!(id_lists(&[]).is_empty());
    }

    #[test]
    fn a_comma_in_an_id_does_not_separate_it() {
        assert_eq!(id_lists(&["a,b".into(), "c".into()]), ["a%09b,c"]);
    }
}
