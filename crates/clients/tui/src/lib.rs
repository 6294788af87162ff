//! `hearth chat`: a terminal client. It runs full screen on a terminal and line by line in a pipe.
//!
//! | module | purpose |
//! |---|---|
//! | `input` | parses messages and slash commands |
//! | `controller` | executes input through the SDK and updates the model |
//! | `profile` | requests for profiles, blocking, and pinning or muting rooms |
//! | `model` | the displayed state: rooms, messages, members and delivery status |
//! | `screen`, `terminal`, `compose`, `draw` | full-screen mode: event loop, terminal setup, input field and rendering |
//! | `line_reader` | splits standard input into lines |
//! | `lines` | line mode, which accepts commands |
//! | `pipe` | pipe mode, in which every line is a message |
//! | `follow` | follow mode, which prints an encrypted conversation as JSON lines |
//! | `encrypted` | requests for encrypted conversations: opening, devices and safety numbers |
//! | `key_dir` | finds the directory of the device's keys |
//! | `account` | requests for the user's identity: approval, backup and recovery |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod account;
mod compose;
mod controller;
mod draw;
mod encrypted;
mod follow;
mod input;
mod key_dir;
mod line_reader;
mod lines;
mod model;
mod pipe;
mod profile;
mod screen;
mod terminal;

use std::io::IsTerminal as _;
use std::path::PathBuf;

use client::Http;
use control_api::access::Access;
use control_api::discovery::DataDir;
use time::UtcOffset;
use wire::UserId;

use self::controller::Controller;
use self::model::Model;

/// Chat on the local mesh from a terminal
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth chat --user ann @bob\n  hearth chat --user ann --region us-east\n  hearth chat --user ann \
                  @bob < notes.txt\n  tail -f app.log | hearth chat --user app ops\n  hearth chat --user ann --encrypted @bob\n  hearth chat --user bob --encrypted --follow @ann | jq .body\n\nIn a terminal, the client runs full screen. Type /help to list its commands. Pasted text \
        is never treated as a command.\n\nWhen stdin is a pipe, each non-empty line is sent as a \
        message, even if it starts with /. Lines are sent in order, as fast as the user's rate \
        limit allows. A line that is not UTF-8 or exceeds 16 KiB is an error. After an error or \
        Ctrl-C, the client reports which lines were sent. Exit code 0 means that every line was \
        acknowledged. Without CONVERSATION, or with --plain, lines that start with / are \
        commands."
)]
pub struct Options {
    /// User to sign in as. Any name works; users do not need to be registered
    #[arg(long, short, value_name = "USER")]
    user: UserId,
    /// Region to connect to [default: the nearest, starting at the first of the tenant's zone]
    #[arg(long, short, value_name = "REGION")]
    region: Option<String>,
    /// The user's tenant [default: the first tenant]
    #[arg(long, short, value_name = "TENANT")]
    tenant: Option<String>,
    /// Use line mode instead of the full-screen interface, and accept /commands from a pipe
    #[arg(long)]
    plain: bool,
    /// Open or create the end-to-end encrypted conversation. /new and /direct then create encrypted
    /// ones too
    #[arg(long)]
    encrypted: bool,
    /// Directory for this device's keys and decrypted messages. Several processes can share it. A
    /// pipe uses keys only with this option or --encrypted
    /// [default: hearth-keys in the user's data directory]
    #[arg(long, value_name = "DIR")]
    keys: Option<PathBuf>,
    /// Print each decrypted message as a JSON line until interrupted, starting after the last one
    /// that this device printed
    #[arg(long, requires_all = ["encrypted", "conversation"], conflicts_with = "plain")]
    follow: bool,
    #[command(flatten)]
    data: DataDir,
    /// Conversation to open: an ID (`cnv_…`), the name of one of your groups, or @user [default:
    /// choose from your inbox]
    #[arg(value_name = "CONVERSATION")]
    conversation: Option<String>,
}

/// Runs the client until the user quits.
///
/// # Errors
/// Fails if the mesh is not running, the conversation cannot be opened, or a piped line could not
/// be sent.
pub fn run(options: Options) -> anyhow::Result<()> {
    // Read the offset before any thread starts, because the lookup may fail in a multi-threaded
    // process.
    let offset = UtcOffset::current_local_offset().unwrap_or(UtcOffset::UTC);
    control_api::runtime::block_on(chat(options, offset))
}

async fn chat(options: Options, offset: UtcOffset) -> anyhow::Result<()> {
    let dir = options.data.path()?;
    let mut access = Access::open(&dir, options.tenant.as_deref())?;
    access.adopt_mesh_clock().await;
    let region = match &options.region {
        Some(region) => control_api::discovery::LocalMesh::find(&dir)?.region(region)?.name.clone(),
        None => access.regions().first().cloned().unwrap_or_default(),
    };
    let mut model = Model::new(options.user.clone(), access.tenant().clone(), offset);
    if !access.is_served_in(&region) {
        let (tenant, regions) = (access.tenant(), access.regions().join(", "));
        model.show_status(format!(
            "{region} is not allowed to serve tenant {tenant}; allowed regions: {regions}"
        ));
    }
    let mut client = access.options(&options.user, None, &region);
    client.discovery = options.region.is_none();
    let is_interactive = std::io::stdin().is_terminal();
    model.prefers_encrypted = options.encrypted;
    model.requires_keys = options.encrypted || options.keys.is_some();
    if model.requires_keys || is_interactive {
        let http = Http::new(&client);
        match Box::pin(key_dir::open(options.keys.clone(), &access, &options.user, &http)).await {
            Ok((keys, dir)) => {
                client.tokens = access.tokens(&options.user, Some(keys.device()));
                client.keys = Some(keys);
                client.wait_max = (!is_interactive).then_some(encrypted::PIPE_WAIT_MAX);
                if let Some(target) = options.conversation.clone().filter(|_| options.follow) {
                    return Box::pin(follow::run(client, &options.user, &dir, target)).await;
                }
            }
            Err(error) if model.requires_keys => return Err(error),
            Err(error) => {
                model.show_notice(None, &format!("⚠ encryption is unavailable: {error:#}"))
            }
        }
    }
    let has_commands = options.plain || options.conversation.is_none() || is_interactive;
    let (controller, events) = Controller::start(client, model, options.conversation);
    if is_interactive && std::io::stdout().is_terminal() && !options.plain {
        screen::run(controller, events).await
    } else if has_commands {
        lines::run(controller, events).await
    } else {
        pipe::run(controller, events).await
    }
}
