//! `hearth chat`: a terminal client. Full screen for a person at a terminal, lines for pipes.
//!
//! | module | what |
//! |---|---|
//! | [`input`] | what an entered text means |
//! | [`talk`] | does it: the SDK on one side, the model on the other |
//! | [`person`] | profiles, blocks and pins |
//! | [`model`] | rooms, messages, members, delivery: what there is to show |
//! | [`screen`], [`terminal`], [`compose`], [`draw`] | full screen: the loop; the terminal itself; the text being written; a frame |
//! | [`lines`] | one line at a time, some of them commands |
//! | [`pipe`] | every line a message |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod compose;
mod draw;
mod input;
mod lines;
mod model;
mod person;
mod pipe;
mod screen;
mod talk;
mod terminal;

use std::io::IsTerminal as _;

use control_api::access::Access;
use control_api::discovery::DataDir;
use time::UtcOffset;
use wire::UserId;

use self::model::Model;
use self::talk::Talk;

/// A terminal client
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth chat --user ann @bob\n  hearth chat --user ann --region us-east\n  hearth chat --user ann \
                  @bob < notes.txt\n  tail -f app.log | hearth chat --user app ops\n\nAt a terminal it takes the whole screen; \
                  /help shows the commands. What is pasted is text and never a command.\n\nIn a pipe, every line of stdin is \
                  a message, also one that begins with /. The lines are sent in order, as fast as the mesh lets one user \
                  send. Empty lines are skipped. A line that is not UTF-8 or has over 16 KiB ends it with an error; that, \
                  like Ctrl-C, says which lines are sent. Exit code 0: every line is acknowledged. Without \
                  CONVERSATION, or with --plain, lines that begin with / are commands."
)]
pub struct Options {
    /// Who you are: any name; nobody needs to be registered
    #[arg(long, short, value_name = "USER")]
    user: UserId,
    /// The region whose edge you are nearest to [default: the first of the tenant's zone]
    #[arg(long, short, value_name = "REGION")]
    region: Option<String>,
    /// Whose user you are [default: the first tenant of the mesh]
    #[arg(long, short, value_name = "TENANT")]
    tenant: Option<String>,
    /// Talk line by line even at a terminal, with commands even in a pipe
    #[arg(long)]
    plain: bool,
    #[command(flatten)]
    data: DataDir,
    /// `cnv_…`, the name of a group you are in, or @user [default: choose from your inbox]
    #[arg(value_name = "CONVERSATION")]
    conversation: Option<String>,
}

/// Talks until the user leaves.
///
/// # Errors
/// When the mesh is not there, the conversation cannot be opened, or (in a pipe) a line could not
/// be sent.
pub fn run(options: Options) -> anyhow::Result<()> {
    // Asked before there are threads: later the time zone may be unknowable.
    let offset = UtcOffset::current_local_offset().unwrap_or(UtcOffset::UTC);
    cli_io::runtime::wait_for(chat(options, offset))
}

async fn chat(options: Options, offset: UtcOffset) -> anyhow::Result<()> {
    let dir = options.data.path()?;
    let access = Access::open(&dir, options.tenant.as_deref())?;
    let region = match &options.region {
        Some(region) => control_api::discovery::LocalMesh::find(&dir)?.region(region)?.name.clone(),
        None => access.regions().first().cloned().unwrap_or_default(),
    };
    let mut model = Model::new(options.user.clone(), access.tenant().clone(), offset);
    if !access.regions().contains(&region) {
        let (tenant, regions) = (access.tenant(), access.regions().join(", "));
        model.aside(format!("{region} may not serve users of {tenant}; these may: {regions}"));
    }
    let is_typed = std::io::stdin().is_terminal();
    let has_commands = options.plain || options.conversation.is_none() || is_typed;
    let (talk, events) =
        Talk::start(access.options(&options.user, None, &region), model, options.conversation);
    if is_typed && std::io::stdout().is_terminal() && !options.plain {
        screen::run(talk, events).await
    } else if has_commands {
        lines::run(talk, events).await
    } else {
        pipe::run(talk, events).await
    }
}
