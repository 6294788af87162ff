//! `hearth conversation`: moves, pins and unpins the home of a conversation that stays in use.

use clap::{Args, Subcommand};
use control_api::client::AdminEndpoint;
use control_api::discovery::DataDir;
use control_api::out;
use wire::ConversationId;

/// Move conversations between regions
#[derive(Subcommand, Debug)]
#[command(after_help = "Example:\n  hearth conversation move cnv_… --to us-east")]
pub(crate) enum Command {
    /// Move a conversation to a home region while it stays in use, and pin it there. Clients see only
    /// a higher epoch. With --admin, use any core in the conversation's zone
    #[command(
        after_help = "Examples:\n  hearth conversation move cnv_… --to us-east\n  hearth conversation move cnv_… --to \
                            us-east --admin http://10.0.0.7:9400 --token-file mesh/secrets/admin.token"
    )]
    Move {
        /// Name of the home region, which may be the current one
        #[arg(long, value_name = "REGION")]
        to: String,
        #[command(flatten)]
        target: Target,
    },
    /// Let a conversation move towards its senders, if its tenant allows that
    #[command(after_help = "Example:\n  hearth conversation unpin cnv_…")]
    Unpin(Target),
}

#[derive(Args, Debug)]
pub(crate) struct Target {
    /// Conversation ID
    conversation: ConversationId,
    #[command(flatten)]
    core: AdminEndpoint,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataDir,
}

/// Runs `hearth conversation`.
///
/// # Errors
/// Fails if the mesh is unreachable or rejects the command.
pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    let (Command::Move { target, .. } | Command::Unpin(target)) = &command;
    let (control, id) = (target.core.control(&target.data)?, &target.conversation);
    let (verb, home) = match &command {
        Command::Move { to, .. } => ("moved to", control.move_conversation(id, to).await?),
        Command::Unpin(_) => ("unpinned in", control.unpin_conversation(id).await?),
    };
    if target.json {
        out::json(&home)?;
    } else {
        out::line(format_args!("{id}: {verb} {}, shard {}", home.region, home.shard))?;
    }
    Ok(())
}
