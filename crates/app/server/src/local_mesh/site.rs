//! The public address of `hearth up --url`: its URL, its listener and the source of its
//! certificate. A mesh with a site has real users, and therefore none of the demo's conveniences.

use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail, ensure};
use control_api::out;
use edge::{Origins, Proxies, ProxyHeader, Tls};
use ipnet::IpNet;
use net::{Net as _, OsNet};
use parking_lot::Mutex;
use tasks::Tasks;
use topology::{ServeDecision, World};
use url::Url;
use wire::{NodeId, NodeRole};

use super::acme::Authority;
use crate::node_process::origins::Origin;

/// The port behind a proxy, which itself occupies the default port of the URL's scheme.
const PROXIED_PORT: u16 = 8080;
/// A new certificate may start this far in the future, because clocks differ.
const CLOCK_SKEW_S: u64 = 300;

#[derive(clap::Args, Debug)]
pub(super) struct SiteOptions {
    /// Run a production server for a team at this address, such as `https://chat.example.org`. It
    /// has accounts and no development login. By default its certificate comes from Let's Encrypt,
    /// whose subscriber agreement you thereby accept
    #[arg(long, value_name = "URL", conflicts_with_all = ["wan", "tls", "dev_login", "no_services"])]
    url: Option<PublicUrl>,
    /// Listen on this IP address and port [default: the URL's port; with --behind-proxy, 8080 if
    /// the URL names none]
    #[arg(long, value_name = "ADDR", requires = "url")]
    listen: Option<SocketAddr>,
    /// Serve plain HTTP to a reverse proxy, and trust its X-Forwarded-For header
    #[arg(long, requires = "url", conflicts_with_all = ["tls_cert", "tls_key"])]
    behind_proxy: bool,
    /// Trust the proxies in this network, such as `172.18.0.0/16`, or at this address. May be
    /// repeated [default: loopback]
    #[arg(long = "trusted-proxy", value_name = "CIDR", requires = "behind_proxy", value_parser = network)]
    trusted_proxies: Vec<IpNet>,
    /// Leave port 80 free. By default a server with TLS on port 443 redirects it to the URL
    #[arg(long, requires = "url")]
    no_redirect: bool,
    /// Also allow the pages of this origin, such as `https://shop.example.org`, to call the API and
    /// to embed the chat. May be repeated
    #[arg(long = "origin", value_name = "ORIGIN", requires = "url")]
    origins: Vec<Origin>,
    /// Use this PEM certificate chain instead of ACME. `hearth reload` reloads it
    #[arg(long, value_name = "FILE", requires = "url", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// The PEM private key of --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// The directory of the ACME server [default: that of Let's Encrypt]
    #[arg(long, value_name = "URL", requires = "url", conflicts_with_all = ["tls_cert", "behind_proxy"])]
    acme_directory: Option<Url>,
    /// Also trust these PEM CA certificates when connecting to the ACME server
    #[arg(long, value_name = "FILE", requires = "url", conflicts_with_all = ["tls_cert", "behind_proxy"])]
    acme_ca: Option<PathBuf>,
    /// The contact address of the ACME account
    #[arg(long, value_name = "ADDRESS", requires = "url", conflicts_with_all = ["tls_cert", "behind_proxy"])]
    acme_email: Option<String>,
}

fn network(text: &str) -> anyhow::Result<IpNet> {
    let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    network.context("expected a network such as 172.18.0.0/16, or an IP address")
}

/// A URL that consists of a scheme, a host and a port.
#[derive(Clone, Debug)]
pub(super) struct PublicUrl {
    /// The URL as browsers serialize an origin, without a trailing slash.
    pub(super) origin: String,
    /// An IPv6 address has no brackets.
    host: String,
    /// `None` for the scheme's default.
    port: Option<u16>,
    is_https: bool,
}

impl FromStr for PublicUrl {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        const EXPECTED: &str = "expected https://HOST or https://HOST:PORT";
        let url = Url::parse(text).context(EXPECTED)?;
        ensure!(matches!(url.scheme(), "http" | "https") && text.contains("://"), EXPECTED);
        let origin = url.origin().ascii_serialization();
        ensure!(
            url.as_str() == format!("{origin}/"),
            "{EXPECTED}, without a path, query, fragment or user"
        );
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let is_label = |label: &str| {
            !label.is_empty()
                && label.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
        };
        let is_reachable = match host.parse::<IpAddr>() {
            Ok(address) => !address.is_unspecified(),
            Err(_) => host.split('.').all(is_label),
        };
        ensure!(is_reachable && url.port() != Some(0), "clients cannot connect to this address");
        let url = Self { origin, host, port: url.port(), is_https: url.scheme() == "https" };
        ensure!(
            url.is_https || url.loopback().is_some(),
            "plain http would expose passwords, so it needs a loopback host: use https, with \
             --behind-proxy if a proxy terminates TLS"
        );
        Ok(url)
    }
}

