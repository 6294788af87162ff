//! The requests to an ACME server, and the likely causes of their errors.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use edge::Tls;
use futures_util::future::BoxFuture;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use instant_acme::{
    Account, AccountBuilder, AccountCredentials, AuthorizationStatus, BodyWrapper, BytesResponse,
    ChallengeType, Error, HttpClient, Identifier, NewAccount, NewOrder, Order, OrderStatus,
    RetryPolicy,
};
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use serde::{Deserialize, Serialize};
use service::{Egress, UrlSource};
use topology::World;
use wire::ZoneId;

use crate::services::Services;

const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.3).timeout(Duration::from_secs(120));

/// An ACME server, and the settings of the orders that are sent to it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Authority {
    pub(crate) directory: String,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) email: Option<String>,
    pub(crate) host: String,
    /// The address that the server's validation must reach.
    pub(crate) listen: SocketAddr,
}

/// A certificate chain and its private key.
#[derive(Serialize, Deserialize)]
pub(super) struct Pem {
    pub(super) chain: String,
    pub(super) key: String,
}

impl Pem {
    pub(super) fn tls(&self, host: &str) -> anyhow::Result<Tls> {
        let tls = Tls::from_pem(&self.chain, &self.key, None)?;
        ensure!(tls.covers(host), "it is not valid for {host}");
        Ok(tls)
    }
}

impl Authority {
    /// Checks the settings without a request.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.directory.starts_with("https://"), "--acme-directory: expected an https URL");
        if let Some(email) = &self.email {
            let is_address =
                email.trim_matches('@').contains('@') && !email.contains([' ', ',', ':']);
            ensure!(is_address, "--acme-email: {email:?} is not an email address");
        }
        if let Some(ca) = &self.ca {
            let name = || format!("--acme-ca {}", ca.display());
            let pem = config::text::read(ca).with_context(name)?;
            client::Trust::authorities(&pem).with_context(name)?;
        }
        Ok(())
    }

    pub(super) fn client(&self) -> anyhow::Result<AccountBuilder> {
        // No user data is sent, so the rules are those of a zone that may reach any host.
        let world = World::default_world();
        let mut services = Services::default();
        services.egress.ca_files.extend(self.ca.clone());
        let http = Http { egress: services.egress_client(&world)?, zone: world.zones[0].id };
        Ok(Account::builder_with_http(Box::new(http)))
    }

    pub(super) async fn register(&self) -> anyhow::Result<(Account, AccountCredentials)> {
        let mailto = self.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact = mailto.as_deref();
        let account = NewAccount {
            contact: contact.as_slice(),
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        Ok(self.client()?.create(&account, self.directory.clone(), None).await?)
    }

    /// Orders a certificate with a new key. `present` makes the edge answer a challenge.
    pub(super) async fn order(
        &self,
        account: &Account,
        present: impl Fn(Pem) -> anyhow::Result<()>,
    ) -> anyhow::Result<Pem> {
        let names = [match self.host.parse() {
            Ok(address) => Identifier::Ip(address),
            Err(_) => Identifier::Dns(self.host.clone()),
        }];
        let mut order = account.new_order(&NewOrder::new(&names)).await?;
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if matches!(authorization.status, AuthorizationStatus::Pending) {
                let challenge = authorization.challenge(ChallengeType::TlsAlpn01);
                let mut challenge =
                    challenge.context("the ACME server offers no TLS-ALPN-01 challenge")?;
                let digest = challenge.key_authorization().digest().as_ref().to_vec();
                present(self.challenge_certificate(&digest)?)?;
                challenge.set_ready().await?;
            }
        }
        if !matches!(order.poll_ready(&POLLING).await?, OrderStatus::Ready) {
            check_challenges(&mut order).await?;
            bail!("the ACME server rejected the order without a reason");
        }
        let key = order.finalize().await?;
        Ok(Pem { chain: order.poll_certificate(&POLLING).await?, key })
    }

    fn challenge_certificate(&self, digest: &[u8]) -> Result<Pem, rcgen::Error> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new([self.host.clone()])?;
        params.custom_extensions.push(CustomExtension::new_acme_identifier(digest));
        Ok(Pem { chain: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
    }

    /// Describes an error and its likely cause in one line.
    pub(super) fn explain(&self, error: &anyhow::Error) -> String {
        let Self { directory, host, listen, .. } = self;
        let hint = match problem_type(error) {
            Some("dns") => {
                format!("Create a DNS record (A or AAAA) for {host} with this machine's address")
            }
            Some("caa") => format!("Allow this CA in the CAA records in the DNS of {host}"),
            Some("rateLimited") => "Wait for the CA's rate limit, or use --tls-cert".to_owned(),
            Some("rejectedIdentifier") => "Use a public DNS name, or --tls-cert".to_owned(),
            Some("invalidContact" | "unsupportedContact") => "Correct --acme-email".to_owned(),
            Some("connection" | "tls" | "unauthorized" | "incorrectResponse" | "malformed") => {
                format!(
                    "Check that all DNS records of {host} point to this machine, and that port 443 is \
                 open and leads to {listen}. If a proxy terminates TLS, use --behind-proxy"
                )
            }
            Some(_) => "Check the status and the requirements of the CA".to_owned(),
            None => format!(
                "Check that this machine can reach the ACME directory {directory} (DNS, outgoing \
                 port) and trusts its certificate (--acme-ca), and that its clock is correct"
            ),
        };
        format!("{error:#}. {hint}").replace(char::is_control, " ")
    }
}

/// Fails with the error of a challenge, which an invalid order does not have to repeat.
async fn check_challenges(order: &mut Order) -> Result<(), Error> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        if let Some(problem) = authorization?.challenges.iter().find_map(|it| it.error.clone()) {
            return Err(problem.into());
        }
    }
    Ok(())
}

/// Returns the type of an error that the server reported (RFC 8555, section 6.7).
pub(super) fn problem_type(error: &anyhow::Error) -> Option<&str> {
    let Error::Api(problem) = error.downcast_ref::<Error>()? else { return None };
    problem.r#type.as_deref()?.rsplit(':').next()
}

/// Sends the library's requests with the HTTP client of the services, which bounds their time and size.
#[derive(Clone)]
struct Http {
    egress: Egress,
    zone: ZoneId,
}

impl HttpClient for Http {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let Self { egress, zone } = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let request = Request::from_parts(head, body.to_bytes());
            match egress.send(zone, UrlSource::Operator, request).await {
                Ok(response) => Ok(BytesResponse::from(response.map(Full::new))),
                Err(error) => Err(Error::Other(Box::new(error))),
            }
        })
    }
}
