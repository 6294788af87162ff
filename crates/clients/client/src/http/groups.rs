//! Conversations and groups: members, settings and invites.

use ::http::Method;
use wire::client::directory::{ConversationEntry, ConversationsResponse, GroupsResponse};
use wire::client::event::{GroupPayload, MemberPayload};
use wire::client::http::{
    ChangeMembers, ChangeSettings, CreateGroup, CreateInvite, InviteResponse, OpenConversation,
};
use wire::client::mls::Encryption;
use wire::{ConversationId, ConversationKind};

use super::{Http, HttpError, encode, json_body};

impl Http {
    /// Creates a group owned by the caller, with at most [`wire::limits::MEMBERS_PER_CHANGE`]
    /// initial members.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn create_group(&self, request: &CreateGroup) -> Result<GroupPayload, HttpError> {
        let mut request = request.clone();
        request.client_group_id.get_or_insert_with(random_key);
        let group = self.post("/v1/groups", &request).await?;
        self.with_members(group, request.encryption.is_some()).await
    }

    /// Finds the group with an external id. Only for `app:`.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn find_conversation(
        &self,
        external_id: &str,
    ) -> Result<Option<ConversationEntry>, HttpError> {
        let path = format!("/v1/conversations?external_id={}", encode(external_id));
        let mut page: ConversationsResponse = self.request(Method::GET, &path, None).await?;
        Ok(page.conversations.pop())
    }

    /// Fetches a page of all conversations of the tenant. Only for `app:`.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn tenant_conversations(
        &self,
        cursor: Option<&str>,
    ) -> Result<ConversationsResponse, HttpError> {
        let path = format!("/v1/conversations?cursor={}", encode(cursor.unwrap_or_default()));
        self.request(Method::GET, &path, None).await
    }

    /// Returns the direct conversation with another user, creating it if necessary.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn open_direct(&self, user: &str) -> Result<GroupPayload, HttpError> {
        let request = OpenConversation {
            kind: ConversationKind::Direct,
            user_id: user.to_owned(),
            encryption: None,
        };
        self.open(&request).await
    }

    async fn open(&self, request: &OpenConversation) -> Result<GroupPayload, HttpError> {
        let group: GroupPayload = self.post("/v1/conversations", request).await?;
        if let Some(encryption) = self.encryption_of(group.conversation_id) {
            encryption.bind_direct(group.conversation_id, &request.user_id).await?;
        }
        self.with_members(group, request.encryption.is_some()).await
    }

    /// Returns the encrypted direct conversation with another user, creating it if necessary. It
    /// exists beside the one of [`Http::open_direct`].
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn open_encrypted_direct(&self, user: &str) -> Result<GroupPayload, HttpError> {
        let (kind, encryption) = (ConversationKind::Direct, Some(Encryption::Mls));
        let request = OpenConversation { kind, user_id: user.to_owned(), encryption };
        self.open(&request).await
    }

    /// Atomically adds members, removes members and changes roles. A change that is already in
    /// effect is not an error.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn change_members(
        &self,
        conversation: ConversationId,
        change: &ChangeMembers,
    ) -> Result<GroupPayload, HttpError> {
        let group = self.post(&format!("/v1/groups/{conversation}/members"), change).await?;
        if let Some(encryption) = self.encryption_of(conversation) {
            encryption.on_removed(conversation, &change.remove).await?;
        }
        self.with_members(group, conversation.is_encrypted()).await
    }

    /// Fetches a conversation with the first page of its members.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn group(&self, conversation: ConversationId) -> Result<GroupPayload, HttpError> {
        let group = self.get(&format!("/v1/groups/{conversation}")).await?;
        self.check_group(conversation, group).await
    }

    /// Fetches all members, following pagination.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn members(
        &self,
        conversation: ConversationId,
    ) -> Result<Vec<MemberPayload>, HttpError> {
        let mut page = self.group(conversation).await?;
        let mut members = page.members;
        while let Some(after) = page.members_next.take() {
            page = self
                .get(&format!("/v1/groups/{conversation}?members_after={}", encode(&after)))
                .await?;
            members.append(&mut page.members);
        }
        Ok(members)
    }

    /// Changes a group's name, topic, picture or rules.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn change_settings(
        &self,
        conversation: ConversationId,
        change: &ChangeSettings,
    ) -> Result<GroupPayload, HttpError> {
        self.request(Method::PATCH, &format!("/v1/groups/{conversation}"), Some(json_body(change)))
            .await
    }

    /// Fetches a page of the open groups and channels in whose name a word starts with `query`. An
    /// empty query lists them all. `cursor` is the `next` of the previous page.
    ///
    /// # Errors
    /// See [`HttpError`]. Fails with `forbidden` if the tenant has no directory.
    pub async fn find_groups(
        &self,
        query: &str,
        cursor: Option<&str>,
    ) -> Result<GroupsResponse, HttpError> {
        self.get(&search_path(query, cursor)).await
    }

    /// Like [`Http::find_groups`], but includes those that are not open. Requires a tenant admin.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn find_all_groups(
        &self,
        query: &str,
        cursor: Option<&str>,
    ) -> Result<GroupsResponse, HttpError> {
        self.get(&format!("{}&all=true", search_path(query, cursor))).await
    }

    /// Joins an open group or channel. Succeeds if the user is already a member of it.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn join_group(
        &self,
        conversation: ConversationId,
    ) -> Result<GroupPayload, HttpError> {
        self.request(Method::POST, &format!("/v1/groups/{conversation}/join"), None).await
    }

    /// Leaves a group. Succeeds if the user has already left.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn leave(&self, conversation: ConversationId) -> Result<(), HttpError> {
        match self.request_empty(Method::POST, &format!("/v1/groups/{conversation}/leave")).await {
            Err(HttpError::Refused { code, .. }) if code == conversation.non_member_code() => {
                Ok(())
            }
            result => result,
        }
    }

    /// Pins or unpins a message.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn pin(
        &self,
        conversation: ConversationId,
        seq: u64,
        pinned: bool,
    ) -> Result<GroupPayload, HttpError> {
        let method = if pinned { Method::PUT } else { Method::DELETE };
        self.request(method, &format!("/v1/conversations/{conversation}/pins/{seq}"), None).await
    }

    /// Creates an invite link for a group. If a response is lost, an unused link is left behind.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn invite(
        &self,
        conversation: ConversationId,
        invite: &CreateInvite,
    ) -> Result<InviteResponse, HttpError> {
        self.post(&format!("/v1/groups/{conversation}/invites"), invite).await
    }

    /// Joins a group using the code from an invite link.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn join(&self, code: &str) -> Result<GroupPayload, HttpError> {
        let path = format!("/v1/invites/{}", encode(code));
        let group = self.request(Method::POST, &path, None).await?;
        self.with_members(group, false).await
    }

    /// Revokes an invite link.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn revoke_invite(&self, code: &str) -> Result<(), HttpError> {
        self.request_empty(Method::DELETE, &format!("/v1/invites/{}", encode(code))).await
    }

    /// Revokes all of a group's invite links. See also [`Http::revoke_invite`].
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn revoke_invites(&self, conversation: ConversationId) -> Result<(), HttpError> {
        self.request_empty(Method::DELETE, &format!("/v1/groups/{conversation}/invites")).await
    }
}

fn search_path(query: &str, cursor: Option<&str>) -> String {
    format!("/v1/groups?query={}&cursor={}", encode(query), encode(cursor.unwrap_or_default()))
}

fn random_key() -> String {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system provides random numbers");
    format!("{:032x}", u128::from_be_bytes(bytes))
}
