//! Bans and mutes, the invite links of a group, and other users' reactions.

use ::http::Method;
use wire::client::rights::{
    BanEntry, BansResponse, InviteEntry, InvitePreview, InvitesResponse, PutBan, ReactorsResponse,
};
use wire::limits::USERS_PAGE_MAX;
use wire::{ClientMsgId, ConversationId};

use super::{Http, HttpError, encode, json_body};
use crate::Ack;

impl Http {
    /// Bans or mutes a user in a group, replacing any earlier restriction of that user.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn ban(
        &self,
        group: ConversationId,
        user: &str,
        ban: &PutBan,
    ) -> Result<(), HttpError> {
        let path = format!("/v1/groups/{group}/bans/{}", encode(user));
        self.request_raw(Method::PUT, &path, Some(json_body(ban))).await?;
        match self.encryption_of(group).filter(|_| ban.kind == wire::change::RestrictionKind::Ban) {
            Some(encryption) => encryption.on_removed(group, &[user.to_owned()]).await,
            None => Ok(()),
        }
    }

    /// Lifts a user's ban or mute. Succeeds if there is none.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn lift_ban(&self, group: ConversationId, user: &str) -> Result<(), HttpError> {
        self.request_empty(Method::DELETE, &format!("/v1/groups/{group}/bans/{}", encode(user)))
            .await
    }

    /// Fetches all bans and mutes that are in force in a group, following pagination.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn bans(&self, group: ConversationId) -> Result<Vec<BanEntry>, HttpError> {
        let (mut all, mut cursor) = (Vec::new(), None::<String>);
        loop {
            let path = format!(
                "/v1/groups/{group}/bans?{}",
                page_query(cursor.as_deref(), USERS_PAGE_MAX)
            );
            let page: BansResponse = self.get(&path).await?;
            all.extend(page.bans);
            let Some(next) = page.next else { return Ok(all) };
            cursor = Some(next);
        }
    }

    /// Lists the invite links of a group that can currently be used.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn invites(&self, group: ConversationId) -> Result<Vec<InviteEntry>, HttpError> {
        Ok(self.get::<InvitesResponse>(&format!("/v1/groups/{group}/invites")).await?.invites)
    }

    /// Revokes a link from [`Http::invites`].
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn revoke_listed_invite(
        &self,
        group: ConversationId,
        invite_id: &str,
    ) -> Result<(), HttpError> {
        let path = format!("/v1/groups/{group}/invites/{}", encode(invite_id));
        self.request_empty(Method::DELETE, &path).await
    }

    /// Describes the group behind an invite code without joining it.
    ///
    /// # Errors
    /// Fails like [`Http::join`].
    pub async fn preview_invite(&self, code: &str) -> Result<InvitePreview, HttpError> {
        self.get(&format!("/v1/invites/{}", encode(code))).await
    }

    /// Fetches a page of the users who reacted to a message with `emoji`. `cursor` is the `next`
    /// of the previous page.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn reactors(
        &self,
        conversation: ConversationId,
        seq: u64,
        emoji: &str,
        cursor: Option<&str>,
        limit: u16,
    ) -> Result<ReactorsResponse, HttpError> {
        let path = reaction_path(conversation, seq, emoji);
        self.get(&format!("{path}?{}", page_query(cursor, limit))).await
    }

    /// Removes the reaction of `user` from a message, or everyone's if `user` is `None`. Requires the
    /// admin or owner role.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn remove_reactions(
        &self,
        conversation: ConversationId,
        seq: u64,
        emoji: &str,
        user: Option<&str>,
        client_msg_id: &ClientMsgId,
    ) -> Result<Ack, HttpError> {
        let of =
            user.map_or_else(|| "all=true".to_owned(), |user| format!("user_id={}", encode(user)));
        let path = reaction_path(conversation, seq, emoji);
        self.request(Method::DELETE, &format!("{path}?{of}&client_msg_id={client_msg_id}"), None)
            .await
    }
}

fn reaction_path(conversation: ConversationId, seq: u64, emoji: &str) -> String {
    format!("/v1/conversations/{conversation}/messages/{seq}/reactions/{}", encode(emoji))
}

fn page_query(cursor: Option<&str>, limit: u16) -> String {
    let cursor = cursor.map(|cursor| format!("&cursor={}", encode(cursor))).unwrap_or_default();
    format!("limit={limit}{cursor}")
}
