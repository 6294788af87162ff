//! `hearth admin keys`: creates the signing keys of edges and applications.

use std::path::{Path, PathBuf};

use auth::{AppKey, DevIssuer, StreamKey};
use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use control_api::out;
use wire::TenantId;

/// Manage the token signing keys of edges and applications
#[derive(Subcommand, Debug)]
#[command(after_help = "Example:\n  hearth admin keys init --dir keys")]
pub(crate) enum Command {
    /// Create stream.pem, the key that signs stream tokens. An existing key is kept
    #[command(
        after_help = "Example:\n  hearth admin keys init --dir keys\nThen copy the directory to every edge, and make it readable only by the user that runs \
        the edge."
    )]
    Init {
        /// Directory in which to create the keys
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        /// Also create dev.pem, a key that can sign tokens for any user of any tenant. For testing
        /// only
        #[arg(long)]
        dev: bool,
        /// Print the key IDs as JSON
        #[arg(long)]
        json: bool,
    },
    /// Create app.pem and app.jwks for an application's backend, and print the entry for the world
    /// file. Existing files are kept
    #[command(
        after_help = "Example:\n  hearth admin keys app --out shop-keys --tenant shop --issuer https://shop.example >> world.toml\nOnly the backend needs app.pem, and edges need only app.jwks."
    )]
    App {
        /// Directory in which to create the files
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// The application's tenant
        #[arg(long, value_name = "TENANT")]
        tenant: TenantId,
        /// The iss claim of the application's tokens. Hearth never requests this URL
        #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
        issuer: String,
        /// Print the entry and the path of the private key as JSON
        #[arg(long)]
        json: bool,
    },
}

/// Runs `hearth admin keys`.
///
/// # Errors
/// Fails if the directory is not writable or contains an invalid key file.
pub(crate) fn run(command: &Command) -> anyhow::Result<()> {
    match command {
        Command::Init { dir, dev, json } => init(dir, *dev, *json),
        Command::App { out, tenant, issuer, json } => app(out, tenant, issuer, *json),
    }
}

fn app(dir: &Path, tenant: &TenantId, issuer: &str, json: bool) -> anyhow::Result<()> {
    let dir = std::path::absolute(dir)?;
    let key_file = dir.join(AppKey::PEM_FILE).display().to_string();
    let jwks_file = dir.join(AppKey::JWKS_FILE).display().to_string();
    let has_existed = Path::new(&key_file).exists();
    AppKey::load_or_create(&dir)?;
    if has_existed {
        out::note(format_args!("kept the existing {key_file}; a new key needs another --out"));
    }
    let entry = serde_json::json!({
        "url": issuer, "tenant": tenant, "jwks_file": jwks_file, "app": true, "key_file": key_file,
    });
    if json {
        return Ok(out::json(&entry)?);
    }
    out::line("\n[[issuer]]")?;
    // These JSON values are valid TOML too.
    for key in ["url", "tenant", "jwks_file", "app"] {
        out::line(format_args!("{key} = {}", entry[key]))?;
    }
    Ok(())
}

fn init(dir: &Path, dev: bool, json: bool) -> anyhow::Result<()> {
    let stream = StreamKey::load_or_create(dir)?.public_key().kid();
    let dev = if dev { Some(DevIssuer::load_or_create(dir)?.public_key().kid()) } else { None };
    if json {
        return Ok(out::json(&serde_json::json!({ "stream": stream, "dev": dev }))?);
    }
    let dir = dir.display();
    out::line(format_args!("stream key {stream} in {dir}"))?;
    if let Some(dev) = dev {
        out::line(format_args!("development key {dev} in {dir}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_keys_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let init = |dev| run(&Command::Init { dir: dir.path().into(), dev, json: false });
        init(false).unwrap();
        let first = StreamKey::load(dir.path()).unwrap().public_key();
        assert!(
            DevIssuer::load(dir.path()).is_err(),
            "a development key is created only with --dev"
        );
        init(true).unwrap();
        assert_eq!(StreamKey::load(dir.path()).unwrap().public_key(), first);
        DevIssuer::load(dir.path()).unwrap();
    }
}
