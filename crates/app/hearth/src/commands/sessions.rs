//! `hearth sessions`: closes the sessions of a user or a tenant.

use clap::{Args, Subcommand};
use client::http::encode;
use control_api::EndedSessions;
use control_api::client::AdminEndpoint;
use control_api::discovery::DataDir;
use control_api::out;

/// Disconnect client sessions
#[derive(Subcommand, Debug)]
#[command(after_help = "Example:\n  hearth sessions end --tenant demo --user ann")]
pub(crate) enum Command {
    /// Close the sessions of one user or a whole tenant with close code 4001. Clients with a valid
    /// token can reconnect. With --admin, run the command once for each edge
    #[command(
        after_help = "Examples:\n  hearth sessions end --tenant demo --user ann\n  hearth sessions end --tenant demo \
                            --admin http://10.0.0.8:9400 --token-file mesh/secrets/admin.token"
    )]
    End(End),
}

#[derive(Args, Debug)]
pub(crate) struct End {
    /// Tenant whose sessions to close
    #[arg(long)]
    tenant: String,
    /// Close only this user's sessions [default: all users]
    #[arg(long)]
    user: Option<String>,
    #[command(flatten)]
    edge: AdminEndpoint,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataDir,
}

/// Runs `hearth sessions`.
///
/// # Errors
/// Fails if the mesh is unreachable or rejects the command.
pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    let Command::End(args) = command;
    let mut query = format!("tenant={}", encode(&args.tenant));
    if let Some(user) = &args.user {
        query.push_str(&format!("&user={}", encode(user)));
    }
    let control = args.edge.control(&args.data)?;
    let ended: EndedSessions = control.execute(&format!("/sessions/end?{query}")).await?;
    if args.json {
        out::json(&ended)?;
    } else {
        out::line(format_args!("closed {}", out::pluralize(ended.sessions, "session")))?;
    }
    Ok(())
}