impl PublicUrl {
    /// Returns the address of a loopback host.
    fn loopback(&self) -> Option<IpAddr> {
        if self.host.rsplit('.').next() == Some("localhost") {
            return Some(Ipv4Addr::LOCALHOST.into());
        }
        self.host.parse().ok().filter(IpAddr::is_loopback)
    }

    fn default_listener(&self, is_behind_proxy: bool) -> SocketAddr {
        if is_behind_proxy {
            return (Ipv4Addr::LOCALHOST, self.port.unwrap_or(PROXIED_PORT)).into();
        }
        let port = self.port.unwrap_or(if self.is_https { 443 } else { 80 });
        (self.loopback().unwrap_or_else(all_addresses), port).into()
    }
}

/// Returns the IPv6 wildcard address if it accepts IPv4 connections too.
fn all_addresses() -> IpAddr {
    let is_dual_stack =
        fs::read_to_string("/proc/sys/net/ipv6/bindv6only").is_ok_and(|it| it.trim() == "0");
    if is_dual_stack { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

/// The protection of client connections.
pub(super) enum Security {
    /// They do not leave the machine.
    Loopback,
    /// A proxy in one of these networks terminates TLS.
    Proxy(Vec<IpNet>),
    Files(CertificateFiles),
    Acme(Authority),
}

pub(super) struct Site {
    pub(super) url: PublicUrl,
    pub(super) listen: SocketAddr,
    /// The address at which plain HTTP is redirected to the URL.
    redirect: Option<SocketAddr>,
    other_origins: Vec<Origin>,
    pub(super) security: Security,
    /// The current configuration, which an edge also gets when it is restarted.
    pub(super) tls: Mutex<Option<Tls>>,
}

impl SiteOptions {
    /// Checks the options and their files. Returns `None` without `--url`.
    pub(super) fn site(&self) -> anyhow::Result<Option<Site>> {
        let Some(url) = self.url.clone() else { return Ok(None) };
        let listen = self.listen.unwrap_or_else(|| url.default_listener(self.behind_proxy));
        ensure!(listen.port() != 0, "--listen {listen}: choose a port");
        let security = self.security(&url, listen)?;
        let tls = match &security {
            Security::Loopback | Security::Proxy(_) => None,
            Security::Files(files) => Some(files.read()?),
            Security::Acme(_) => Some(Tls::without_certificate()?),
        };
        ensure!(
            tls.is_some() || self.behind_proxy || listen.ip().is_loopback(),
            "--listen {listen}: plain HTTP is served only on loopback, such as 127.0.0.1:{}",
            listen.port()
        );
        let redirects = tls.is_some() && listen.port() == 443 && !self.no_redirect;
        let redirect = redirects.then(|| SocketAddr::new(listen.ip(), 80));
        let other_origins = self.origins.clone();
        Ok(Some(Site { url, listen, redirect, other_origins, security, tls: Mutex::new(tls) }))
    }

    fn proxy_networks(&self, listen: SocketAddr) -> Vec<IpNet> {
        if !self.trusted_proxies.is_empty() {
            return self.trusted_proxies.clone();
        }
        if !listen.ip().is_loopback() {
            out::note(format_args!(
                "warning: only a proxy on loopback is trusted, so all clients of another one share \
                 its address and rate limits; name it with --trusted-proxy"
            ));
        }
        let peers = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into(), listen.ip()];
        peers.into_iter().filter(IpAddr::is_loopback).map(IpNet::from).collect()
    }

    fn security(&self, url: &PublicUrl, listen: SocketAddr) -> anyhow::Result<Security> {
        if self.behind_proxy {
            return Ok(Security::Proxy(self.proxy_networks(listen)));
        }
        if !url.is_https {
            let has_acme = self.acme_directory.is_some()
                || self.acme_ca.is_some()
                || self.acme_email.is_some();
            ensure!(
                !has_acme && self.tls_cert.is_none(),
                "--url {}: a certificate needs an https URL",
                url.origin
            );
            return Ok(Security::Loopback);
        }
        let host = url.host.clone();
        if let (Some(cert), Some(key)) = (self.tls_cert.clone(), self.tls_key.clone()) {
            return Ok(Security::Files(CertificateFiles { cert, key, host }));
        }
        let is_domain =
            host.contains('.') && host.parse::<IpAddr>().is_err() && url.loopback().is_none();
        let directory = match &self.acme_directory {
            Some(directory) => directory.to_string(),
            None if is_domain => instant_acme::LetsEncrypt::Production.url().to_owned(),
            None => bail!(
                "--url {}: a certificate from Let's Encrypt needs a public DNS name. Use one, or \
                 --tls-cert and --tls-key, or try the server at http://localhost:8080",
                url.origin
            ),
        };
        let authority = Authority {
            directory,
            ca: self.acme_ca.clone(),
            email: self.acme_email.clone(),
            host,
            listen,
        };
        authority.check()?;
        Ok(Security::Acme(authority))
    }
}

impl Site {
    /// Binds the listener's address, so that a problem with it is found before the store opens.
    pub(super) async fn reserve(&self) -> anyhow::Result<net::Listener> {
        OsNet.listen(self.listen).await.map_err(|error| {
            let hint = match error.kind() {
                ErrorKind::PermissionDenied => {
                    "run `sudo setcap cap_net_bind_service=+ep` on this program, use the systemd \
                     unit, or forward the port to --listen ADDR"
                }
                ErrorKind::AddrInUse => "stop the server that uses the port, or put Hearth behind it with --behind-proxy \
                     and another --listen ADDR",
                _ => "choose an address of this machine with --listen ADDR",
            };
            anyhow!("cannot listen on {}: {error}; {hint}", self.listen)
        })
    }

    /// Another web server may have the port, so a failure is only logged.
    pub(super) async fn start_redirect(&self, tasks: &Tasks) {
        let Some(address) = self.redirect else { return };
        match OsNet.listen(address).await {
            Ok(socket) => {
                let serving = edge::redirect_to_https(socket, self.url.origin.clone());
                tasks.spawn_until_stop("redirect", serving);
            }
            Err(error) => tracing::warn!(%error, "cannot redirect port 80 to https"),
        }
    }

    pub(super) fn has_remote_clients(&self) -> bool {
        matches!(self.security, Security::Proxy(_)) || !self.listen.ip().is_loopback()
    }

    pub(super) fn proxies(&self) -> Proxies {
        let Security::Proxy(networks) = &self.security else { return Proxies::default() };
        Proxies { networks: networks.clone(), header: ProxyHeader::ForwardedFor }
    }

    /// Allows the pages that an edge serves itself, at the URL or at its own address, and those of
    /// `--origin`.
    pub(super) fn origins(&self, bind: SocketAddr) -> Origins {
        let mut allowed = self.other_origins.clone();
        allowed.push(Origin::Exact(self.url.origin.clone()));
        if bind.ip().is_loopback() {
            allowed
                .extend([format!("http://{bind}"), format!("https://{bind}")].map(Origin::Exact));
        }
        Arc::new(move |origin: &str| allowed.iter().any(|it| it.matches(origin)))
    }
}

/// Returns the edge that serves the URL, which is the first one that may serve every tenant.
pub(super) fn public_edge(world: &World) -> anyhow::Result<NodeId> {
    let serves_all = |node: &NodeId| {
        world.tenants.iter().all(|it| world.edge_serves(node.region, it.zone) == ServeDecision::Yes)
    };
    let edge = world.nodes().into_iter().find(|it| it.role == NodeRole::Edge && serves_all(it));
    edge.context("--url needs a region that may serve every tenant: allow `transit` in their zones")
}

/// The arguments of `--tls-cert` and `--tls-key`, and the host that they must be valid for.
pub(super) struct CertificateFiles {
    cert: PathBuf,
    key: PathBuf,
    host: String,
}

impl CertificateFiles {
    /// Fails if clients would reject the certificate even though they trust its issuer.
    pub(super) fn read(&self) -> anyhow::Result<Tls> {
        let Self { cert, key, host } = self;
        let read = |option: &str, path: &Path| {
            config::text::read(path)
                .with_context(|| format!("{option}: cannot read {}", path.display()))
        };
        let names = format!("--tls-cert {} --tls-key {}", cert.display(), key.display());
        let tls = Tls::from_pem(&read("--tls-cert", cert)?, &read("--tls-key", key)?, None);
        let tls = tls.map_err(|error| anyhow!("{names}: {error}"))?;
        ensure!(tls.covers(host), "{names}: the certificate is not valid for the name {host}");
        ensure!(
            tls.expires_at()
                <= tasks::clock::unix_time().as_secs() + tls.lifetime_s() + CLOCK_SKEW_S,
            "{names}: the certificate is not valid yet, or this machine's clock is wrong"
        );
        if auth::private::is_exposed(key)? {
            out::note(format_args!(
                "warning: other users can read {}; run chmod 600 on it",
                key.display()
            ));
        }
        Ok(tls)
    }
}
