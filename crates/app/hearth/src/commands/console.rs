//! `hearth console`: prints the console's URL and the token required for admin commands. The token
//! is never put in the URL, where browser history and process lists would expose it.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::Context as _;
use control_api::client::Control;
use control_api::discovery::{DataDir, LocalMesh};
use control_api::out;
use serde_json::json;

/// Print the URL and admin token of the operations console, and open it in a browser
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  hearth console\n  hearth console --admin \
                        http://10.0.0.7:9400 --token-file mesh/secrets/admin.token")]
pub(crate) struct Options {
    /// Use this admin endpoint of any node in a deployment instead of the local mesh
    #[arg(long, value_name = "URL", value_parser = web_address)]
    admin: Option<String>,
    /// File containing the node's admin token (its `[admin] token_file`)
    #[arg(long, value_name = "FILE", requires = "admin")]
    token_file: Option<PathBuf>,
    /// Do not open a browser
    #[arg(long)]
    no_open: bool,
    /// Print the URL and token as JSON, and do not open a browser
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataDir,
}

/// Prints the URL and the token.
///
/// # Errors
/// Fails if no local mesh is running or the token file cannot be read.
pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    let (admin, token) = locate(&options).await?;
    let url = format!("{admin}/console/");
    if options.json {
        return Ok(out::json(&json!({ "url": url, "secret": token }))?);
    }
    out::line(format_args!("console      {url}"))?;
    if let Some(token) = token {
        out::line(format_args!("admin token  {token}"))?;
    }
    if !options.no_open && std::io::stdout().is_terminal() {
        open(&url);
    }
    Ok(())
}

/// Returns an admin endpoint and its token.
async fn locate(options: &Options) -> anyhow::Result<(String, Option<String>)> {
    if let Some(admin) = &options.admin {
        let Some(file) = &options.token_file else { return Ok((admin.clone(), None)) };
        let token = config::text::read(file).with_context(|| file.display().to_string())?;
        return Ok((admin.clone(), Some(token.trim().to_owned())));
    }
    let dir = options.data.path()?;
    // The discovery file survives `kill -9`, so check that the mesh is actually running.
    Control::open(&dir)?.regions().await?;
    let mesh = LocalMesh::find(&dir)?;
    let region = mesh.regions.first().context("the mesh has no region")?;
    Ok((region.admin.clone(), Some(mesh.control_token)))
}

fn web_address(text: &str) -> Result<String, &'static str> {
    let is_web = text.starts_with("http://") || text.starts_with("https://");
    is_web
        .then(|| text.trim_end_matches('/').to_owned())
        .ok_or("must begin with http:// or https://")
}

fn open(url: &str) {
    let has_display =
        ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|it| std::env::var_os(it).is_some());
    let opener = match std::env::consts::OS {
        "macos" => "open",
        _ if has_display => "xdg-open",
        _ => return,
    };
    let opened = Command::new(opener).arg(url).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    if let Err(error) = opened {
        out::note(format_args!("cannot start {opener} ({error}); open the URL in a browser"));
    }
}
