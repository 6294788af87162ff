//! Reads the TLS files in `[edge]`, with which an edge authenticates itself to clients.

use anyhow::{Context as _, bail};
use edge::Tls;

use super::config::EdgeSection;
use super::context::{NodeContext, read_text};
use crate::authority;

/// Reads the current TLS configuration. Returns `None` if TLS is disabled.
///
/// # Errors
/// Fails if a file is unreadable or invalid, other users can read a secret, or the edge's URL is
/// not HTTPS.
pub(super) fn read(edge: &EdgeSection, context: &NodeContext) -> anyhow::Result<Option<Tls>> {
    let (Some(cert), Some(key)) = (&edge.tls_cert, &edge.tls_key) else { return Ok(None) };
    let (chain, key_pem) = (read_text(cert, "[edge] tls_cert")?, read_text(key, "[edge] tls_key")?);
    authority::ensure_private(key)?;
    let tickets = match &edge.tls_tickets {
        Some(path) => {
            let secrets = read_text(path, "[edge] tls_tickets")?;
            authority::ensure_private(path)?;
            Some(secrets)
        }
        None => None,
    };
    let url = context.address.url.as_deref().unwrap_or_default();
    if !url.starts_with("https://") {
        let (name, nodes) = (&context.name, context.common.who.nodes.display());
        bail!("[edge] tls_cert: {name} uses TLS, but its url in {nodes} is {url}: use https://");
    }
    let tls = Tls::from_pem(&chain, &key_pem, tickets.as_deref());
    tls.map(Some).with_context(|| format!("[edge] tls_cert: {}", cert.display()))
}
