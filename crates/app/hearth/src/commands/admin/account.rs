//! `hearth admin account`: issues the codes for which no admin can sign in.

use clap::{Args, Subcommand};
use control_api::client::{AdminEndpoint, parameter};
use control_api::discovery::DataDir;
use control_api::out;
use wire::client::accounts::AccountCode;

/// Create the first admin or reset a password. With --admin, use a core in the tenant's zone
#[derive(Subcommand, Debug)]
#[command(after_help = "Examples:\n  hearth admin account setup\n  hearth admin account reset ann")]
pub(crate) enum Command {
    /// Print a link that creates the first admin. It replaces any earlier one
    #[command(after_help = "Examples:\n  hearth admin account setup")]
    Setup(Options),
    /// Print a link with which a user chooses a new password
    #[command(after_help = "Examples:\n  hearth admin account reset ann")]
    Reset {
        /// Username of the account
        username: String,
        #[command(flatten)]
        options: Options,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Name of the tenant, if several have accounts
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    #[command(flatten)]
    core: AdminEndpoint,
    /// Print the code, the link and their expiry as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataDir,
}

/// # Errors
/// Fails if the account does not exist, or if `setup` finds an admin.
pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    let (username, Options { tenant, core, json, data }) = match command {
        Command::Setup(options) => (None, options),
        Command::Reset { username, options } => (Some(username), options),
    };
    let mut query = Vec::new();
    query.extend(tenant.map(|tenant| parameter("tenant", &tenant)));
    let username = username.map(|username| parameter("username", &username));
    query.extend(username.clone());
    let path = format!("/accounts/code?{}", query.join("&"));
    let mut code: AccountCode = core.control(&data)?.execute(&path).await?;
    if let Some(username) = username {
        code.url = format!("{}&{username}", code.url);
    }
    if json {
        out::json(&code)?;
    } else {
        out::line(&code.url)?;
    }
    Ok(())
}
