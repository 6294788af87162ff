//! Recognizes password and certificate failures among the driver's errors. Retrying does not fix
//! them.

use std::io;

use rustls::CertificateError;
use scylla::errors::{
    BrokenConnectionError, BrokenConnectionErrorKind, ConnectionError, ConnectionPoolError,
    ConnectionSetupRequestErrorKind, DbError, FrameHeaderParseError, MetadataError,
    NewSessionError,
};

use super::access::Access;

/// A permanent authentication or TLS failure. Each message names the configuration field to change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The user is unknown or the password is wrong.
    #[error("[store] user, password_file: the cluster rejected user {user:?} with this password")]
    Password {
        /// The rejected user.
        user: String,
    },
    /// The cluster requires a password, but none is configured.
    #[error("[store] user, password_file: the cluster requires authentication; set both")]
    PasswordMissing,
    /// The port does not support TLS.
    #[error(
        "[store] tls_ca: the server does not support TLS on this port; remove tls_ca, or \
         use the TLS port in contact_points"
    )]
    TlsUnsupported,
    /// The port requires TLS.
    #[error(
        "[store] tls_ca: the server requires TLS on this port; set tls_ca to the file with \
         the CA that issued its certificate"
    )]
    TlsMissing,
    /// The server's certificate was issued by an untrusted CA.
    #[error("[store] tls_ca: the server's certificate was not issued by any CA in this file")]
    UnknownCa,
    /// The server's certificate does not match the expected name.
    #[error(
        "[store] tls_name: the server's certificate does not match this name, or the \
         server's address if tls_name is unset: {0}"
    )]
    ServerName(String),
    /// The server's certificate is invalid for another reason, such as expiry.
    #[error("[store] contact_points: the server's certificate is invalid: {0}")]
    ServerCertificate(String),
    /// The server rejected the client certificate, or requires one.
    #[error(
        "[store] tls_cert, tls_key: the server requires a client certificate from a CA that \
         it trusts ({0})"
    )]
    ClientCertificate(String),
}

/// Why the initial connection to the last contact point failed.
pub(super) enum ConnectFailure {
    Refused(Refused),
    /// The server closed the connection or responded in another protocol.
    ProtocolError,
    /// No response, or an error that may be transient.
    Other,
}

impl ConnectFailure {
    pub(super) fn classify(error: &NewSessionError, access: &Access) -> Self {
        let NewSessionError::MetadataError(MetadataError::ConnectionPoolError(
            ConnectionPoolError::Broken { last_connection_error },
        )) = error
        else {
            return Self::Other;
        };
        match last_connection_error {
            ConnectionError::IoError(error) => {
                classify_tls(error).map_or(Self::Other, Self::Refused)
            }
            ConnectionError::BrokenConnection(error) => classify_broken(error),
            ConnectionError::ConnectionSetupRequestError(error) => match &error.error {
                ConnectionSetupRequestErrorKind::MissingAuthentication => {
                    Self::Refused(Refused::PasswordMissing)
                }
                // Servers use the same error kind when the replicas that store the passwords are
                // unavailable.
                ConnectionSetupRequestErrorKind::DbError(DbError::AuthenticationError, reason)
                    if !reason.contains("Unable to perform authentication") =>
                {
                    let user = access.login.as_ref().map(|login| login.user.clone());
                    Self::Refused(Refused::Password { user: user.unwrap_or_default() })
                }
                ConnectionSetupRequestErrorKind::BrokenConnection(error) => classify_broken(error),
                _ => Self::Other,
            },
            _ => Self::Other,
        }
    }
}

fn classify_broken(error: &BrokenConnectionError) -> ConnectFailure {
    // A server verifies the client certificate only after the client has finished its part of the
    // handshake.
    if let Some(BrokenConnectionErrorKind::FrameHeaderParseError(
        FrameHeaderParseError::HeaderIoError(error),
    )) = error.downcast_ref()
        && let Some(refused) = classify_tls(error)
    {
        return ConnectFailure::Refused(refused);
    }
    ConnectFailure::ProtocolError
}

/// Classifies a TLS handshake error. Returns `None` for other errors.
fn classify_tls(error: &io::Error) -> Option<Refused> {
    let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    Some(match error {
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => Refused::UnknownCa,
        rustls::Error::InvalidCertificate(
            reason @ (CertificateError::NotValidForName
            | CertificateError::NotValidForNameContext { .. }),
        ) => Refused::ServerName(reason.to_string()),
        rustls::Error::InvalidCertificate(reason) => Refused::ServerCertificate(reason.to_string()),
        rustls::Error::InvalidMessage(_) => Refused::TlsUnsupported,
        rustls::Error::AlertReceived(alert) => Refused::ClientCertificate(format!("{alert:?}")),
        _ => return None,
    })
}
