//! Built-in accounts. The first five methods work with an empty token.

use ::http::Method;
use wire::client::accounts::{
    AccountCode, AccountCreated, AccountEntry, AccountsResponse, ChangePassword, CreateAccount,
    CreateInvitation, InvitationResponse, InvitationsResponse, LoginRequest, LoginResponse,
    PatchAccount, RefreshRequest, ResetPassword,
};

use super::{Http, HttpError, encode, json_body};

impl Http {
    /// Creates an account with an invitation or the setup code.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn create_account(
        &self,
        request: &CreateAccount,
    ) -> Result<AccountCreated, HttpError> {
        self.request(Method::POST, "/v1/accounts", Some(json_body(request))).await
    }

    /// Signs in. [`crate::Login`] keeps the result fresh.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn log_in(&self, request: &LoginRequest) -> Result<LoginResponse, HttpError> {
        self.request(Method::POST, "/v1/login", Some(json_body(request))).await
    }

    /// Replaces both tokens of a login.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn refresh_login(
        &self,
        request: &RefreshRequest,
    ) -> Result<LoginResponse, HttpError> {
        self.request(Method::POST, "/v1/login/refresh", Some(json_body(request))).await
    }

    /// Ends a login with its tokens and sessions.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn log_out(&self, request: &RefreshRequest) -> Result<(), HttpError> {
        self.request_raw(Method::POST, "/v1/logout", Some(json_body(request))).await.map(drop)
    }

    /// Sets a password with a reset code, which ends all logins of the account.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn reset_password(&self, request: &ResetPassword) -> Result<(), HttpError> {
        self.request_raw(Method::POST, "/v1/password-resets", Some(json_body(request)))
            .await
            .map(drop)
    }

    /// Changes the user's password, which ends their other logins.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn change_password(&self, request: &ChangePassword) -> Result<(), HttpError> {
        self.request_raw(Method::PUT, "/v1/accounts/me/password", Some(json_body(request)))
            .await
            .map(drop)
    }

    /// Creates an invitation. This and the following methods need the role `tenant_admin`.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn create_invitation(
        &self,
        request: &CreateInvitation,
    ) -> Result<InvitationResponse, HttpError> {
        self.request(Method::POST, "/v1/invitations", Some(json_body(request))).await
    }

    /// Fetches a page of the open invitations.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn invitations(
        &self,
        cursor: Option<&str>,
    ) -> Result<InvitationsResponse, HttpError> {
        self.get(&format!("/v1/invitations?cursor={}", encode(cursor.unwrap_or_default()))).await
    }

    /// Revokes an invitation.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn revoke_invitation(&self, id: &str) -> Result<(), HttpError> {
        self.request_empty(Method::DELETE, &format!("/v1/invitations/{}", encode(id))).await
    }

    /// Resumes a paused invitation.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn resume_invitation(&self, id: &str) -> Result<(), HttpError> {
        self.request_empty(Method::POST, &format!("/v1/invitations/{}/resume", encode(id))).await
    }

    /// Fetches a page of the tenant's accounts.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn accounts(&self, cursor: Option<&str>) -> Result<AccountsResponse, HttpError> {
        self.get(&format!("/v1/accounts?cursor={}", encode(cursor.unwrap_or_default()))).await
    }

    /// Replaces the tenant roles of an account, or deactivates or reactivates it.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn change_account(
        &self,
        user: &str,
        request: &PatchAccount,
    ) -> Result<AccountEntry, HttpError> {
        let path = format!("/v1/accounts/{}", encode(user));
        self.request(Method::PATCH, &path, Some(json_body(request))).await
    }

    /// Issues a code with which a user chooses a new password.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn create_reset_code(&self, user: &str) -> Result<AccountCode, HttpError> {
        self.request(Method::POST, &format!("/v1/accounts/{}/reset", encode(user)), None).await
    }
}
