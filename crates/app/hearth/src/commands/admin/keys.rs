//! `hearth admin keys`: manages the signing keys shared by all edges of a mesh.

use std::path::PathBuf;

use auth::{DevIssuer, StreamKey};
use clap::Subcommand;
use control_api::out;

/// Manage the token signing keys shared by all edges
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
}

/// Runs `hearth admin keys`.
///
/// # Errors
/// Fails if the directory is not writable or contains an invalid key file.
pub(crate) fn run(command: &Command) -> anyhow::Result<()> {
    let Command::Init { dir, dev, json } = command;
    let stream = StreamKey::load_or_create(dir)?.public_key().kid();
    let dev = if *dev { Some(DevIssuer::load_or_create(dir)?.public_key().kid()) } else { None };
    if *json {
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
