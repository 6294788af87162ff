//! `hearth conversation`: moves a conversation to another home region while it stays in use.

use clap::{Args, Subcommand};
use control_api::client::AdminEndpoint;
use control_api::discovery::DataDir;
use control_api::out;
use wire::ConversationId;

/// Move conversations between regions
#[derive(Subcommand, Debug)]
#[command(after_help = "Example:\n  hearth conversation move cnv_… --to us-east")]
pub(crate) enum Command {
    /// Move a conversation to another home region while it stays in use. Clients see only a higher
    /// epoch. With --admin, use any core in the conversation's zone
    #[command(
        after_help = "Examples:\n  hearth conversation move cnv_… --to us-east\n  hearth conversation move cnv_… --to \
                            us-east --admin http://10.0.0.7:9400 --token-file mesh/secrets/admin.token"
    )]
    Move(Move),
}

#[derive(Args, Debug)]
pub(crate) struct Move {
    /// Conversation ID
    conversation: ConversationId,
    /// Name of the new home region
    #[arg(long, value_name = "REGION")]
    to: String,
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
/// Fails if the mesh is unreachable or rejects the move.
pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    let Command::Move(args) = command;
    let control = args.core.control(&args.data)?;
    let moved = control.move_conversation(&args.conversation, &args.to).await?;
    if args.json {
        out::json(&moved)?;
    } else {
        out::line(format_args!(
            "{}: moved to {}, shard {}",
            moved.conversation_id, moved.region, moved.shard
        ))?;
    }
    Ok(())
}
